#!/usr/bin/env bash
# Measures how long partitions pause while 1,000 consumers restart and their coordinator fails, beside Apache Kafka.
#
#   scripts/bench large-groups [--members N] [OPTION...]    with --help, list the options
#
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe. tests/bench/README.md has the method.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export PYTHONPATH="$root/tests" PYTHONDONTWRITEBYTECODE=1
if ! command -v python3 >/dev/null 2>&1; then
  echo 'scripts/bench large-groups: python3 is missing (apt-get install python3)' >&2
  exit 1
fi
exec python3 -m bench.large_clusters.groups.run "$@"
