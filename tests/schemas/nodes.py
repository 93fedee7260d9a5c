"""Real Floe nodes with the registry's listener, and a client of its REST API."""

import http.client
import json
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

from launcher import LISTENERS, NODES, PORTS_PER_NODE, floe_binary, free_base_port
from launcher.cluster import Cluster, check

LIMIT_S = 90


class Registry:
    def __init__(self, port: int, keeps_alive: bool = False) -> None:
        self.url, self.keeps_alive = f"http://127.0.0.1:{port}", keeps_alive
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=LIMIT_S)

    def send(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Returns the status and the document of the response."""
        try:
            self.connection.request(method, path, None if body is None else json.dumps(body).encode(), {"Content-Type": "application/vnd.schemaregistry.v1+json"})
            response = self.connection.getresponse()
            return response.status, json.loads(response.read())
        finally:
            if not self.keeps_alive:
                self.connection.close()

    def ask(self, path: str, method: str = "GET", body: object = None) -> Any:
        """Sends a request that must succeed."""
        status, document = self.send(method, path, body)
        check(status == 200, f"{method} {path}: {status} {document}")
        return document

    def register(self, subject: str, schema: str, schema_type: str = "AVRO", references: Sequence[object] = ()) -> int:
        body = {"schema": schema, "schemaType": schema_type, "references": references}
        return int(self.ask(f"/subjects/{quote(subject, safe='')}/versions", "POST", body)["id"])

    def listing(self) -> Any:
        """Returns all versions, including the soft-deleted ones."""
        return self.ask("/schemas?deleted=true")


class Floe(Cluster):
    def __init__(self, directory: Path, *settings: str) -> None:
        super().__init__(floe_binary(), directory, free_base_port())
        self.settings = [f"cluster.name={directory.name}", *settings]

    @classmethod
    @contextmanager
    def running(cls, directory: Path, logs: Path, *settings: str, nodes: Sequence[int] = NODES) -> Iterator["Floe"]:
        """Starts a cluster. Afterwards, it keeps the logs and deletes the data."""
        directory.mkdir()
        floe = cls(directory, *settings)
        try:
            floe.start(*nodes, seeds=nodes)
            yield floe
        finally:
            floe.end()
            logs.mkdir(parents=True, exist_ok=True)
            for log in directory.glob("*.log"):
                shutil.copy(log, logs / f"{directory.name}-{log.name}")
            shutil.rmtree(directory)

    def settings_of(self, node: int, seeds: Sequence[int] = NODES) -> list[str]:
        return [*super().settings_of(node, seeds), f"listeners.schemas=127.0.0.1:{self.registry_port(node)}"]

    def registry_port(self, node: int) -> int:
        """Returns the port after the node's other ports."""
        return self.base_port + PORTS_PER_NODE * node + len(LISTENERS)

    def registry(self, node: int = 1) -> Registry:
        return Registry(self.registry_port(node))

    @property
    def bootstrap(self) -> str:
        return ",".join(self.address(node, "kafka") for node in self.nodes)

    def attempt(self, *arguments: object, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Runs a command that may fail."""
        return subprocess.run(self.command(*arguments), input=stdin, capture_output=True, check=False, timeout=LIMIT_S)

    def console_records(self, topic: str) -> Any:
        """Returns the records of a topic as the console decodes them, oldest first."""
        records = json.loads(self.http(1, f"api/v1/topics/{topic}/records?decode=true"))["records"]
        return sorted(records, key=lambda record: record["offset"])

    def parsers(self, node: int = 1) -> list[int]:
        """Returns the process ids of the node's running children."""
        processes = (int(path.name) for path in Path("/proc").glob("[0-9]*"))
        return [process for process in processes if parent_of(process) == self.nodes[node].pid]


def parent_of(process: int) -> int | None:
    """Returns None if the process has ended."""
    try:
        state, parent = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[:2]
    except OSError:
        return None
    return None if state in "ZX" else int(parent)
