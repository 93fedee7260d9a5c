#!/usr/bin/env bash
# Measures the app server with couriers and customers, while a leader and a server are killed.
#
#   scripts/bench apps [--install] [OPTION...]
#
# It uses the same ports, directories and variables as scripts/test-apps.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
program='scripts/bench apps'
. "$root/tests/apps/setup.sh"

prepare
need go golang-go
go build -o "$cache/load" "$root"/tests/bench/apps/load/*.go
run_module bench.apps.run "$@"
