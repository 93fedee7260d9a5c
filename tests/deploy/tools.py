"""What all deployment tests share: paths, running programs, and a test case with a temporary directory."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import launcher

ROOT = launcher.ROOT
PACKAGING = ROOT / "packaging"
LIMIT_S = 300


def floe_binary() -> Path:
    return Path(os.environ["FLOE_BIN"]).absolute()


def run(*command: object, text: str = "") -> str:
    """Returns the standard output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=text, capture_output=True, text=True, timeout=LIMIT_S)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(words)} exited with code {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


class DeployTest(unittest.TestCase):
    """A test that starts servers on fixed ports, and therefore runs only in the namespaces of scripts/test-deploy."""

    def setUp(self) -> None:
        if not os.environ.get("FLOE_DEPLOY_ISOLATED"):
            self.fail("run this test with scripts/test-deploy")
        self.directory = Path(tempfile.mkdtemp(prefix="floe-deploy-"))
        self.addCleanup(shutil.rmtree, self.directory)
        # Logs outlive the test.
        self.logs = Path(os.environ["FLOE_DEPLOY_LOGS"]) / self.id().removeprefix("deploy.")
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)
        self.addCleanup(self._keep_logs)

    def _keep_logs(self) -> None:
        for log in self.directory.glob("*.log"):
            shutil.copy(log, self.logs)

    def spawn(self, name: str, *command: object) -> subprocess.Popen[bytes]:
        """Starts a server, which is killed when the test ends."""
        with open(self.logs / f"{name}.log", "ab") as log:
            process = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process
