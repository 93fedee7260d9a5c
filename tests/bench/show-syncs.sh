#!/usr/bin/env bash
# Uses strace to verify that acknowledged records are on disk, on a temporary three-node cluster.
#
#   scripts/bench show-syncs [--acks N] [--partitions P] [--base-port B]   (default 20, 1000, 26000)
#
# First, a producer sends N records one at a time. Before each acknowledgement, at least two of the three
# nodes must have completed a synced write to their journal. Then the script produces to P partitions and
# counts each node's synced writes. Records share these writes, so there must be far fewer writes than
# records. A write counts as synced if its file is open with O_DSYNC or O_SYNC, or if an fdatasync follows.
#
# The script runs $FLOE_BIN if it is set, and otherwise target/release/floe.
# Exit codes: 0 verified, 1 not verified, 2 invalid usage.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
NODES=3
MAJORITY=2

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
fail() { printf 'scripts/bench show-syncs: %s\n' "$1" >&2; exit 1; }

acks=20 partitions=1000 base_port=26000
while [ $# -gt 0 ]; do
  [[ ${2:-} =~ ^[1-9][0-9]{0,4}$ ]] || usage
  case $1 in
    --acks) acks=$2 ;;
    --partitions) partitions=$2 ;;
    --base-port) base_port=$2 ;;
    *) usage ;;
  esac
  shift 2
done
command -v strace >/dev/null 2>&1 || fail "'strace' is missing; install it (Debian: apt install strace)"
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe}
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN is missing; build it: cargo build --release --bin floe"

dir=$(mktemp -d)
pids=() tracers=() tracing=''
end() {
  for tracer in "${tracers[@]+"${tracers[@]}"}"; do kill "$tracer" 2>/dev/null || true; done
  "$root/scripts/cluster" clean --dir "$dir/cluster" >/dev/null 2>&1 || true
  rm -rf "$dir"
}
trap end EXIT

# --- tracing --------------------------------------------------------------------------------

# Lists the journal files that process $1 has open: file descriptor, names of the open flags or "-", and path.
journal_files() {
  local fd path flags names
  for fd in /proc/"$1"/fd/*; do
    path=$(readlink "$fd") || continue
    [[ $path == */journal/*.seg ]] || continue
    flags=$((8#$(awk '/^flags:/ { print $2 }' "/proc/$1/fdinfo/${fd##*/}"))) names=''
    [ $((flags & 8#40000)) -eq 0 ] || names+='|O_DIRECT'
    if [ $((flags & 8#4010000)) -eq $((8#4010000)) ]; then names+='|O_SYNC'
    elif [ $((flags & 8#10000)) -ne 0 ]; then names+='|O_DSYNC'; fi
    names=${names#|}
    printf '%s %s %s\n' "${fd##*/}" "${names:--}" "$path"
  done
}

# Traces the writes and syncs of each node I into $dir/$1.I, until stop_tracing is called.
start_tracing() {
  local node
  tracing=$1
  for ((node = 1; node <= NODES; node++)); do
    journal_files "${pids[$node]}" >"$dir/$tracing.files.$node"
    strace -f -y -T -ttt -s 4 -e trace=pwrite64,pwritev,pwritev2,fdatasync,fsync \
      -o "$dir/$tracing.$node" -p "${pids[$node]}" 2>"$dir/strace.$node" &
    tracers[$node]=$!
  done
  for ((node = 1; node <= NODES; node++)); do
    until grep -q attached "$dir/strace.$node"; do
      kill -0 "${tracers[$node]}" 2>/dev/null || fail "strace: $(<"$dir/strace.$node")"
    done
  done
}
stop_tracing() {
  local tracer node
  for tracer in "${tracers[@]}"; do kill -INT "$tracer" 2>/dev/null || true; done
  for tracer in "${tracers[@]}"; do wait "$tracer" || true; done
  tracers=()
  for ((node = 1; node <= NODES; node++)); do
    journal_files "${pids[$node]}" >>"$dir/$tracing.files.$node"
  done
}

# Prints the completion time and size of each synced write to the journal of node $1, one per line.
# Only writes of bundles count, which begin with JGRP. Writes that preallocate the file with zeros do not.
synced_writes() {
  awk '
    NR == FNR { if ($2 ~ /SYNC/) synced[$1 "<" $3 ">"] = 1; next }
    /fdatasync\(|fsync\(/ && !/unfinished/ {
      took = $NF; gsub(/[<>]/, "", took)
      file = $3; sub(/^[a-z]*\(/, "", file); sub(/\).*/, "", file)
      if (file in waiting) { printf "%.6f %d\n", $2 + took, waiting[file]; delete waiting[file] }
      next
    }
    /"JGRP/ {
      file = $3; sub(/^[a-z0-9]*\(/, "", file); sub(/,$/, "", file)
      open_file[$1] = file
      if (/unfinished/) next
    }
    /resumed/ && !($1 in open_file) { next }
    /"JGRP/ || /resumed/ {
      took = $NF; gsub(/[<>]/, "", took)
      done = /resumed/ ? $2 : $2 + took
      if (!match($0, /= [0-9]+ </)) next
      bytes = substr($0, RSTART + 2) + 0
      file = open_file[$1]; delete open_file[$1]
      if (file in synced) printf "%.6f %d\n", done, bytes
      else waiting[file] = bytes
    }
  ' "$dir/$tracing.files.$1" "$dir/$tracing.$1" | sort -n
}

# --- the cluster ----------------------------------------------------------------------------

"$root/scripts/cluster" up --nodes "$NODES" --base-port "$base_port" --dir "$dir/cluster"
for ((node = 1; node <= NODES; node++)); do pids[$node]=$(<"$dir/cluster/node-$node/pid"); done
export FLOE_SERVER=127.0.0.1:$base_port

# --- one at a time --------------------------------------------------------------------------

"$FLOE_BIN" topic create one --partitions 1 2>/dev/null
coproc producer { "$FLOE_BIN" produce one -o json; }
# The first record is not traced, because allocating the producer id causes an additional write.
echo warm-up >&"${producer[1]}"
read -r -t 30 _ <&"${producer[0]}"
start_tracing one
: >"$dir/acks"
for ((count = 1; count <= acks; count++)); do
  sent=$EPOCHREALTIME
  echo "record $count" >&"${producer[1]}"
  read -r -t 30 _ <&"${producer[0]}" || fail "record $count was not acknowledged"
  printf '%s %s\n' "${sent/,/.}" "${EPOCHREALTIME/,/.}" >>"$dir/acks"
done
stop_tracing
eval "exec ${producer[1]}>&-"
for ((node = 1; node <= NODES; node++)); do
  synced_writes "$node" | sed "s/^/$node /" >>"$dir/one.all"
done
for ((node = 1; node <= NODES; node++)); do
  while read -r _ flags path; do
    printf 'node %d  %s is open with %s\n' "$node" "${path##*/}" "${flags/#-/no sync flag}"
  done < <(sort -u "$dir/one.files.$node")
done
printf '\nrecord  acknowledged after ms  synced journal writes on node 1, 2, 3 before that\n'
awk -v majority="$MAJORITY" '
  NR == FNR { node[NR] = $1; at[NR] = $2; writes = NR; next }
  {
    split("", seen); nodes = 0
    for (i = 1; i <= writes; i++)
      if (at[i] >= $1 && at[i] <= $2 && !seen[node[i]]++) nodes++
    bad += nodes < majority
    printf "%6d  %21.1f  %d %d %d\n", FNR, ($2 - $1) * 1000, seen[1], seen[2], seen[3]
  }
  END {
    printf "\n%d of %d acknowledgements came after a synced write on a majority\n", FNR - bad, FNR
    exit bad > 0
  }
' "$dir/one.all" "$dir/acks" || fail "an acknowledgement came before its record was synced"

# --- many partitions ------------------------------------------------------------------------

"$FLOE_BIN" topic create busy --partitions "$partitions" 2>/dev/null
start_tracing busy
# The rate per partition is so low that every record gets its own batch and Raft entry.
"$FLOE_BIN" bench latency --topic busy --rate "$((partitions * 3))" --duration 5s -o json >"$dir/bench.json"
stop_tracing
figure() { grep -o "\"$1\":[0-9]*" "$dir/bench.json" | head -n 1 | cut -d: -f2; }
records=$(figure records)
[ "$(figure errors)" = 0 ] || fail "not every record was acknowledged"
printf '\n%d records, one per batch, to %d partitions in 5 s, all acknowledged\n' \
  "$records" "$partitions"
for ((node = 1; node <= NODES; node++)); do
  synced_writes "$node" >"$dir/busy.writes"
  awk -v node="$node" -v records="$records" -v partitions="$partitions" '
    { bytes += $2 }
    END {
      printf "node %d  %6d synced journal writes, %.0f KiB and %.1f records each\n",
        node, NR, NR ? bytes / NR / 1024 : 0, NR ? records / NR : 0
      exit NR == 0 || NR * 2 > records
    }
  ' "$dir/busy.writes" || fail "a node made no synced writes, or more than one for every two records; group commit is not working"
done
