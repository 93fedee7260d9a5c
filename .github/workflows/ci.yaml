# Checks every change. Each step that does more than move files is a script that also runs on your machine.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # The version is fixed, because each new Clippy has new warnings.
  RUSTUP_TOOLCHAIN: 1.100.0

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/floe-ci
          key: ci-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.python-version') }}
      # Power cuts and the tests that mount disks need root, and AppArmor denies other users the namespaces for network faults.
      - run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" FLOE_TEST_REQUIRE_FAULTS=1 .ci/run
      # The cache is saved without root.
      - run: sudo chown -R "$USER:" ~/.cargo/registry ~/.cache/floe-ci

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/demo --seconds 20 --kill-leader-at 10
