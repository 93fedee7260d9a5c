# Sourced by scripts/test-browser and its benchmarks, which set $root and $program. It consumes their leading options.
fail() { echo "$program: $*" >&2; exit 1; }

if [ "${1:-}" = --install ]; then
  shift
  if ! command -v "${CHROMIUM:-chromium}" >/dev/null 2>&1; then
    apt=(apt-get -q -o DPkg::Lock::Timeout=300 -o Acquire::Retries=3)
    "${apt[@]}" update
    "${apt[@]}" install -y --no-install-recommends chromium
  fi
fi
command -v python3 >/dev/null 2>&1 || fail "python3 is missing (apt-get install python3 python3-venv)"
command -v "${CHROMIUM:-chromium}" >/dev/null 2>&1 || fail "chromium is missing: $program --install"
export FLOE_BIN=${FLOE_BIN:-$root/target/release/floe}
[ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"

playwright=1.66.1
python=${FLOE_CLIENTS_DIR:-$root/target/clients}/playwright-$playwright
if [ ! -e "$python/ready" ]; then
  python3 -m venv "$python"
  "$python/bin/pip" install -q "playwright==$playwright"
  touch "$python/ready"
fi
export PYTHONPATH=$root/tests PYTHONDONTWRITEBYTECODE=1
