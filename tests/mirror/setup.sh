# Sourced by scripts/test-mirror and its benchmarks, which set $root and $program. It consumes their leading options.
export FLOE_CLIENTS_DIR=$(realpath -m "${FLOE_CLIENTS_DIR:-$root/target/clients}")
export FLOE_BIN=${FLOE_BIN:-${CARGO_TARGET_DIR:-$root/target}/release/floe}
export PYTHONPATH=$root/tests:$root/tests/clients PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1

fail() { echo "$program: $*" >&2; exit 1; }
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }

install=()
versions=(4.4)
while [ $# -gt 0 ]; do
  case "$1 ${2:-}" in
    "--install "*) install=(--install); shift ;;
    "--kafka all") versions=(4.4 3.7 2.8); shift 2 ;;
    "--kafka 2.8" | "--kafka 3.7" | "--kafka 4.4") versions=("$2"); shift 2 ;;
    "--port "[1-9]*) export FLOE_MIRROR_PORT=$2; shift 2 ;;
    *) break ;;
  esac
done

# For each chosen version of Kafka, installs what the suites in the list $1 need, and runs the Python module $2.
with_each_kafka() {
  [ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"
  command -v python3 >/dev/null || fail "'python3' is missing; install Python (Debian: apt install python3 python3-venv)"

  local version status=0
  for version in "${versions[@]}"; do
    echo "Kafka $version" >&2
    export FLOE_MIRROR_KAFKA=$version
    python3 -m mirror.install "${install[@]}" $1
    "$FLOE_CLIENTS_DIR/python/bin/python" -m "${@:2}" || status=$?
  done
  return $status
}
