#!/usr/bin/env bash
# Measures how soon the console shows data, and the frame rate of the demo's map.
#
#   scripts/bench pages [--install]
#
# It uses the same ports, directories and variables as scripts/test-browser.
set -euo pipefail
[[ $* == '' || $* == --install ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
program='scripts/bench pages'
. "$root/tests/browser/setup.sh"

exec "$python/bin/python" -m bench.pages
