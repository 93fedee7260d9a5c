#!/usr/bin/env bash
# Compares the cost of Kafka's protocol with that of the native protocol, on a three-node cluster.
#
#   scripts/bench kafka-cost [--rounds N] [--partitions N] [--records N] [--record-size B] [--batch-size B]
#                            [--in-flight B] [--linger-ms MS] [--connections N]
#
# `floe bench produce` and a librdkafka producer run alternately with the same settings. The script prints
# the memory use of idle Kafka connections, and then the median and range of records/s, MB/s and the nodes'
# CPU seconds per GB. The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# Exit codes: 0 success, 1 failure.
set -euo pipefail
FLOE_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export FLOE_ROOT PYTHONPATH="$FLOE_ROOT/tests/clients:$FLOE_ROOT/tests" PYTHONDONTWRITEBYTECODE=1
exec python3 -m bench.kafka_clients.cost "$@"
