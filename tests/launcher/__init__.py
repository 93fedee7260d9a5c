"""Starts real Floe nodes on loopback for the test suites and the benchmarks.

There is one launcher for each way in which users start nodes: `floe serve`, `scripts/cluster` and `floe dev`.
Importing this package isolates the process from the user's environment, so that no suite can forget to do so.
"""

import functools
import json
import os
import select
import socket
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from .environment import IS_BENCHMARK, isolate

isolate()

ROOT = Path(__file__).resolve().parents[2]
NODES = (1, 2, 3)
# The listeners of a node, in the order of their ports.
LISTENERS = ("client", "kafka", "http", "peer")
PORTS_PER_NODE = 10
LIMIT_S = 120
# With these, a busy machine causes no elections.
GENEROUS_TIMEOUTS = ("raft.suspect_after=5s", "raft.fence_after=6s")
# With this prefix, the kernel kills a process when this program exits, even if this program is killed.
TIED = ("setpriv", "--pdeathsig", "KILL")


class Unavailable(Exception):
    """A tool or resource is missing. The message says how to get it."""


class LaunchError(RuntimeError):
    """Nodes could not be started or controlled."""


def floe_binary() -> str:
    """Returns the absolute path of $FLOE_BIN, or of the release build if that is not set."""
    target = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target")
    return os.path.abspath(os.environ.get("FLOE_BIN") or target / "release" / "floe")


def default_settings(binary: str, tests_failover: bool = False) -> list[str]:
    """Returns the settings that every node of a test starts from. Tests of failover keep the product's Raft timeouts."""
    if IS_BENCHMARK:
        return []

    settings = [] if tests_failover else list(GENEROUS_TIMEOUTS)
    # A small machine would otherwise run a single thread, unlike the nodes of users. Earlier releases lack the setting.
    if "node.threads" in _known_settings(binary):
        settings.append("node.threads=4")
    return settings


@functools.cache
def _known_settings(binary: str) -> str:
    return subprocess.check_output([binary, "config", "show"], stdin=subprocess.DEVNULL, text=True, timeout=LIMIT_S)


def address(base_port: int, node: int, listener: str) -> str:
    return f"127.0.0.1:{base_port + PORTS_PER_NODE * (node - 1) + LISTENERS.index(listener)}"


def free_base_port(candidates: Sequence[int] = range(21000, 24000, 100), count: int = 4 * PORTS_PER_NODE) -> int:
    """Returns a candidate from which `count` ports are free. The default suffices for three nodes of any launcher."""
    # Concurrent runs start at different candidates.
    start = os.getpid() % len(candidates)
    for base in (*candidates[start:], *candidates[:start]):
        if all(map(_is_free, range(base, base + count))):
            return base
    raise LaunchError(f"ports from {candidates[0]} are in use")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def serve_command(binary: str | Path, settings: Iterable[str]) -> list[str]:
    return [str(binary), "serve", *(f"--set={setting}" for setting in settings)]


def serve(binary: str, settings: Iterable[str], log: Path) -> subprocess.Popen[bytes]:
    """Starts one node without waiting until it is ready."""
    with log.open("ab") as output:
        return subprocess.Popen(serve_command(binary, settings), stdout=output, stderr=output)


class ScriptCluster:
    """Three processes that `scripts/cluster` manages."""

    def __init__(self, binary: str | Path, directory: str | Path, base_port: int) -> None:
        self.binary, self.directory, self.base_port = binary, Path(directory), base_port

    def addresses(self, listener: str) -> str:
        return ",".join(address(self.base_port, node, listener) for node in NODES)

    def run(self, *arguments: object) -> None:
        command = [str(word) for word in (ROOT / "scripts" / "cluster", *arguments, "--dir", self.directory)]
        # A separate session keeps Ctrl-C from the script, which could otherwise lose track of a node.
        with subprocess.Popen(
            command,
            env={**os.environ, "FLOE_BIN": str(self.binary)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as script:
            try:
                _, errors = script.communicate(timeout=LIMIT_S)
            finally:
                _await_exit(script)
        if script.returncode != 0:
            raise LaunchError(f"{' '.join(command)}: {errors.strip()}")

    def up(self) -> None:
        """Starts each node that is not running, and waits until the cluster is ready."""
        self.run("up", "--nodes", len(NODES), "--base-port", self.base_port)

    def processes(self) -> dict[int, int]:
        """Returns the process id of each running node."""
        known = {node: int((self.directory / f"node-{node}" / "pid").read_text()) for node in NODES}
        return {node: process for node, process in known.items() if Path(f"/proc/{process}").exists()}

    def clean(self) -> None:
        """Stops the nodes and deletes their data."""
        if (self.directory / "cluster.env").exists():
            self.run("clean")


class DevCluster:
    """`floe dev` on free ports. It is ready when the constructor returns."""

    def __init__(self, binary: str, *options: str) -> None:
        settings = [f"--set={setting}" for setting in default_settings(binary)]
        command = [binary, "dev", "--free-ports", "-o", "json", *settings, *options]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        assert self.process.stdout
        try:
            has_output = select.select([self.process.stdout], [], [], LIMIT_S)[0]
            line = self.process.stdout.readline() if has_output else ""
            if not line:
                raise LaunchError(f"{' '.join(command)} did not start")
            addresses = json.loads(line)
        except BaseException:
            self.stop()
            raise
        self.url: str = addresses["console"]
        self.server: str = addresses["server"].split(",")[0]
        self.kafka: list[str] = addresses["kafka"].split(",")

    def stop(self) -> None:
        with self.process:
            self.process.terminate()
            _await_exit(self.process)


def _await_exit(process: subprocess.Popen[str]) -> None:
    """Waits for the process to exit. If it hangs, kills it and raises `TimeoutExpired`."""
    try:
        process.wait(LIMIT_S)
    finally:
        process.kill()
