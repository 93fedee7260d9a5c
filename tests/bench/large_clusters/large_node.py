"""Measures how the cost of failures, restarts and monitoring grows with the idle partitions of three nodes."""

import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from launcher import NODES
from launcher.cluster import LIMIT_S, LIVE_TOPIC, CheckFailure, Cluster, until

from ..drills.figures import MB, Goals, Steal, resident_bytes, say
from ..drills.kafka_records import batch
from .partitions import Partition, create_topics, placements, settle, used_cores, write

SMALL, MEDIUM, LARGE = 1_000, 10_000, 30_000
PARTITIONS_PER_REQUEST = 500
RECORDS_PER_S = 50
# This is the default batch size of most clients.
BATCH_KIB = 16
# In this time, the producer connects and writes to each of its partitions several times.
WARM_UP_S = 2
# A node treats a partition as busy for 10 s after a write.
COOL_DOWN_S = 12
# The rest outlasts the checkpoints that follow the last write.
REST_S, IDLE_S = 60, 20
PROBE_PAUSE_S, FREQUENT_PROBE_PAUSE_S = 1.0, 0.25
PAGES = ("readyz", "metrics", "api/v1/cluster", "api/v1/topics", f"api/v1/topics/{LIVE_TOPIC}", "api/v1/nodes/2")

KILLED, RETURNED = "A node is killed: wait, s", "It starts again: wait, s"
RESTARTED, RESTARTED_PROBED = "All restart: ready after, s", "All restart with frequent probes: ready after, s"
WAIT_GROWTH_MAX, WAIT_TOLERATED_S, RESTART_GROWTH_MAX = 3, 1.5, 3.5


class LargeNode:
    """A growing cluster, the events that happen to it, and their figures."""

    def __init__(self, cluster: Cluster, topic_partitions: int, replica_kib: int | None) -> None:
        self.cluster = cluster
        self.batches = _batches(replica_kib)
        self.topic_partitions = topic_partitions
        self.partitions = 0
        self.run = 0
        self.goals = Goals()
        # The figure of each run, by the table's row and by the number of partitions.
        self.figures: dict[str, dict[int, list[float]]] = defaultdict(dict)

    def record(self, row: str, figure: float) -> None:
        say(f"{self.partitions:,} partitions: {row}: {figure:,.2f}")
        self.figures[row].setdefault(self.partitions, []).append(figure)

    def miss(self, what: str) -> None:
        say(f"MISSED: {what}")
        self.goals.missed.append(f"{what} with {self.partitions:,} partitions")

    @contextmanager
    def timing(self, row: str) -> Iterator[None]:
        begun = time.monotonic()
        yield
        self.record(row, time.monotonic() - begun)

    @contextmanager
    def producing(self, row: str) -> Iterator[None]:
        """Records the producer's longest wait during the `with` block."""
        with self.cluster.writing("the producer", RECORDS_PER_S) as report:
            time.sleep(WARM_UP_S)
            yield
        self.record(row, report.get("max_ms", report["p999_ms"]) / 1000)

    def grow(self, partitions: int) -> None:
        numbers = range(self.partitions // self.topic_partitions, partitions // self.topic_partitions)
        topics_per_request = max(PARTITIONS_PER_REQUEST // self.topic_partitions, 1)
        self.partitions = partitions

        with self.timing("Creating and writing the additional partitions, s"):
            for first in range(0, len(numbers), topics_per_request):
                names = [f"idle-{number}" for number in numbers[first : first + topics_per_request]]
                create_topics(self.cluster, names, self.topic_partitions)
                created = [Partition(name, index) for name in names for index in range(self.topic_partitions)]
                for records in self.batches:
                    write(self.cluster, dict.fromkeys(created, records))

        time.sleep(COOL_DOWN_S)
        settle(self.cluster)

    def idle(self) -> None:
        if self.run == 0:
            time.sleep(REST_S)
        self.record("Idle: CPU time, % of a core", 100 * used_cores(self.cluster, IDLE_S))
        self.record("Idle: memory, MB", sum(resident_bytes(node.pid) for node in self.cluster.nodes.values()) / MB)

    def views(self) -> None:
        # Each node's console has its own cache, which an earlier run would have filled.
        node = NODES[self.run % len(NODES)]
        with self.producing("Monitoring: wait, s"):
            for page in PAGES:
                self.view(f"/{page}", partial(self.cluster.http, node, page))
            self.view("floe doctor", partial(self.cluster.run, "doctor"))

    def view(self, name: str, request: Callable[[], object]) -> None:
        try:
            with self.timing(f"`{name}`, s"):
                request()
        except (OSError, CheckFailure) as error:
            self.miss(f"{name} failed ({error})")

    def kill(self) -> None:
        victim = self.choose_victim()
        with self.producing(KILLED):
            self.cluster.kill(victim)
            settle(self.cluster)

        with self.producing(RETURNED):
            self.record("It starts again: ready after, s", self.start([victim], PROBE_PAUSE_S))
            settle(self.cluster)

    def stop(self) -> None:
        victim = self.choose_victim()
        process = self.cluster.nodes[victim]
        with self.producing("SIGTERM: wait, s"):
            with self.timing("SIGTERM: exit after, s"):
                self.cluster.stop(victim)
            busy = placements(self.cluster, [LIVE_TOPIC]).values()
            settle(self.cluster)

        if process.returncode != 0:
            self.miss(f"SIGTERM led to exit code {process.returncode}")
        if abandoned := sum(placement.leader not in self.cluster.nodes for placement in busy):
            self.miss(f"SIGTERM left {abandoned} busy partitions without a leader")

        self.start([victim], PROBE_PAUSE_S)
        settle(self.cluster)

    def restart(self, row: str, probe_pause_s: float) -> None:
        # Killing one node after the other would let the last two begin elections.
        for process in self.cluster.nodes.values():
            process.kill()
        self.cluster.end()

        self.record(row, self.start(NODES, probe_pause_s))
        settle(self.cluster)

    def choose_victim(self) -> int:
        controller = self.cluster.status()["controller"]
        if self.run % 2 == 0 and controller is not None:
            say(f"node {controller} is the controller, and fails")
            return int(controller)
        return max(node for node in NODES if node != controller)

    def start(self, nodes: Sequence[int], probe_pause_s: float) -> float:
        """Starts the nodes, probes each of them independently, and returns the seconds until all are ready."""
        self.cluster.launch(*nodes)
        is_ready = dict.fromkeys(nodes, False)
        ended = threading.Event()

        def probe(node: int) -> bool:
            is_ready[node] = self.cluster.is_ready(node)
            return all(is_ready.values()) or ended.is_set()

        def keep_probing(node: int) -> float:
            try:
                return until(partial(probe, node), "the nodes are ready", LIMIT_S, probe_pause_s)
            finally:
                ended.set()

        with ThreadPoolExecutor(len(nodes)) as pool:
            return min(pool.map(keep_probing, nodes))

    def print_table(self, sizes: Sequence[int]) -> None:
        say("\n| Partitions | " + " | ".join(f"{size:,}" for size in sizes) + " |")
        say("|---" * (len(sizes) + 1) + "|")
        for row, by_size in self.figures.items():
            say(f"| {row} | " + " | ".join(_span(by_size.get(size, [])) for size in sizes) + " |")

    def check_goals(self) -> None:
        for row in (KILLED, RETURNED):
            by_size = self.figures[row]
            if LARGE in by_size:
                goal_s = max(WAIT_GROWTH_MAX * statistics.median(by_size.get(SMALL, [0.0])), WAIT_TOLERATED_S)
                self.goals.at_most(row.removesuffix(", s"), max(by_size[LARGE]), goal_s, "s")

        for row in (RESTARTED, RESTARTED_PROBED):
            by_size = self.figures[row]
            if LARGE in by_size and MEDIUM in by_size:
                goal_s = RESTART_GROWTH_MAX * statistics.median(by_size[MEDIUM])
                self.goals.at_most(row.removesuffix(", s"), max(by_size[LARGE]), goal_s, "s")

        self.goals.check()


EVENTS: dict[str, Callable[[LargeNode], None]] = {
    "idle": LargeNode.idle,
    "views": LargeNode.views,
    "kill": LargeNode.kill,
    "stop": LargeNode.stop,
    "restart": lambda drill: drill.restart(RESTARTED, PROBE_PAUSE_S),
    "probed-restart": lambda drill: drill.restart(RESTARTED_PROBED, FREQUENT_PROBE_PAUSE_S),
}


def _batches(replica_kib: int | None) -> list[bytes]:
    """What each idle partition receives."""
    if replica_kib is None:
        return [batch(b"value")]

    size_kib = min(replica_kib, BATCH_KIB)
    return [batch(b"v" * (size_kib << 10))] * (replica_kib // size_kib)


def _span(figures: Sequence[float]) -> str:
    if not figures:
        return ""
    low, high = f"{min(figures):,.2f}", f"{max(figures):,.2f}"
    return low if low == high else f"{low} to {high}"


def measure(
    cluster: Cluster, sizes: Sequence[int], topic_partitions: int, replica_kib: int | None, events: Sequence[str], runs: int
) -> None:
    """failures, restarts and monitoring on three nodes with up to 30,000 partitions"""
    cluster.start(*NODES)
    create_topics(cluster, [LIVE_TOPIC], 12)
    drill = LargeNode(cluster, topic_partitions, replica_kib)

    try:
        for size in sizes:
            drill.grow(size)
            for event in events:
                for run in range(runs):
                    steal = Steal()
                    drill.run = run
                    EVENTS[event](drill)
                    say(f"{event}, run {run + 1}: {steal}")
    finally:
        drill.print_table(sizes)

    if cluster.acknowledged:
        cluster.check_records()
    drill.check_goals()
