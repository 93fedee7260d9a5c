"""Runs the real suite `faults` with a stand-in for scripts/jepsen, on a machine that can or cannot cut the power."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 120
# The doctor's status says that some fault is unsupported.
JEPSEN = """#!/bin/sh
[ "$1" != doctor ] || { cat diagnosis.json; exit 5; }
echo '{"valid":1}'
"""


@unittest.skipUnless(sys.platform == "linux", "real faults need Linux")
class Faults(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-faults-")))
        shutil.copytree(ROOT / "scripts", self.root / "scripts")
        (self.root / "scripts/jepsen").write_text(JEPSEN)

        for tool in ("cargo", "cc"):
            (self.root / tool).write_text("#!/bin/sh\n")
            (self.root / tool).chmod(0o755)

    def run_suite(self, variables: dict[str, str], *, can_cut_power: bool) -> subprocess.CompletedProcess[str]:
        faults = {"kill": True, "cut": True, "reset": True, "loss": False, "power-cut": can_cut_power}
        diagnosis = {"faults": [{"name": name, "possible": is_possible} for name, is_possible in faults.items()]}
        (self.root / "diagnosis.json").write_text(json.dumps(diagnosis, separators=(",", ":")))

        environment = {"PATH": f"{self.root}:{os.environ['PATH']}", "FLOE_TEST_KEEP_ENVIRONMENT": "1", **variables}
        return subprocess.run([self.root / "scripts/test", "faults"], env=environment, capture_output=True, text=True, timeout=LIMIT_S)

    def test_a_developer_needs_no_root(self) -> None:
        done = self.run_suite({}, can_cut_power=False)
        self.assertEqual(done.returncode, 0, done)

    def test_github_runs_as_root_and_fails_without_power_cuts(self) -> None:
        [command] = re.findall(r"run: (.*\.ci/run)", (ROOT / ".github/workflows/ci.yaml").read_text())
        self.assertRegex(command, "^sudo ")
        variables = dict(re.findall(r"(FLOE_\w+)=(\w+)", command))

        done = self.run_suite(variables, can_cut_power=True)
        self.assertEqual(done.returncode, 0, done)

        done = self.run_suite(variables, can_cut_power=False)
        self.assertEqual(done.returncode, 1, done)
        self.assertIn("cannot inject power-cut", done.stdout)
