# shellcheck shell=bash
# The one build that the demo, the tutorial, the tests and CI share (ADR 18). The caller sets $root.

need() {
  command -v "$1" >/dev/null 2>&1 || { echo "$0: '$1' is missing; install $2" >&2; exit 1; }
}
need_compilers() {
  need cargo "Rust (rustup.rs), 1.100 or later"
  need cc "a C compiler (Debian: apt install build-essential; macOS: xcode-select --install)"
}

target=${CARGO_TARGET_DIR:-${root:?}/target}
[[ $target == /* ]] || target=$PWD/$target

# Runs Cargo with the build's directory and compiler. Cargo reads the compiler flags from the working directory.
shared_cargo() (
  cd "$root" || exit
  export CARGO_TARGET_DIR=$target RUSTC_WRAPPER=${RUSTC_WRAPPER:-$root/scripts/lib/rustc}
  exec cargo "$@"
)

# Runs a Cargo command on the whole workspace. For a subset, Cargo would rebuild the dependencies with only the features
# that the subset needs.
workspace() { shared_cargo "$1" --workspace "${@:2}"; }
