"""Six machines in three zones, each with a node and a disk, and their supervision.

Invariants:
- A node exits only if its disk has returned an error since it started, and then with an error code. No node panics.
- The kernel kills the nodes when this program exits.
"""

import json
import random
import re
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from launcher import GENEROUS_TIMEOUTS, PORTS_PER_NODE, TIED, free_base_port, serve_command
from launcher.cluster import Cluster, check

from . import resources
from .disk import FILE_SYSTEMS, LIMIT_S, Disk
from .drive import PowerCut
from .resources import Sample, Usage


@dataclass(frozen=True)
class Zone:
    name: str
    write_through_size: str
    open_files: int
    # What a node reserves for segments, peers and other files (ADR 74), and 128 for the clients of the soak.
    descriptors_max: int


# The zones take different paths to the disk. The last has too few descriptors for its segments, and reads them back.
ZONES = (Zone("a", "256 KiB", 16_384, 1280 + 512 + 128), Zone("b", "4 KiB", 16_384, 1280 + 512 + 128), Zone("c", "32 KiB", 4_096, 512 + 256 + 128))
NODES = (1, 2, 3, 4, 5, 6)
CHECKPOINT_INTERVAL_S = 15
SETTINGS = (
    "cluster.name=soak",
    f"limits.memory={resources.MEMORY_MIB_MAX} MiB",
    f"storage.checkpoint_interval={CHECKPOINT_INTERVAL_S}s",
    # With these sizes, journals are recycled and segments roll within minutes.
    "storage.journal_size=64 MiB",
    "storage.journal_segment_size=16 MiB",
    "storage.partition_segment_size=256 KiB",
    "storage.disk_reserve=32 MiB",
    "groups.consumer_heartbeat_interval=1s",
    *GENEROUS_TIMEOUTS,
)
INSPECTION_INTERVAL_S = 2
LOG_BYTES_MAX = 16 << 20


def zone_of(node: int) -> Zone:
    return ZONES[(node - 1) % len(ZONES)]


class Machines(Cluster):
    def __init__(self, binary: str, directory: Path, threads: int | None, rng: random.Random) -> None:
        super().__init__(binary, directory, free_base_port(count=(len(NODES) + 1) * PORTS_PER_NODE))
        self.settings = [*SETTINGS, *([f"node.threads={threads}"] if threads else [])]
        self.racks = {node: zone_of(node).name for node in NODES}
        # Each zone has both file systems.
        self.disks = {node: Disk(directory / f"disk-{node}", FILE_SYSTEMS[node % 2], random.Random(rng.random())) for node in NODES}
        self.may_exit: set[int] = set()

        self.peak = Usage()
        self.has_judged_growth = False
        self._samples: dict[int, list[Sample]] = {}
        self._inspected_at = 0.0
        self._scanned_log_bytes = dict.fromkeys(NODES, 0)

    def data_directory(self, node: int) -> Path:
        return self.disks[node].paths.mount_point / "data"

    def kafka_servers(self) -> str:
        return ",".join(self.address(node, "kafka") for node in NODES)

    def start_node(self, node: int) -> None:
        """Does not wait until the node is ready."""
        assert node not in self.nodes
        zone = zone_of(node)
        settings = [*self.settings_of(node, NODES), f"storage.write_through_size={zone.write_through_size}"]
        command = [*TIED, "prlimit", f"--nofile={zone.open_files}", *serve_command(self.binary, settings)]

        self.may_exit.discard(node)
        self._samples[node] = []
        with self._log(node).open("ab") as log:
            self.nodes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def power_on(self, nodes: Iterable[int]) -> None:
        for node in nodes:
            self.disks[node].power_on()
            self.start_node(node)

    def cut_power(self, nodes: Iterable[int], cut: PowerCut) -> Counter[str]:
        """Returns what became of the unflushed writes."""
        nodes = list(nodes)
        self.supervise()
        for node in nodes:
            self.disks[node].begin_power_cut(cut)

        effects: Counter[str] = Counter()
        for node in nodes:
            effects += self.disks[node].effects()
            self._switch_off(node)
        return effects

    def remove(self) -> None:
        """Ends all processes and mounts. One that cannot be ended does not prevent the others."""
        failures = []
        for node in NODES:
            try:
                self._switch_off(node)
            except (OSError, subprocess.TimeoutExpired) as failure:
                failures.append(f"node {node}: {failure}")
        check(not failures, f"the cleanup has failed: {'; '.join(failures)}")

    def _switch_off(self, node: int) -> None:
        # A process that waits for its disk exits only when the request fails.
        process = self.nodes.pop(node, None)
        if process:
            process.kill()
        self.disks[node].power_off()
        if process:
            process.wait(LIMIT_S)

    def is_healthy(self) -> bool:
        """Returns whether all nodes are ready, and all partitions have a leader and all their replicas."""
        if not all(map(self.is_ready, NODES)):
            return False

        status = self.try_status()
        return bool(status) and status["nodes_alive"] == len(NODES) and not (status["without_leader"] or status["under_replicated"] or status["unknown"])

    def try_status(self) -> Any:
        """Like `status`, but returns None if the cluster does not answer."""
        return json.loads(self.attempt("cluster", "status", "-o", "json").stdout or "null")

    def is_fully_replicated(self) -> bool:
        """Returns whether every replica has synced every entry of its leader."""
        pages = [self.http(node, "metrics").decode() for node in NODES]
        lags = [float(lag) for page in pages for lag in re.findall(r"(?m)^floe_raft_replication_lag_entries\{.*\} (\S+)$", page)]
        return bool(lags) and not any(lags)

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        """Runs a `floe` command that may fail."""
        return subprocess.run(self.command(*arguments), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=5 * LIMIT_S)

    def supervise(self) -> None:
        for node, process in list(self.nodes.items()):
            status = process.poll()
            if status is not None:
                self._scan_log(node)
                check(node in self.may_exit and status > 0, f"node {node} has exited with status {status}")
                del self.nodes[node]

        if time.monotonic() >= self._inspected_at + INSPECTION_INTERVAL_S:
            self.inspect()

    def inspect(self) -> None:
        self._inspected_at = time.monotonic()
        for node in NODES:
            self._scan_log(node)

        for node, process in self.nodes.items():
            usage = resources.usage_of(process.pid)
            self.peak = Usage(peak_memory_mib=max(self.peak.peak_memory_mib, usage.peak_memory_mib), descriptors=max(self.peak.descriptors, usage.descriptors))
            resources.check_limits(node, usage, zone_of(node).descriptors_max)

    def sample_at_rest(self) -> list[Usage]:
        for node in NODES:
            self._samples[node].append(Sample(time.monotonic(), resources.usage_of(self.nodes[node].pid, counts_other_descriptors=True)))
            self.has_judged_growth |= resources.check_growth(node, self._samples[node])
        return [self._samples[node][-1].usage for node in NODES]

    def _log(self, node: int) -> Path:
        return self.directory / f"{node}.log"

    def _scan_log(self, node: int) -> None:
        """Looks for panics, and keeps only the current and the previous part of a long log."""
        path = self._log(node)
        with path.open("r+b") as log:
            log.seek(self._scanned_log_bytes[node])
            text = log.read()
            self._scanned_log_bytes[node] += text.rfind(b"\n") + 1
            check(b"panicked at" not in text, f"node {node} has panicked; see {path}")

            if log.tell() > LOG_BYTES_MAX:
                shutil.copy(path, path.with_suffix(".log.1"))
                log.truncate(0)
                self._scanned_log_bytes[node] = 0
