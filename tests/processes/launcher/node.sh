#!/bin/sh
# Runs $TEST_NODE_BIN with the additional flags in $TEST_NODE_FLAGS, one per line. The tests give this file to
# scripts/cluster as its binary, because that script writes the nodes' configuration itself.
set -f
IFS='
'
# shellcheck disable=SC2086
exec "$TEST_NODE_BIN" "$@" $TEST_NODE_FLAGS
