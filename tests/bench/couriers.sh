#!/usr/bin/env bash
# Finds the most couriers that a cluster serves with a p99 latency below 250 ms, beside Apache Kafka.
#
#   scripts/bench couriers [--couriers N] [OPTION...]    with --help, list the options
#
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe. tests/bench/README.md has the method.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export PYTHONPATH="$root/tests" PYTHONDONTWRITEBYTECODE=1
if ! command -v python3 >/dev/null 2>&1; then
  echo 'scripts/bench couriers: python3 is missing (apt-get install python3)' >&2
  exit 1
fi
exec python3 -m bench.compare.couriers.run "$@"
