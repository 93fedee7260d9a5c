#!/usr/bin/env bash
# Measures the CPU and memory use of three idle nodes whose partitions have leaders and records, but no clients.
#
#   scripts/bench idle-cost [--partitions P] [--windows N] [--seconds S] [--settle S] [--base-port B]
#                           (default 1000 partitions, 6 windows of 20 s after 60 s, ports from 25500)
#
# Prints the nodes' total CPU time in each window as a percentage of one core, and their final memory use.
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
RECORDS_PER_PARTITION=20

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
fail() { printf 'scripts/bench idle-cost: %s\n' "$1" >&2; exit 1; }

partitions=1000 windows=6 seconds=20 settle=60 base_port=25500
while [ $# -gt 0 ]; do
  [[ ${2:-} =~ ^[1-9][0-9]{0,4}$ ]] || usage
  case $1 in
    --partitions) partitions=$2 ;;
    --windows) windows=$2 ;;
    --seconds) seconds=$2 ;;
    --settle) settle=$2 ;;
    --base-port) base_port=$2 ;;
    *) usage ;;
  esac
  shift 2
done
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe}
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN is missing; build it: cargo build --release --bin floe"

dir=$(mktemp -d)
trap '"$root/scripts/cluster" clean --dir "$dir/cluster" >/dev/null 2>&1 || true; rm -rf "$dir"' EXIT
export FLOE_SERVER=127.0.0.1:$base_port

"$root/scripts/cluster" up --nodes 3 --base-port "$base_port" --dir "$dir/cluster" >&2
"$FLOE_BIN" topic create idle --partitions "$partitions" >&2
"$FLOE_BIN" bench produce --topic idle --partitions "$partitions" \
  --records $((partitions * RECORDS_PER_PARTITION)) -o json >"$dir/produced" || fail "could not produce"
sleep "$settle"

mapfile -t pids < <("$root/scripts/cluster" status --dir "$dir/cluster" -o json | grep -o '"pid":[0-9]*' | cut -d: -f2)
[ ${#pids[@]} -eq 3 ] || fail "a node is not running"
ticks_per_s=$(getconf CLK_TCK)

# Prints the nodes' total CPU time in clock ticks. The process name in the stat file may contain spaces.
cpu_ticks() {
  local pid stat sum=0
  for pid in "${pids[@]}"; do
    stat=$(<"/proc/$pid/stat")
    set -- ${stat##*) }
    sum=$((sum + ${12} + ${13}))
  done
  echo "$sum"
}

shares=()
for ((window = 1; window <= windows; window++)); do
  before=$(cpu_ticks)
  sleep "$seconds"
  # In hundredths of a percent of one core.
  share=$((($(cpu_ticks) - before) * 10000 / (ticks_per_s * seconds)))
  shares+=("$share")
  printf 'window %d  %d.%02d %% of a core\n' "$window" $((share / 100)) $((share % 100))
done
sorted=($(printf '%s\n' "${shares[@]}" | sort -n))
median=${sorted[$(((windows - 1) / 2))]}
printf 'median    %d.%02d %% of a core\n' $((median / 100)) $((median % 100))
for pid in "${pids[@]}"; do
  printf 'memory    %d MiB\n' $(($(awk '/^VmRSS/ { print $2 }' "/proc/$pid/status") / 1024))
done
