# shellcheck shell=bash disable=SC2034,SC2154
# Builds the binary of scripts/package, with profile-guided optimization (PGO) if its tool is installed.
# The caller defines `fail`, $GLIBC, $machine, $target and $work.

triple=$machine-unknown-linux-gnu

# Sets $tools to a Python environment with the linker and the Kafka client of the training.
install_tools() {
  local zig=0.15.2 zigbuild=0.24.1 kafka_client=2.17.0
  tools=$target/package-tools-$zig-$zigbuild-$kafka_client

  if [ ! -x "$tools/bin/cargo-zigbuild" ]; then
    python3 -m venv "$tools"
    "$tools/bin/pip" install -q "ziglang==$zig" "cargo-zigbuild==$zigbuild" "confluent-kafka==$kafka_client"
  fi
}

# Prints an llvm-profdata of the compiler's LLVM version, because the format of profiles changes between versions.
find_profdata() {
  local major candidate
  major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')

  for candidate in "$(rustc --print target-libdir)/../bin/llvm-profdata" "llvm-profdata-$major" llvm-profdata; do
    if [[ $("$candidate" --version 2>/dev/null) == *"version $major."* ]]; then
      echo "$candidate"
      return
    fi
  done
  return 1
}

# Runs a command with one more compiler flag. The variable replaces the flags of .cargo/config.toml, and allows spaces.
with_flag() {
  local flags
  read -ra flags <<<"${RUSTFLAGS:---cfg tokio_unstable}"

  CARGO_ENCODED_RUSTFLAGS=$(printf '%s\x1f' "${flags[@]}")$1 "${@:2}"
}

# Sets $profile to a profile of this checkout. $1 is llvm-profdata.
train() {
  local dir instrumented
  dir=$(realpath -m "$target/instrumented")
  instrumented=$dir/$triple/release/floe
  profile=$dir/floe.profdata

  with_flag -Cprofile-generate cargo build --locked --release --bin floe --target "$triple" --target-dir "$dir" >&2

  # A new profile makes Cargo compile everything again.
  if [ "$instrumented" -nt "$profile" ] || [ packaging/training.py -nt "$profile" ]; then
    LLVM_PROFILE_FILE=$work/profiles/%m.profraw "$tools/bin/python" packaging/training.py "$instrumented" >&2
    "$1" merge -o "$profile.new" "$work/profiles"
    mv "$profile.new" "$profile"
  fi
}

# Sets $program to the new binary.
build() {
  local mode=${FLOE_PGO:-auto} tools profdata profile
  local compile=(cargo zigbuild --locked --release --bin floe --target "$triple.$GLIBC" --target-dir "$target")
  local missing="llvm-profdata of the compiler's version is missing (rustup component add llvm-tools)"
  [[ $mode =~ ^(auto|on|off)$ ]] || fail "FLOE_PGO must be auto, on or off"

  install_tools
  if [ "$mode" != off ] && profdata=$(find_profdata); then
    train "$profdata"
    compile=(with_flag "-Cprofile-use=$profile" "${compile[@]}")
  elif [ "$mode" = on ]; then
    fail "$missing"
  elif [ "$mode" = auto ]; then
    echo "scripts/package: building without profile-guided optimization, because $missing" >&2
  fi

  PATH=$tools/bin:$PATH "${compile[@]}" >&2
  program=$target/$triple/release/floe
}
