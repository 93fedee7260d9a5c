#!/usr/bin/env bash
# Measures the time from starting three nodes on empty disks until the first record is acknowledged.
#
#   scripts/bench cold-start [--rounds N] [--base-port P]   (default 5 rounds, ports from 25000)
#
# The time includes starting the processes, creating the topic and running `floe produce`.
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
LIMIT_S=60

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
fail() { printf 'scripts/bench cold-start: %s\n' "$1" >&2; exit 1; }

rounds=5 base_port=25000
while [ $# -gt 0 ]; do
  case $1 in
    --rounds) [[ ${2:-} =~ ^[1-9][0-9]?$ ]] || usage; rounds=$2; shift 2 ;;
    --base-port) [[ ${2:-} =~ ^[1-9][0-9]{2,4}$ ]] || usage; base_port=$2; shift 2 ;;
    *) usage ;;
  esac
done
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe}
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN is missing; build it: cargo build --release --bin floe"

dir=$(mktemp -d)
trap '"$root/scripts/cluster" clean --dir "$dir/cluster" >/dev/null 2>&1 || true; rm -rf "$dir"' EXIT
servers=127.0.0.1:$base_port,127.0.0.1:$((base_port + 10)),127.0.0.1:$((base_port + 20))

now_us() { local t=$EPOCHREALTIME; echo "${t/[.,]/}"; }

# Prints the milliseconds of one cold start.
measure() {
  local began ended deadline=$((SECONDS + LIMIT_S)) up
  began=$(now_us)
  "$root/scripts/cluster" up --nodes 3 --base-port "$base_port" --dir "$dir/cluster" 2>"$dir/up" &
  up=$!
  # Retry until a node accepts the request.
  until "$FLOE_BIN" topic create first --server "$servers" >"$dir/create" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { cat "$dir/up" "$dir/create" >&2; return 1; }
  done
  echo first | "$FLOE_BIN" produce first --server "$servers" >&2
  ended=$(now_us)
  wait "$up" || { cat "$dir/up" >&2; return 1; }
  "$root/scripts/cluster" clean --dir "$dir/cluster" >&2
  echo $(((ended - began + 500) / 1000))
}

times=()
for ((round = 1; round <= rounds; round++)); do
  took=$(measure) || fail "round $round failed"
  times+=("$took")
  printf 'round %d  %d ms\n' "$round" "$took"
done
sorted=($(printf '%s\n' "${times[@]}" | sort -n))
printf 'median   %d ms\n' "${sorted[$(((rounds - 1) / 2))]}"
