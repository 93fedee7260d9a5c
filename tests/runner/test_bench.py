"""Runs the real scripts/bench with a benchmark that prints one figure, and with stand-ins for the binary."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 60
LABEL = "Do not publish these figures"


class ExperimentLabel(unittest.TestCase):
    def run_benchmark(self, version: str) -> subprocess.CompletedProcess[str]:
        root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-bench-")))
        (root / "scripts").mkdir()
        (root / "tests/bench").mkdir(parents=True)
        shutil.copy(ROOT / "scripts/bench", root / "scripts")

        for name, commands in {"floe": f"echo '{version}'", "tests/bench/figure.sh": "echo 42; exit 3"}.items():
            (root / name).write_text(f"#!/bin/sh\n{commands}\n")
            (root / name).chmod(0o755)

        environment = {"PATH": os.environ["PATH"], "FLOE_BIN": str(root / "floe")}
        command = [str(root / "scripts/bench"), "figure"]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT_S)

    def test_an_experiment_is_labelled_and_keeps_its_output_and_exit_code(self) -> None:
        done = self.run_benchmark("floe 0.1.2 (commit 0, disk format 18, wire format 1, experiment build)")

        self.assertIn(LABEL, done.stderr)
        self.assertEqual((done.stdout, done.returncode), ("42\n", 3))

    def test_a_release_is_not_labelled(self) -> None:
        done = self.run_benchmark("floe 0.1.2 (commit 0, disk format 18, wire format 1)")

        self.assertEqual((done.stdout, done.stderr, done.returncode), ("42\n", "", 3))
