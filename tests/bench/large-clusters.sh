#!/usr/bin/env bash
# Measures failures with 30,000 partitions per node, the balancing of a hot node, and the rate of replica moves.
#
#   scripts/bench large-clusters large-node|hot-node|move-rate [OPTION...]    with --help, list the drill's options
#
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe. tests/bench/README.md has the method.
# Exit codes: 0 success, 1 failure or a missed goal, 2 invalid usage.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe} PYTHONPATH="$root/tests" PYTHONDONTWRITEBYTECODE=1
fail() { echo "scripts/bench large-clusters: $*" >&2; exit 1; }
command -v python3 >/dev/null 2>&1 || fail "python3 is missing (apt-get install python3)"
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"
exec python3 -m bench.large_clusters.run "$@"
