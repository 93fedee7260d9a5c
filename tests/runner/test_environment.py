"""The scripts and the Python launcher hide the same parts of the user's environment."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
REMOVED = {"FLOE_PROFILE", "FLOE_SERVER", "FLOE_TOKEN_FILE", "FLOE_APPS_CONFIG", "FLOE_MIRROR__SOURCES", "AWS_ACCESS_KEY_ID"}
KEPT = {"FLOE_BIN", "FLOE_PREVIOUS_BIN", "FLOE_MIRROR_PORT", "https_proxy"}
REPORT = 'env; echo configured=$(ls "$XDG_CONFIG_HOME")'


class Isolation(unittest.TestCase):
    def check(self, command: list[str], kept: set[str]) -> None:
        home = self.enterContext(tempfile.TemporaryDirectory())
        for program in ("floe", "pip"):
            Path(home, ".config", program).mkdir(parents=True)
        environment = dict.fromkeys(REMOVED | KEPT, "set") | {"HOME": home, "PATH": os.environ["PATH"], "NO_PROXY": "intranet"}

        output = subprocess.check_output(command, cwd=TESTS, env=environment, text=True, timeout=60)
        found = dict(line.split("=", 1) for line in output.splitlines())

        self.assertEqual(found.keys() & (REMOVED | KEPT), kept)
        self.assertEqual(found["configured"], "pip")
        self.assertEqual(found["no_proxy"], "127.0.0.1,localhost,intranet")

    def test_scripts(self) -> None:
        self.check(["bash", "-euc", f'root=..; . ../scripts/lib/environment.sh; isolate_environment "$HOME"; {REPORT}'], KEPT)

    def test_launcher(self) -> None:
        self.check([sys.executable, "-Bc", f"import launcher, os; os.system({REPORT!r})"], KEPT)

    def test_benchmarks_keep_node_settings(self) -> None:
        self.check([sys.executable, "-Bc", f"import bench, launcher, os; os.system({REPORT!r})"], KEPT | {"FLOE_MIRROR__SOURCES"})
