#!/usr/bin/env bash
# Measures how long unmodified Kafka clients go without an acknowledgement when a leader is killed.
#
#   scripts/bench kafka-failover [--kills N] [CLIENT...]
#
# Starts a new three-node cluster and kills a node N times (default 5) while all CLIENTs produce. The default
# clients are confluent-kafka (librdkafka) and java; scripts/test-clients --install fetches them. For each
# kill, the script measures the longest outage of a partition that the node led, and prints the median and
# range. The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# Exit codes: 0 success, 1 failure.
set -euo pipefail
FLOE_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export FLOE_ROOT PYTHONPATH="$FLOE_ROOT/tests/clients:$FLOE_ROOT/tests" PYTHONDONTWRITEBYTECODE=1
exec python3 -m bench.kafka_clients.failover "$@"
