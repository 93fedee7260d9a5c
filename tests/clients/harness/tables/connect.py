"""A Kafka Connect worker restarts from its compacted config, offset and status topics while nodes are killed.

The worker (`ConnectWorker.java`) runs in distributed mode with Kafka's file source connector.
"""

import json
import socket
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..clients import Client
from ..driver import Driver
from ..scenarios import check, eventually
from .applications import EAGER_COMPACTION, LIMIT_S, await_compacted, leader_killed, program

if TYPE_CHECKING:
    from ..run import Run

CELL = "connect restart from compacted topics, nodes killed"
STORAGES = ("config", "offset", "status")
SETTINGS = {
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    "plugin.discovery": "service_load",
    "offset.storage.partitions": "1",
    "status.storage.partitions": "1",
    "offset.flush.interval.ms": "300",
    "scheduled.rebalance.max.delay.ms": "0",
    # Connect turns idempotence off by default. With it, a duplicate line shows that a source offset was lost.
    "producer.enable.idempotence": "true",
}


class Connect:
    """A Connect cluster of one worker, and the file that its connector `lines` copies to a topic."""

    def __init__(self, run: "Run", java: Client, home: Path, settings: dict[str, str] | None = None, limit_s: int = LIMIT_S) -> None:
        self.run, self.java, self.home, self.limit_s = run, java, home, limit_s
        self.settings = SETTINGS | (settings or {})
        self.group = run.topics.fresh("connect")
        self.topics = {storage: f"{self.group}-{storage}" for storage in STORAGES}
        self.output = run.topics.create("lines", 1, {})
        self.lines: list[bytes] = []
        self.url = ""

    @contextmanager
    def worker(self) -> Iterator[Driver]:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.url = f"http://127.0.0.1:{probe.getsockname()[1]}"
        settings = self.settings | {"group.id": self.group, "listeners": self.url}
        for storage, topic in self.topics.items():
            settings |= {f"{storage}.storage.{name}": value for name, value in {"topic": topic, **EAGER_COMPACTION}.items()}
        with program(self.run, self.java, "ConnectWorker") as driver:
            driver.start("work", settings=settings)
            yield driver

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to the worker's REST API, which refuses requests while it starts or rebalances."""

        def answer() -> Any:
            data = None if body is None else json.dumps(body).encode()
            request = urllib.request.Request(f"{self.url}/connectors{path}", data, {"Content-Type": "application/json"}, method=method)
            try:
                with urllib.request.urlopen(request, timeout=self.limit_s) as response:
                    return json.loads(response.read() or "null")
            except OSError as error:
                raise AssertionError(f"{method} {path}: {error}") from error

        return eventually(answer, self.limit_s)

    def expect(self, path: str, part: Callable[[Any], object], expected: object) -> None:
        def matches() -> None:
            answer = self.ask("GET", path)
            check(part(answer) == expected, f"GET {path} returned {answer}, and not {expected}")

        eventually(matches, self.limit_s)

    def await_state(self, name: str, state: str) -> None:
        self.expect(f"/{name}/status", lambda status: [one["state"] for one in (status["connector"], *status["tasks"])], [state] * 2)

    def configure(self, name: str, batch_size: int) -> None:
        """The batch size must exceed the lines of one append, or the connector holds the rest back until the next."""
        file = self.home / name
        file.touch()
        connector = "org.apache.kafka.connect.file.FileStreamSourceConnector"
        self.ask("PUT", f"/{name}/config", {"connector.class": connector, "file": str(file), "topic": self.output, "batch.size": str(batch_size)})
        self.expect(f"/{name}/tasks", lambda tasks: [task["config"]["batch.size"] for task in tasks], [str(batch_size)])
        self.await_state(name, "RUNNING")

    def extend_file(self, count: int) -> None:
        more = [b"line %d" % (len(self.lines) + number) for number in range(count)]
        with (self.home / "lines").open("ab") as file:
            file.write(b"".join(line + b"\n" for line in more))
        self.lines += more

    def copy_more_lines(self) -> None:
        """Extends the file, waits until its offset is stored, and checks that the topic has every line once."""
        self.extend_file(20)
        self.await_offset()
        copied = [value for _, value in self.run.topics.wire.values(self.output, 0)]
        check(copied == self.lines, f"the topic has {len(copied)} lines, of which {len(set(copied))} are distinct, and the file has {len(self.lines)}")

    def await_offset(self) -> None:
        size = (self.home / "lines").stat().st_size
        self.expect("/lines/offsets", lambda answer: [one["offset"]["position"] for one in answer["offsets"]], [size])


def restart(run: "Run", java: Client) -> None:
    with tempfile.TemporaryDirectory(prefix="floe-connect-") as home:
        connect = Connect(run, java, Path(home))
        _fill(connect)
        keys = {storage: await_compacted(run, topic) for storage, topic in connect.topics.items()}
        check(b"connector-lines" in keys["config"] and b"connector-deleted" not in keys["config"], f"the config topic has the keys {keys['config']}")
        _recover(connect)


def _fill(connect: Connect) -> None:
    """Makes the worker supersede records in each of its topics, and write tombstones."""
    with connect.worker() as driver:
        for name in ("lines", "paused", "deleted"):
            connect.configure(name, batch_size=100)
        connect.copy_more_lines()
        connect.configure("lines", batch_size=77)
        connect.ask("PUT", "/paused/pause")
        connect.await_state("paused", "PAUSED")
        connect.ask("DELETE", "/deleted")
        connect.copy_more_lines()
        driver.leave()


def _recover(connect: Connect) -> None:
    run = connect.run
    with connect.worker() as driver:
        # The node is killed while the worker starts, and stays down while the worker reads its topics.
        driver.await_events(lambda events: {"starting": True} in events, LIMIT_S, "the worker starts")
        with leader_killed(run, connect.topics["config"]):
            connect.expect("", sorted, ["lines", "paused"])
            connect.expect("/lines/config", lambda config: config["batch.size"], "77")
            connect.await_state("lines", "RUNNING")
            connect.await_state("paused", "PAUSED")
            connect.await_offset()
            # No line was copied since the restart, so only the status topic can have this information.
            connect.expect("/lines/topics", lambda answer: answer["lines"]["topics"], [connect.output])
        with leader_killed(run, connect.topics["offset"]):
            connect.copy_more_lines()
        with leader_killed(run, connect.topics["status"]):
            connect.ask("PUT", "/paused/resume")
            connect.await_state("paused", "RUNNING")
            driver.leave()
