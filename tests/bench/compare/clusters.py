"""Three nodes of each system on loopback.

All systems have the same methods. `delete` stops what `start` has started, even after an interruption.
"""

import contextlib
import http.client
import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Protocol

from launcher import LISTENERS, TIED, ScriptCluster, address, serve_command
from launcher.cluster import until
from launcher.interruption import held_back
from launcher.kafka import CLUSTER_ID

from .tools import SHORT_LIVED, run

NODES = (1, 2, 3)
SCRIPT_LIMIT_S = 120


class Cluster(Protocol):
    name: str
    bootstrap: str
    directory: Path

    def prepare(self) -> None:
        """Does what a new cluster needs before its first start."""

    def start(self) -> None:
        """Starts each node that does not run."""

    def processes(self) -> dict[int, int]:
        """The process id of each running node."""

    def delete(self) -> None:
        """Ends the nodes and removes their data."""


def running_nodes(cluster: Cluster, stopped: int = 0) -> list[int]:
    """The process ids of all nodes in their order, of which only `stopped` may be missing."""
    running = cluster.processes()
    if len(running) < len(NODES) - stopped:
        raise RuntimeError(f"only nodes {sorted(running)} are running; see their logs")
    return [running[node] for node in sorted(running)]


class Floe:
    """As scripts/cluster runs it; every acknowledgement is synced."""

    def __init__(self, name: str, binary: Path, directory: Path, base_port: int) -> None:
        self.name, self.directory = name, directory
        self.nodes = ScriptCluster(binary, directory, base_port)
        self.bootstrap = self.nodes.addresses("kafka")

    def prepare(self) -> None:
        self.directory.mkdir(parents=True)

    def start(self) -> None:
        with held_back():
            self.nodes.up()

    def processes(self) -> dict[int, int]:
        return self.nodes.processes()

    def delete(self) -> None:
        with held_back():
            self.nodes.clean()
        shutil.rmtree(self.directory, ignore_errors=True)


class Children:
    """A cluster whose nodes are child processes of this program."""

    def __init__(self, directory: Path, base_port: int) -> None:
        self.directory = directory
        self.ports = {node: base_port + 10 * (node - 1) for node in NODES}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}

    def _home(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def data(self, node: int) -> Path:
        return self._home(node) / "data"

    def _stored_bytes(self, node: int, pattern: str) -> int:
        total = 0
        for file in self.data(node).glob(pattern):
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size
        return total

    def place_data(self, node: int, directory: Path) -> None:
        """Makes the node keep its data in another directory. It must precede `prepare`."""
        self._home(node).mkdir(parents=True)
        self.data(node).symlink_to(directory)

    def stop(self, node: int) -> None:
        self.nodes[node].terminate()
        self.nodes[node].wait(SCRIPT_LIMIT_S)

    def _launch(self, node: int, command: Sequence[str]) -> None:
        with open(self._home(node) / "log", "ab") as log:
            self.nodes[node] = subprocess.Popen(
                [*TIED, *command], stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True
            )

    def _await_line(self, node: int, marker: str) -> str:
        """Waits for the line of the node's log that contains the marker."""
        deadline = time.monotonic() + SCRIPT_LIMIT_S
        while True:
            log = (self._home(node) / "log").read_text()
            for line in log.splitlines(keepends=True):
                if marker in line and line.endswith("\n"):
                    return line
            if self.nodes[node].poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"node {node} did not start: {log.strip()[-300:]}")
            time.sleep(0.05)

    def processes(self) -> dict[int, int]:
        return {node: process.pid for node, process in self.nodes.items() if process.poll() is None}

    def kill(self) -> None:
        """Kills all nodes at once."""
        for process in self.nodes.values():
            process.kill()
        for process in self.nodes.values():
            process.wait()

    def delete(self) -> None:
        self.kill()
        self.nodes = {}
        shutil.rmtree(self.directory, ignore_errors=True)


class DefaultFloe(Children):
    """Floe with its default settings, whereas scripts/cluster shrinks the journals of nodes that share a disk."""

    def __init__(self, name: str, binary: Path, directory: Path, base_port: int) -> None:
        super().__init__(directory, base_port)
        self.name, self.binary, self.base_port = name, binary, base_port
        self.bootstrap = ",".join(address(base_port, node, "kafka") for node in NODES)

    def prepare(self) -> None:
        for node in NODES:
            self._home(node).mkdir(parents=True, exist_ok=True)

    def start(self) -> None:
        """Waits only for a new cluster, so that the caller can observe the recovery of a restarted node."""
        is_new = not self.nodes
        for node in set(NODES) - set(self.processes()):
            self._launch(node, serve_command(self.binary, self._settings(node)))
        if is_new:
            self.await_ready()

    def await_ready(self, limit_s: float = SCRIPT_LIMIT_S) -> None:
        until(lambda: bool(running_nodes(self)) and all(map(self._is_ready, NODES)), "the nodes are ready", limit_s)

    def _peer_address(self, node: int) -> str:
        return address(self.base_port, node, "peer")

    def _settings(self, node: int) -> list[str]:
        seeds = ",".join(f"{seed}@{self._peer_address(seed)}" for seed in NODES)
        return [
            f"node.id={node}",
            f"cluster.seeds={seeds}",
            f"storage.data_dir={self._home(node)}/data",
            f"listeners.peer_advertised={self._peer_address(node)}",
            *(f"listeners.{name}={address(self.base_port, node, name)}" for name in LISTENERS),
        ]

    def _get(self, node: int, path: str) -> str:
        with contextlib.closing(http.client.HTTPConnection(address(self.base_port, node, "http"), timeout=5)) as link:
            try:
                link.request("GET", path)
                response = link.getresponse()
                if response.status != http.HTTPStatus.OK:
                    raise OSError(f"node {node} answered {path} with status {response.status}")
                return response.read().decode()
            except http.client.HTTPException as error:
                raise OSError(f"node {node} did not answer {path}: {error}") from error

    def _is_ready(self, node: int) -> bool:
        try:
            self._get(node, "/readyz")
        except OSError:
            return False
        return True

    def written_mb(self) -> float:
        """What all nodes have written to their journals and segments, according to their metrics."""
        pages = "".join(self._get(node, "/metrics") for node in NODES)
        counters = re.findall(r"^floe_storage_(?:journal|segment)_bytes_total (\S+)$", pages, re.MULTILINE)
        if len(counters) != 2 * len(NODES):
            raise LookupError("a node does not report its written bytes")
        return sum(map(float, counters)) / 1e6

    def has_caught_up(self, node: int, mb: float) -> bool:
        """Whether the node stores all `mb` of records. A ready node may have yet to copy them from its journal."""
        return self._stored_bytes(node, "p/*/*.log") >= mb * 1e6 and self._is_ready(node)


class Kafka(Children):
    """Defaults, but for what replication 3 and a node that is broker and controller need."""

    name = "kafka"
    # As kafka-server-start.sh has it.
    JVM: Sequence[str] = (
        "-Xms1g",
        "-Xmx1g",
        "-server",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
        "-XX:+ExplicitGCInvokesConcurrent",
        "-Djava.awt.headless=true",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-Dorg.slf4j.simpleLogger.showDateTime=true",
        "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    )
    SETTINGS = """\
process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
controller.listener.names=CONTROLLER
log.dirs={home}/data
default.replication.factor=3
min.insync.replicas=2
# It lets the workloads of share groups shorten their wait for the first assignment.
group.share.min.heartbeat.interval.ms=1000
"""

    def __init__(self, classpath: str, directory: Path, base_port: int) -> None:
        super().__init__(directory, base_port)
        self.classpath = classpath

    def prepare(self) -> None:
        self._format()

    def _settings(self, node: int) -> str:
        voters = ",".join(f"{voter}@127.0.0.1:{port + 1}" for voter, port in self.ports.items())
        port = self.ports[node]
        return self.SETTINGS.format(node=node, voters=voters, port=port, controller_port=port + 1, home=self._home(node))

    def _format(self, *options: str) -> None:
        storage_tool = ["java", *SHORT_LIVED, "-cp", self.classpath, "kafka.tools.StorageTool"]
        commands = []
        for node in NODES:
            self._home(node).mkdir(parents=True, exist_ok=True)
            settings = self._home(node) / "server.properties"
            settings.write_text(self._settings(node))
            commands.append([*storage_tool, "format", "-t", CLUSTER_ID, "-c", str(settings), *options])

        with ThreadPoolExecutor() as pool:
            list(pool.map(run, commands))

    def start(self) -> None:
        for node in set(NODES) - set(self.processes()):
            settings = self._home(node) / "server.properties"
            self._launch(node, ["java", *self.JVM, "-cp", self.classpath, "kafka.Kafka", str(settings)])

    def has_caught_up(self, node: int, mb: float) -> bool:
        """Whether the node stores all `mb` of the load generator's records. Complete replicas have equal sizes."""
        sizes = {each: self._stored_bytes(each, "load-*/*.log") for each in NODES}
        return sizes[node] >= max(mb * 1e6, *sizes.values())


class Nats(Children):
    """NATS JetStream with its defaults. By default it syncs every two minutes; "nats_synced" syncs every write."""

    SETTINGS = """\
server_name: n{node}
listen: "127.0.0.1:{port}"
jetstream {{
  store_dir: "{home}/data"
  {sync}
}}
cluster {{
  name: compare
  listen: "127.0.0.1:{route_port}"
  routes: [{routes}]
}}
"""

    def __init__(self, name: str, binary: Path, directory: Path, base_port: int) -> None:
        super().__init__(directory, base_port)
        self.name, self.binary = name, binary

    def prepare(self) -> None:
        routes = ", ".join(f'"nats://127.0.0.1:{port + 1}"' for port in self.ports.values())
        sync = "sync_interval: always" if self.name == "nats_synced" else ""
        for node, port in self.ports.items():
            home = self._home(node)
            home.mkdir(parents=True)
            (home / "nats.conf").write_text(
                self.SETTINGS.format(node=node, port=port, route_port=port + 1, routes=routes, home=home, sync=sync)
            )

    def start(self) -> None:
        for node in set(NODES) - set(self.processes()):
            self._launch(node, [str(self.binary), "--config", str(self._home(node) / "nats.conf")])
        for node in NODES:
            self._await_line(node, "Server is ready")


class Floor(Children):
    """floor/floor.c: one leader, which starts its two followers. They exit with the leader."""

    name = "floor"

    def __init__(self, binary: Path, directory: Path, base_port: int) -> None:
        super().__init__(directory, base_port)
        self.binary, self.bootstrap = binary, f"127.0.0.1:{base_port}"
        self.ids: dict[int, int] = {}

    def prepare(self) -> None:
        self._home(1).mkdir(parents=True)

    def start(self) -> None:
        self._launch(1, [str(self.binary), str(self.directory), str(self.ports[1])])
        _, *ids = self._await_line(1, "ready:").split()
        self.ids = dict(zip(NODES, map(int, ids), strict=True))

    def processes(self) -> dict[int, int]:
        return self.ids if super().processes() else {}
