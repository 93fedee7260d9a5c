# shellcheck shell=bash disable=SC2034
# The version and the architecture that scripts/package and scripts/release work on. The caller defines `fail` and `need`.

release=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)

# Sets $machine and $architecture to Linux's and Debian's names for the architecture of $FLOE_BIN, or else of this machine.
# $FLOE_EMULATOR becomes the program that runs such a binary here, and is empty if none is needed.
select_architecture() {
  need readelf "binutils (Debian: apt install binutils)"
  case $(LC_ALL=C readelf --file-header "${FLOE_BIN:-$BASH}") in
    *X86-64*) machine=x86_64 architecture=amd64 ;;
    *AArch64*) machine=aarch64 architecture=arm64 ;;
    *) fail "only Linux binaries for x86_64 and aarch64 can be packaged" ;;
  esac

  export FLOE_EMULATOR=
  if [ "$machine" != "$(uname -m)" ]; then
    FLOE_EMULATOR=qemu-$machine
    export QEMU_LD_PREFIX=${QEMU_LD_PREFIX:-/usr/$machine-linux-gnu}
    need "$FLOE_EMULATOR" "QEMU (Debian: apt install qemu-user libgcc-s1-$architecture-cross)"
  fi
}
