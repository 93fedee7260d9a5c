"""Starts and stops individual nodes on loopback, and runs `floe` commands against them."""

import json
import os
import socket
import struct
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from . import LISTENERS, PORTS_PER_NODE, address, default_settings, serve

LIMIT_S = 1800
LIVE_TOPIC = "live"
ENTRY_FIELDS = ("group", "index", "term", "kind", "base_offset", "records", "size_bytes", "appended_at_ms")


class CheckFailure(Exception):
    """A check of a test or a drill failed."""


def check(holds: bool, otherwise: str) -> None:
    if not holds:
        raise CheckFailure(otherwise)


def attempts(limit_s: float, pause_s: float) -> Iterator[None]:
    """Paces a polling loop, which runs at least once, and ends it with the first attempt that finishes after the limit."""
    deadline = time.monotonic() + limit_s
    yield
    while time.monotonic() < deadline:
        time.sleep(pause_s)
        yield


def until(condition: Callable[[], object], what: str, limit_s: float = 120, pause_s: float = 0.1, ignoring: Sequence[type[Exception]] = ()) -> float:
    """Waits until the condition holds, and returns the elapsed seconds. The errors in `ignoring` mean that it does not hold yet."""
    begun = time.monotonic()
    for _ in attempts(limit_s, pause_s):
        with suppress(*ignoring):
            if condition():
                return time.monotonic() - begun
    raise CheckFailure(f"timed out after {limit_s} s waiting until {what}")


class Cluster:
    def __init__(self, binary: str, directory: Path, base_port: int) -> None:
        self.binary, self.directory, self.base_port = binary, directory, base_port
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.settings = ["cluster.name=drill"]
        self.racks: dict[int, str] = {}
        self.tests_failover = False
        self.client_options: list[str] = []
        self.mounts: list[Path] = []
        self.acknowledged = 0

    def address(self, node: int, listener: str = "client") -> str:
        return address(self.base_port + PORTS_PER_NODE, node, listener)

    def data_directory(self, node: int) -> Path:
        return self.directory / str(node) / "data"

    def start(self, *nodes: int, seeds: Sequence[int] = (1, 2, 3), binary: str | None = None) -> None:
        self.launch(*nodes, seeds=seeds, binary=binary)
        until(lambda: all(map(self.is_ready, nodes)), f"nodes {nodes} are ready")

    def launch(self, *nodes: int, seeds: Sequence[int] = (1, 2, 3), binary: str | None = None) -> None:
        """Starts the nodes without waiting until they are ready."""
        binary = binary or self.binary
        for node in nodes:
            settings = default_settings(binary, self.tests_failover) + self.settings_of(node, seeds)
            self.nodes[node] = serve(binary, settings, self.directory / f"{node}.log")

    def settings_of(self, node: int, seeds: Sequence[int] = (1, 2, 3)) -> list[str]:
        return [
            f"node.id={node}",
            "cluster.seeds=" + ",".join(f"{seed}@{self.address(seed, 'peer')}" for seed in seeds),
            f"storage.data_dir={self.data_directory(node)}",
            *(f"listeners.{listener}={self.address(node, listener)}" for listener in LISTENERS),
            *([f"node.rack={self.racks[node]}"] if node in self.racks else []),
            *self.settings,
        ]

    def is_ready(self, node: int) -> bool:
        check(self.nodes[node].poll() is None, f"node {node} has exited")
        try:
            self.http(node, "readyz")
        except urllib.error.HTTPError as refusal:
            refusal.close()
            return False
        except OSError:
            return False
        return True

    def stop(self, node: int) -> None:
        self.nodes[node].terminate()
        self.nodes.pop(node).wait(LIMIT_S)

    def kill(self, node: int) -> None:
        self.nodes[node].kill()
        self.nodes.pop(node).wait(LIMIT_S)

    def end(self) -> None:
        for node in list(self.nodes):
            self.kill(node)
        while self.mounts:
            subprocess.run(["umount", self.mounts.pop()], check=True, timeout=60)

    def give_own_disk(self, node: int, size: str = "3g") -> None:
        disk = self.directory / str(node)
        disk.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "drill", str(disk)]
        mounted = subprocess.run(command, check=False, timeout=60)
        check(mounted.returncode == 0, "mounting a tmpfs requires root; run the command with sudo")
        self.mounts.append(disk)

    @contextmanager
    def full_disk(self, node: int) -> Iterator[None]:
        """Shrinks the node's tmpfs so that its free space is below `storage.disk_reserve`."""
        disk = self.directory / str(node)
        usage = os.statvfs(disk)
        size = (usage.f_blocks - usage.f_bfree) * usage.f_frsize + (64 << 20)
        subprocess.run(["mount", "-o", f"remount,size={size}", disk], check=True, timeout=60)
        yield
        subprocess.run(["mount", "-o", "remount,size=3g", disk], check=True, timeout=60)

    def http(self, node: int, path: str, body: object = None) -> bytes:
        data = None if body is None else json.dumps(body).encode()
        url = f"http://{self.address(node, 'http')}/{path}"
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=60) as answer:
            return bytes(answer.read())

    def metrics(self, node: int) -> dict[str, float]:
        """Returns the node's metrics that have no labels."""
        samples = (line.split() for line in self.http(node, "metrics").decode().splitlines() if "{" not in line)
        return {fields[0]: float(fields[1]) for fields in samples if fields[0] != "#"}

    def layout(self, node: int) -> bytes:
        """Returns the node's Kafka Metadata v1 response: its local view of nodes, topics, replicas and leaders."""
        host, port = self.address(node, "kafka").split(":")
        request = struct.pack(">hhihi", 3, 1, 0, -1, -1)
        with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as answer:
            connection.sendall(struct.pack(">i", len(request)) + request)
            return answer.read(struct.unpack(">i", answer.read(4))[0])

    def command(self, *arguments: object) -> list[str]:
        servers = ",".join(map(self.address, self.nodes))
        return [self.binary, *map(str, arguments), "--server", servers, *self.client_options]

    def run(self, *arguments: object) -> str:
        done = subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False, timeout=LIMIT_S)
        check(done.returncode == 0, f"floe {' '.join(map(str, arguments))}: {done.stderr.strip()}")
        return done.stdout

    def ask(self, *arguments: object) -> Any:
        return json.loads(self.run(*arguments, "-o", "json"))

    def try_ask(self, *arguments: object) -> Any:
        """Like `ask`, but returns None if the command fails."""
        try:
            return self.ask(*arguments)
        except CheckFailure:
            return None

    def status(self) -> Any:
        """Returns the JSON output of `floe cluster status`, even if the cluster is unhealthy."""
        done = subprocess.run(
            self.command("cluster", "status", "-o", "json"), capture_output=True, check=False, timeout=60
        )
        check(bool(done.stdout), f"floe cluster status: {done.stderr.decode()}")
        return json.loads(done.stdout)

    def count(self, node: int, what: str) -> int:
        """Returns a node's number of leaders or replicas. `what` is the JSON field, "leaders" or "copies"."""
        return int(next(row[what] for row in self.ask("node", "list") if row["id"] == node))

    def fill(self, topic: str, partitions: int, records: int) -> None:
        """Writes records of 1 KiB."""
        size = ["--partitions", partitions, "--records", records]
        self.ask("bench", "produce", "--topic", topic, *size, "--in-flight", "32 MiB")

    @contextmanager
    def writing(self, title: str, records_per_s: int = 1000) -> Iterator[dict[str, float]]:
        """Runs `floe bench latency` during the `with` block, and then stores its report in the yielded dictionary."""
        began, ended = self.directory / "began", self.directory / "ended"
        began.unlink(missing_ok=True)
        ended.unlink(missing_ok=True)
        os.mkfifo(ended)
        wait = "{ touch began; cat; } <ended"
        load = ["--topic", LIVE_TOPIC, "--partitions", 12, "--rate", records_per_s]
        command = self.command("bench", "latency", *load, "--exec", wait, "-o", "json")
        report: dict[str, float] = {}
        with subprocess.Popen(command, cwd=self.directory, stdout=subprocess.PIPE) as bench:
            with open(ended, "r+b", buffering=0):
                until(began.exists, "floe bench latency has started")
                yield report
            output, _ = bench.communicate(timeout=LIMIT_S)
        check(bench.returncode == 0, f"{title}: some records were not acknowledged")
        report.update(json.loads(output))
        self.acknowledged += int(report["records"])
        figures = "{seconds:.0f} s, {records:,} records, {errors} failed, p50 {p50_ms:.1f} ms, p99 {p99_ms:.2f} ms"
        print(f"{title}: {figures.format(**report)}", flush=True)

    def check_records(self, topic: str = LIVE_TOPIC, expected: int | None = None) -> None:
        expected = self.acknowledged if expected is None else expected
        found = self.ask("bench", "consume", "--topic", topic)["records"]
        check(found == expected, f"{topic} has {found:,} records, but {expected:,} were acknowledged")
        print(f"all {found:,} records of {topic} are present", flush=True)

    def check_logs_are_equal(self) -> None:
        """Kills all nodes, and compares the entries on their disks. Ignores blank entries, which may be in flight."""
        nodes = list(self.nodes)
        for node in nodes:
            self.kill(node)
        logs = []
        for node in nodes:
            command = [self.binary, "log", "dump", f"{self.directory}/{node}/data", "-o", "json"]
            entries = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=LIMIT_S).stdout)
            logs.append({tuple(one[field] for field in ENTRY_FIELDS) for one in entries if one["kind"] != "blank"})
        odd = set.union(*logs) - set.intersection(*logs)
        check(bool(logs[0]) and not odd, f"{len(odd)} entries are not on every disk: {sorted(odd)[:3]}")
        print(f"all disks have the same {len(logs[0]):,} entries", flush=True)
