#!/usr/bin/env bash
# Compares Floe with Apache Kafka, NATS JetStream and a minimal replicated log ("the floor").
#
#   scripts/bench compare [--table production|traffic|load|disk|java|queues | --quick | --only WORKLOAD...] [--systems A,B]
#                         [--rounds N] [--seconds N] [--warm-up N] [--floe-bin FILE] [--baseline-bin FILE] [-o json] [--write]
#
# By default, it prints one table for a cheap load generator and one for Kafka's Java client. --table production
# measures compressed and encrypted traffic with live consumers, and --write also updates the published tables.
# For all tables and options, run scripts/bench compare --help.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail
FLOE_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export FLOE_ROOT PYTHONPATH="$FLOE_ROOT/tests" PYTHONDONTWRITEBYTECODE=1
if ! command -v python3 >/dev/null 2>&1; then
  echo 'scripts/bench compare: python3 is missing (apt-get install python3)' >&2
  exit 1
fi
exec python3 -m bench.compare.run "$@"
