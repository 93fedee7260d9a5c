#!/usr/bin/env bash
# Measures how fast a mirror copies from Kafka, and what its lag, cutover and failover are.
#
#   scripts/bench mirror [--install] [--kafka VERSION] [--port PORT] [ARGUMENT...]
#
# It uses the same ports, directories and variables as scripts/test-mirror.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
program='scripts/bench mirror'
. "$root/tests/mirror/setup.sh"

with_each_kafka bench bench.mirror.run "$@"
