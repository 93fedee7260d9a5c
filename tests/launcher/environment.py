"""Hides the user's clusters, credentials and node settings from this process and from everything that it starts.

scripts/lib/environment.sh does the same for the scripts. Whichever runs first sets FLOE_TEST_KEEP_ENVIRONMENT, so that
a test can pass variables to its own child processes.
"""

import atexit
import os
import re
import shutil
import tempfile
from pathlib import Path

KEPT_VARIABLES = Path(__file__).with_name("kept-variables")
REMOVED_PREFIXES = ("FLOE_", "AWS_", "KAFKA_")
# The package `bench` sets this variable before it imports the launcher.
IS_BENCHMARK = "FLOE_BENCHMARK" in os.environ


def isolate() -> None:
    if os.environ.get("FLOE_TEST_KEEP_ENVIRONMENT"):
        return

    _remove_variables()
    _hide_profiles()

    # Package managers still need the proxy.
    exceptions = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    if exceptions != "*":
        os.environ["no_proxy"] = os.environ["NO_PROXY"] = ",".join(filter(None, ["127.0.0.1,localhost", exceptions]))

    os.environ["FLOE_TEST_KEEP_ENVIRONMENT"] = "1"


def _remove_variables() -> None:
    kept = [line for line in KEPT_VARIABLES.read_text().splitlines() if not line.startswith("#")]
    if IS_BENCHMARK:
        kept += ["FLOE_.+__.+", "FLOE_LOG", "FLOE_BENCHMARK"]

    for name in list(os.environ):
        if name.startswith(REMOVED_PREFIXES) and not re.fullmatch("|".join(kept), name):
            del os.environ[name]


def _hide_profiles() -> None:
    """Replaces the configuration directory with links to all entries but Floe's, because pip and Go need theirs."""
    original = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config").absolute()
    replacement = Path(tempfile.mkdtemp(prefix="floe-config-"))
    atexit.register(shutil.rmtree, replacement, ignore_errors=True)

    for entry in original.glob("*"):
        if entry.name != "floe":
            (replacement / entry.name).symlink_to(entry)

    os.environ["XDG_CONFIG_HOME"] = str(replacement)
