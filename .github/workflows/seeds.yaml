# Searches for new failures every night, because CI uses fixed seeds. The end of a job's log shows how to repeat its seeds.
name: New seeds

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.0

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The workspace contains the property tests.
        suite: [workspace, simulations]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/test ${{ matrix.suite }} --first-seed "$(date +%s)"
