# Sourced by scripts/test-schemas and its benchmarks, which set $root and $program. It consumes their leading options.
export FLOE_CLIENTS_DIR=$(realpath -m "${FLOE_CLIENTS_DIR:-$root/target/clients}")
export FLOE_BIN=${FLOE_BIN:-${CARGO_TARGET_DIR:-$root/target}/release/floe}
export PYTHONPATH=$root/tests:$root/tests/clients:$FLOE_CLIENTS_DIR/schemas/generated PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1

fail() { echo "$program: $*" >&2; exit 1; }

install=()
[ "${1:-}" != --install ] || { install=(--install); shift; }

# Installs what the named tests need.
prepare() {
  [ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"
  command -v python3 >/dev/null || fail "'python3' is missing; install Python (Debian: apt install python3 python3-venv)"
  python3 -m schemas.install "${install[@]}" "$@"
}
