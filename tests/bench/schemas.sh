#!/usr/bin/env bash
# Measures the schema registry, and what a full one costs producers.
#
#   scripts/bench schemas [OPTION...]
#
# It uses the same ports, directories and variables as scripts/test-schemas.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
program='scripts/bench schemas'
. "$root/tests/schemas/setup.sh"

prepare
exec python3 -m bench.schemas.registry "$@"
