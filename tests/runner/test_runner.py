"""Runs a copy of scripts/test whose table has small suites. Files in `target` decide how their steps end."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 120
SUITES = r"""
suite quick daily 1 '' 'A sample' 'uncounted start_job job' 'uncounted await_job job' 'uncounted check build' skips
suite first full 1 '' 'Two steps' 'check a' 'check b'
suite second full '~2' 'rare-tool (optional-tool)' 'Needs a tool' 'check c'
suite third full 1 '' 'The last' 'check d'
suite rare extra 1 '' 'Only by name' 'check e'

check() {
  echo "$1 $PROPTEST_RNG_SEED" >>target/ran
  [ ! -e "target/interrupt-$1" ] || kill -s "$(cat "target/interrupt-$1")" -- -$$
  [ ! -e "target/fail-$1" ] || sh -c 'exit 101'
  [ ! -e "target/skip-$1" ] || { echo "SKIPPED $1: no device"; sh -c 'exit 77'; }
  echo '2 passed, 0 failed'
}
job() { counted check job; }
skips() {
  echo 'SKIPPED 190 process tests: left out'
  echo 'SKIPPED test a: no root'
  echo 'test result: ok. 3 passed; 0 failed; 0 ignored'
  printf 'Ran 5 tests in 1s\nOK (skipped=2)\n'
  printf 'seed 7: valid\nsync-skipped: caught by seed 3\n'
}
"""


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe runner ")))
        shutil.copytree(ROOT / "scripts", self.root / "scripts")
        (self.root / "scripts/lib/suites.sh").write_text(SUITES)

        self.target = self.root / "target"
        self.target.mkdir()
        for tool in ("cargo", "cc", "rare-tool"):
            (self.target / tool).touch(0o755)

        self.environment = {"PATH": f"{self.target}:{os.environ['PATH']}", "FLOE_TEST_KEEP_ENVIRONMENT": "1"}

    def run_script(self, *arguments: str) -> str:
        """Returns the exit code and the last line without its duration, and records the output, the steps and their seeds."""
        (self.target / "ran").write_text("")
        done = subprocess.run(
            [self.root / "scripts/test", *arguments],
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
            # An interrupted step signals the script's process group, as a terminal does. A background job ignores SIGINT.
            start_new_session=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )

        words = (self.target / "ran").read_text().split()
        self.steps = words[::2]
        self.seeds = set(words[1::2])
        self.output = done.stdout
        self.not_run = re.findall(r"(?m)^NOT RUN (.*)", done.stdout)
        return f"{done.returncode} " + re.sub(r" after \d+ min \d+ s", "", done.stdout.splitlines()[-1])

    def git(self, *arguments: str) -> None:
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        subprocess.run(command, cwd=self.root, env=self.environment, check=True, capture_output=True, timeout=LIMIT_S)

    def test_the_quick_run_has_fixed_seeds_and_counts_what_it_skips(self) -> None:
        self.assertEqual(self.run_script(), "0 PASSED: 9 passed, 0 failed, 193 skipped")
        self.assertEqual(self.seeds, {"1"})

    def test_a_failure_in_a_job_or_a_build_fails_the_run(self) -> None:
        (self.target / "fail-job").touch()
        self.assertEqual(self.run_script(), "101 FAILED: 7 passed, 1 failed, 193 skipped")

        (self.target / "fail-job").rename(self.target / "fail-build")
        self.assertEqual(self.run_script(), "101 STOPPED EARLY: 2 passed, 0 failed, 0 skipped")

    def test_named_suites_run_in_their_order_with_the_given_seed(self) -> None:
        self.assertEqual(self.run_script("rare", "first", "--first-seed", "7"), "0 PASSED: 6 passed, 0 failed, 0 skipped")
        self.assertEqual((self.steps, self.seeds), (["e", "a", "b"], {"7"}))

    def test_a_full_run_has_new_seeds_and_names_the_other_suites(self) -> None:
        self.assertEqual(self.run_script("--full"), "0 PASSED: 8 passed, 0 failed, 0 skipped")

        [seed] = self.seeds - {"1"}
        self.assertIn(f"--first-seed {seed}\nNot part of --full: rare\n", self.output)

    def test_a_full_run_continues_after_a_failure_and_a_missing_tool_and_resumes_both(self) -> None:
        (self.target / "rare-tool").rename(self.target / "fail-a")
        self.assertEqual(self.run_script("--full", "--first-seed", "7"), "101 FAILED: 4 passed, 1 failed, 0 skipped")
        self.assertEqual((self.steps, self.not_run), (["a", "b", "d"], ["second (needs rare-tool)"]))

        (self.target / "fail-a").unlink()
        self.assertEqual(self.run_script("--full", "--resume"), "1 INCOMPLETE: 6 passed, 0 failed, 0 skipped")
        self.assertEqual((self.steps, self.seeds), (["a"], {"7"}))

        (self.target / "rare-tool").touch(0o755)
        self.assertEqual(self.run_script("--full", "--resume"), "0 PASSED: 8 passed, 0 failed, 0 skipped")
        self.assertEqual((self.steps, self.not_run), (["c"], []))

    def test_a_step_that_cannot_run_has_not_passed_and_hides_no_failure(self) -> None:
        (self.target / "skip-a").touch()
        self.assertEqual(self.run_script("--full"), "1 INCOMPLETE: 6 passed, 0 failed, 1 skipped")
        self.assertEqual(self.not_run, ["step: check a"])

        (self.target / "fail-b").touch()
        self.assertEqual(self.run_script("first"), "101 FAILED: 0 passed, 1 failed, 1 skipped")

        (self.target / "skip-a").unlink()
        self.assertEqual(self.run_script("--full", "--resume"), "0 PASSED: 8 passed, 0 failed, 0 skipped")
        self.assertEqual(self.steps, ["a"])

    def test_the_soak_gets_its_options(self) -> None:
        shutil.copy(ROOT / "scripts/lib/suites.sh", self.root / "scripts/lib")
        (self.root / "scripts/test-soak").write_text('#!/bin/sh\necho "options: $*"\n')
        for tool in ("mkfs.ext4", "mkfs.xfs", "python3"):
            (self.target / tool).touch(0o755)
        (self.target / "id").write_text("#!/bin/sh\necho 0\n")
        (self.target / "id").chmod(0o755)

        self.run_script("soak", "--minutes", "60", "--threads", "4", "--first-seed", "7")
        self.assertIn("\noptions: --seed 7 --minutes 60 --threads 4\n", self.output)

    def test_an_interrupted_run_resumes_at_the_interrupted_step(self) -> None:
        for name in ("INT", "TERM"):
            with self.subTest(name):
                (self.target / "interrupt-c").write_text(name)
                self.assertRegex(self.run_script("--full"), r"^-?[1-9]\d* STOPPED EARLY: 4 passed, 0 failed")
                self.assertEqual(self.not_run, ["second: check c (stopped early)", "third: check d (stopped early)"])

                (self.target / "interrupt-c").unlink()
                self.assertEqual(self.run_script("--full", "--resume"), "0 PASSED: 8 passed, 0 failed, 0 skipped")
                self.assertEqual(self.steps, ["c", "d"])

    def test_a_full_run_in_parts_remembers_a_failure(self) -> None:
        (self.target / "fail-d").touch()
        self.run_script("--full", "third")

        self.assertEqual(self.run_script("--full", "--resume", "first"), "101 FAILED: 4 passed, 1 failed, 0 skipped")
        self.assertEqual((self.steps, self.not_run), (["a", "b"], ["second (not selected)"]))

    def test_changed_sources_cannot_resume(self) -> None:
        self.run_script("--full")
        (self.root / "new.rs").touch()

        self.assertRegex(self.run_script("--full", "--resume"), "^2 .*sources have changed")

    @unittest.skipUnless(shutil.which("git"), "it needs git")
    def test_a_checkout_resumes_only_with_the_same_files_and_commit(self) -> None:
        (self.root / ".gitignore").write_text("target\n")
        self.git("init")
        self.git("add", ".")
        self.git("commit", "-m", "First")
        (self.root / "untracked.rs").touch()
        self.run_script("--full")

        for file in (self.root / "scripts/demo", self.root / "untracked.rs"):
            original = file.read_bytes()
            file.write_text("changed")
            self.assertRegex(self.run_script("--full", "--resume"), "^2 .*sources have changed")
            file.write_bytes(original)

        (self.root / "model.proptest-regressions").touch()
        self.assertRegex(self.run_script("--full", "--resume"), "^0 PASSED")

        self.git("commit", "--allow-empty", "-m", "Second")
        self.assertRegex(self.run_script("--full", "--resume"), "^2 .*sources have changed")

    def test_invalid_usage_runs_nothing(self) -> None:
        for line in ("first unknown", "--first-seed", "--first-seed 0", "--repeat 2", "first --minutes 5", "--full rare", "--full --resume"):
            self.assertRegex(self.run_script(*line.split()), "^2 ", line)
            self.assertEqual(self.steps, [], line)

    def test_the_real_table_lists_the_released_names(self) -> None:
        shutil.copy(ROOT / "scripts/lib/suites.sh", self.root / "scripts/lib")
        self.assertRegex(self.run_script("--list"), "^0 ")

        scripts = [file.name.removeprefix("test-") for file in ROOT.glob("scripts/test-*")]
        for name in ("unit", "cluster", "all", *scripts):
            self.assertIn(f"\n  {name} ", self.output)
