# shellcheck shell=bash
# Checks that the unit tests of $crate find each bug of its planted.patch, and pass without one. It is sourced in the root of
# the checkout, and an argument names a test binary that has the patch.
work=$PWD/target/$crate-mutants
planted=$PWD/crates/$crate/planted.patch
tests=("$@")

if [ $# -eq 0 ]; then
  rm -rf "$work/sources"
  mkdir -p "$work/sources"
  tar -c .cargo Cargo.toml Cargo.lock README.md crates docs jepsen-like tests | tar -x -C "$work/sources"

  cd "$work/sources"
  GIT_CEILING_DIRECTORIES=$work git apply "$planted"
  tests=(cargo test -q --locked -p "floe-$crate" --lib --target-dir "$work/build")
fi

FLOE_PLANTED='' FLOE_TEST_LONG=1 "${tests[@]}"

while read -r bug; do
  output=$(FLOE_PLANTED=$bug "${tests[@]}" 2>&1 </dev/null) || true
  grep -q '^test result: FAILED' <<<"$output" || { echo "no test finds $bug" >&2; exit 1; }

  echo "$bug is found by:"
  sed -n 's/^---- \(.*\) stdout ----$/  \1/p' <<<"$output"
done < <(sed -n 's/.*FLOE_PLANTED.* == Ok("\([a-z-]*\)").*/\1/p' "$planted")
