#!/usr/bin/env bash
# Measures what requiring a schema costs a topic.
#
#   scripts/bench schema-validation [OPTION...]
#
# It uses the same ports, directories and variables as scripts/test-schemas.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
program='scripts/bench schema-validation'
. "$root/tests/schemas/setup.sh"

prepare
exec python3 -m bench.schemas.validation "$@"
