# Sourced by scripts/test-apps and its benchmarks, which set $root and $program. It consumes their leading options.
sources=$root/tests/apps
cache=$(realpath -m "${FLOE_CLIENTS_DIR:-$root/target/clients}/apps")
export FLOE_BIN=${FLOE_BIN:-${CARGO_TARGET_DIR:-$root/target}/release/floe} FLOE_APPS_CACHE=$cache
export PYTHONPATH=$root/tests PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
PATH=$cache/python/bin:$PATH:/usr/sbin:/usr/local/go/bin:$cache/debian/usr/sbin

fail() { echo "$program: $*" >&2; exit 1; }
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }

# Provides program $1 from the Debian package $2.
need() {
  ! command -v "$1" >/dev/null 2>&1 || return 0
  [ -n "$may_install" ] || fail "'$1' is missing; install it (Debian: apt install $2), or pass --install"

  local apt=(apt-get -q -o DPkg::Lock::Timeout=300 -o Acquire::Retries=3)
  "${apt[@]}" update
  if [ "$2" = nginx ]; then
    # The package is only unpacked, because installing it would start a service.
    (cd "$cache" && "${apt[@]}" download nginx && dpkg-deb --extract nginx_*.deb debian && rm nginx_*.deb)
  elif [ "$2" = postgresql ]; then
    # With this setting, the package creates no cluster, and therefore starts no server.
    "${apt[@]}" install -y --no-install-recommends postgresql-common
    mkdir -p /etc/postgresql-common/createcluster.d
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/floe-tests.conf
    "${apt[@]}" install -y --no-install-recommends postgresql
    rm /etc/postgresql-common/createcluster.d/floe-tests.conf
  else
    "${apt[@]}" install -y --no-install-recommends "$2"
  fi
}
# Runs a command with the file $1 of tests/apps as its last argument, unless it has succeeded with the same content.
once() {
  local stamp=$cache/${1//\//-}.stamp
  ! cmp -s "$sources/$1" "$stamp" || return 0

  "${@:2}" "$sources/$1"
  cp "$sources/$1" "$stamp"
}
python_packages() {
  [ -x "$cache/python/bin/pip" ] || python3 -m venv "$cache/python"
  "$cache/python/bin/pip" install -q -r "$1"
}
prepare() {
  [ -x "$FLOE_BIN" ] || fail "$FLOE_BIN does not exist: cargo build --release --bin floe"
  mkdir -p "$cache/javascript"
  need python3 python3-venv
  once requirements.txt python_packages
}
run_module() {
  ulimit -Sn hard
  exec "$cache/python/bin/python" -m "$@"
}

may_install=''
[ "${1:-}" != --install ] || { may_install=1; shift; }
