#!/usr/bin/env bash
# Measures the CPU time and the memory of floe lake, beside Iceberg's Kafka Connect sink.
#
#   scripts/bench lake [OPTION...]
#
# It uses the same directories and variables as scripts/test-lake. The sink needs Java and Maven.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
cache=$(realpath -m "${FLOE_CLIENTS_DIR:-$root/target/clients}/lake")
export FLOE_TEST_LAKE_CACHE=$cache PYTHONPATH=$root/tests PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1

[ -x "$cache/python/bin/pip" ] || python3 -m venv "$cache/python"
"$cache/python/bin/pip" install -q -r "$root/tests/lake/requirements.txt"
exec "$cache/python/bin/python" -m bench.lake.run "$@"
