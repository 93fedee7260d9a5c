#!/usr/bin/env bash
# Measures how long a node with a large log takes to become ready after kill -9.
#
#   scripts/bench restart-time [--size-gb G] [--partitions N] [--rounds N] [--dir D] [--base-port P]
#
# Fills a new node with G GB (default 5) in N partitions (default 100) using `floe bench produce`. Each
# round (default 3) kills the node during a produce run, restarts it, and prints the milliseconds until
# /readyz returns 200. The node uses the default settings and the ports P (default 21900) and P+2. Its data
# is kept in a new directory under D (default: the temporary directory) and deleted at the end.
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
#
# Exit codes: 0 success, 1 failure, 2 invalid usage.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
READY_LIMIT_S=60

usage() { sed -n '3,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
fail() { printf 'scripts/bench restart-time: %s\n' "$1" >&2; exit 1; }

size_gb=5 partitions=100 rounds=3 base_port=21900 parent=${TMPDIR:-/tmp}
while [ $# -gt 0 ]; do
  [ $# -ge 2 ] || usage
  case $1 in
    --size-gb) size_gb=$2 ;;
    --partitions) partitions=$2 ;;
    --rounds) rounds=$2 ;;
    --dir) parent=$2 ;;
    --base-port) base_port=$2 ;;
    *) usage ;;
  esac
  shift 2
done
for number in "$size_gb" "$partitions" "$rounds" "$base_port"; do
  [[ $number =~ ^[1-9][0-9]{0,5}$ ]] || usage
done
binary=${FLOE_BIN:-$root/target/release/floe}
[ -x "$binary" ] || fail "$binary is missing; build it:  cargo build --release --bin floe"
client=127.0.0.1:$base_port http_port=$((base_port + 2))

dir=$(mktemp -d "$parent/floe-restart-time.XXXXXX")
pid='' load=''
clean_up() {
  [ -z "$load" ] || kill -KILL "$load" 2>/dev/null || true
  [ -z "$pid" ] || kill -KILL "$pid" 2>/dev/null || true
  wait 2>/dev/null || true
  rm -rf "$dir"
}
trap clean_up EXIT

now_ms() { local now=${EPOCHREALTIME/[.,]/}; echo $((now / 1000)); }

is_ready() {
  (
    exec 7<>"/dev/tcp/127.0.0.1/$http_port" || exit 1
    printf 'GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n' >&7
    IFS= read -r -t 2 status <&7
    [[ $status == *' 200 '* ]]
  ) 2>/dev/null
}

# Starts the node, and sets $took_ms to the time until it is ready.
start() {
  local began
  began=$(now_ms)
  "$binary" serve --set "storage.data_dir=$dir/data" --set "listeners.client=$client" \
    --set "listeners.http=127.0.0.1:$http_port" --set "listeners.peer=127.0.0.1:$((base_port + 3))" \
    </dev/null >>"$dir/log" 2>&1 &
  pid=$!
  until is_ready; do
    kill -0 "$pid" 2>/dev/null || { tail -n 5 "$dir/log" >&2; fail 'the node did not start'; }
    [ $(($(now_ms) - began)) -lt $((READY_LIMIT_S * 1000)) ] || fail "not ready after $READY_LIMIT_S s"
    sleep 0.01
  done
  took_ms=$(($(now_ms) - began))
}

produce=("$binary" bench produce --server "$client" --topic big --partitions "$partitions" --keep
  --record-size 1KiB --in-flight 16MiB -o json)

start
printf 'an empty node: %s ms\n' "$took_ms"
"${produce[@]}" --records $((size_gb * 1000000000 / 1024)) >"$dir/fill.json"
for ((round = 1; round <= rounds; round++)); do
  # Run the producer directly. With a shell function, $! would be a subshell, and the producer would outlive it.
  "${produce[@]}" --records 100000000 >/dev/null 2>&1 &
  load=$!
  sleep 2
  kill -KILL "$pid"
  wait "$pid" 2>/dev/null || true
  kill -KILL "$load" 2>/dev/null || true
  wait "$load" 2>/dev/null || true
  pid='' load=''
  bytes=$(du -sb "$dir/data/p" | cut -f1)
  start
  printf 'round %s: %s ms with %s MB of log\n' "$round" "$took_ms" $((bytes / 1000000))
done
