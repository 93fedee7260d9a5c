"""`floe dev` with some topics, groups and records in it."""

import json
import subprocess
import time
import urllib.request
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import IO, Any
from urllib.parse import quote

from launcher import DevCluster

LIMIT_S = 60
# Nobody may take any of these for more than text.
HOSTILE = "<img src=x onerror=alert(1)>"
LONG_NUMBER = 73314510714175488
COURIERS = 60


class Dev(DevCluster):
    """Three nodes in one process, whose console is at `url`."""

    def __init__(self, binary: str, *options: str) -> None:
        super().__init__(binary, *options)
        self.binary = binary
        self.kafka_ports = [int(address.rpartition(":")[2]) for address in self.kafka]
        self.helpers: list[subprocess.Popen[bytes]] = []

    def ask(self, method: str, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}/api/v1/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=LIMIT_S) as answer:
            return json.load(answer)

    def fill(self) -> None:
        """Couriers and orders, a group that stands at the beginning, and names that would be HTML."""
        for topic, partitions in (("courier.location", 6), ("orders", 3)):
            self.ask("POST", "topics", {"name": topic, "partitions": partitions})
        for seconds in range(2):
            for courier in range(COURIERS):
                value = json.dumps({"courier": courier, "at": LONG_NUMBER + seconds, "kmh": 17.2})
                self.ask("POST", "topics/courier.location/records", {"key": f"courier-{courier}", "value": value})
        header = {"key": HOSTILE, "value": HOSTILE}
        self.ask("POST", "topics/orders/records", {"key": HOSTILE, "value": HOSTILE, "headers": [header]})
        for group in ("analytics", HOSTILE, "..", "a/b"):
            self.ask("POST", "group/seek", {"group": group, "topic": "orders", "to": "start"})

    def command(self, *command: str, stdin: str = "") -> str:
        """Runs a command of `floe` to its end, and returns its output."""
        arguments = [self.binary, *command, "--server", self.server]
        done = subprocess.run(arguments, input=stdin, capture_output=True, text=True, timeout=LIMIT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def produce(self, topic: str, records: Iterable[Mapping[str, str | None]]) -> None:
        self.command("produce", topic, "--input", "json", stdin="".join(json.dumps(record) + "\n" for record in records))

    def run(self, *command: str, stdin: IO[bytes] | None = None) -> None:
        """Another command of `floe`, until this one ends."""
        arguments = [self.binary, *command, "--server", self.server]
        self.helpers.append(subprocess.Popen(arguments, stdin=stdin, stdout=subprocess.DEVNULL))

    def couriers(self) -> IO[bytes]:
        """Positions as the demo has them, sixty a second."""
        positions = [self.binary, "demo", "--print", "--seconds", "600", "--couriers", str(COURIERS)]
        slowly = f'while IFS= read -r one; do printf "%s\\n" "$one"; ((++n % {COURIERS})) || sleep 1; done'
        source = subprocess.Popen(positions, stdout=subprocess.PIPE)
        paced = subprocess.Popen(["bash", "-c", slowly], stdin=source.stdout, stdout=subprocess.PIPE)
        self.helpers += [source, paced]
        assert paced.stdout
        return paced.stdout

    def await_groups(self, count: int) -> None:
        deadline = time.monotonic() + LIMIT_S
        while self.ask("GET", f"groups?search={quote('')}")["total"] < count:
            assert time.monotonic() < deadline
            time.sleep(0.1)

    def __enter__(self) -> Dev:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        for helper in self.helpers:
            helper.kill()
            helper.wait(LIMIT_S)
        self.stop()
