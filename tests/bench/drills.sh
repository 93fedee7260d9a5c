#!/usr/bin/env bash
# Runs operational procedures on real nodes, and measures their effect on producers.
#
#   scripts/bench drills [OPTION...] [DRILL...]    run all drills, or the named ones; --help lists them and the options
#
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# The drills of compaction, the key index, connections and tiered storage need Go, and fail if a figure misses its goal.
# Those of tiered storage are tiered-latency, tiered-reads, tiered-capacity, tiered-drain and tiered-restore. For a quick
# trial of them, add --scale 0.05 --seconds 10.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe} PYTHONPATH="$root/tests" PYTHONDONTWRITEBYTECODE=1
fail() { echo "scripts/bench drills: $*" >&2; exit 1; }
command -v python3 >/dev/null 2>&1 || fail "python3 is missing (apt-get install python3)"
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"
exec python3 -m bench.drills.run "$@"
