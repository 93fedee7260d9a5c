"""One system's turn: its cluster has the machine to itself, is warmed up, measured and checked."""

import os
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from statistics import median

from . import machine
from .clusters import Cluster, running_nodes
from .report import Sample
from .steal import Discards
from .tools import Produced, ToolFailed, Tools

WARM_TOPIC = "warm"
WARM_PARTITIONS = 12
# Until Kafka's JIT has seen so many, its servers need up to six times the processor time for each.
WARM_RECORDS = 1_000_000
KIB = 1024
READY_LIMIT_S = 60
REPLICAS_LIMIT_S = 60
# Followers may still write what is acknowledged.
FOLLOWERS_S = 1
# It scales the workloads of share groups.
QUEUE_SECONDS = 10


@dataclass
class Findings:
    """What all turns together have found."""

    samples: list[Sample] = field(default_factory=list)
    others_percent: list[float] = field(default_factory=list)
    # By system.
    records_missing_or_double: Counter[str] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)
    discards: Discards = field(default_factory=Discards)
    half_rate: int = 0
    # The records a second at which the production workload measures latency, once it is known.
    production_rate: int = 0

    def half_of_kafkas_maximum(self) -> int:
        """Records a second; the same for both systems and all rounds, so Kafka's turn is the first."""
        if not self.half_rate:
            known = [
                one.value
                for one in self.samples
                if (one.system, one.workload) == ("kafka", "produce 1 KiB, 12 partitions")
            ]
            if not known:
                raise ToolFailed("Kafka's maximum is not known")
            self.half_rate = int(median(known) / 2)
        return self.half_rate


@dataclass(frozen=True)
class Written:
    said: Produced
    cpu_s_per_gb: float
    memory_mb: float


class Turn:
    def __init__(self, cluster: Cluster, tools: Tools, findings: Findings, queue_seconds: int = QUEUE_SECONDS) -> None:
        self.cluster, self.tools, self.findings, self.queue_seconds = cluster, tools, findings, queue_seconds
        self.sent: Counter[str] = Counter()
        # Kafka syncs before it acknowledges only if told so.
        self.is_synced = False
        self.cold_start_s = 0.0

    def start(self) -> None:
        """Starts three nodes on empty disks, until a record is acknowledged; the starts of Kafka's tools count."""
        self.cluster.prepare()
        machine.settle(self.cluster.directory)
        began = time.monotonic()
        self.cluster.start()
        while True:
            try:
                self.tools.create_topic(WARM_TOPIC, WARM_PARTITIONS)
                break
            except ToolFailed:
                if time.monotonic() - began > READY_LIMIT_S:
                    raise
        self.tools.produce(self.tools.producer(WARM_TOPIC, 1, KIB))
        self.cold_start_s = time.monotonic() - began
        self.sent[WARM_TOPIC] = 1

    def warm_up(self, records: int) -> None:
        """In two topics: the second one sets Kafka's JIT back by more than half, later ones do not."""
        self.await_leaders(WARM_TOPIC, WARM_PARTITIONS)
        self.produce(WARM_TOPIC, records // 2 - self.sent[WARM_TOPIC], KIB)
        self.produce(self.create_topic("warm-again", WARM_PARTITIONS), records // 2, KIB)

    def nodes(self) -> list[int]:
        """The process ids of all three nodes."""
        return running_nodes(self.cluster)

    def create_topic(self, name: str, partitions: int) -> str:
        topic = f"{name}-synced" if self.is_synced else name
        self.tools.create_topic(topic, partitions, ["flush.messages=1"] if self.is_synced else [])
        self.await_leaders(topic, partitions)
        return topic

    def await_leaders(self, topic: str, partitions: int) -> None:
        """Kafka's client can lose its first batch for a partition to a leader that does not know of it yet."""
        deadline = time.monotonic() + READY_LIMIT_S
        while (led := self.tools.led_partitions(topic)) < partitions:
            if time.monotonic() > deadline:
                raise ToolFailed(f"only {led} of {partitions} partitions of {topic} have a leader")

    def produce(
        self,
        topic: str,
        records: int,
        size: int,
        rate: int = -1,
        warm: int = 0,
        settings: Sequence[str] = (),
        options: Sequence[object] = (),
    ) -> Written:
        """The client's figures are of the records after its warm-up; processor time is that of all."""
        machine.settle(self.cluster.directory)
        nodes = self.nodes()
        began, nodes_before = time.monotonic(), machine.cpu_s(nodes)
        all_before, client_before = machine.all_cpu_s(), machine.children_cpu_s()
        said = self.tools.produce(
            self.tools.producer(topic, records, size, rate=rate, warm=warm, settings=settings, options=options)
        )
        self.sent[topic] += records
        time.sleep(FOLLOWERS_S)
        nodes_used = machine.cpu_s(nodes) - nodes_before
        others = machine.all_cpu_s() - all_before - nodes_used - (machine.children_cpu_s() - client_before)
        self.findings.others_percent.append(max(0.0, 100 * others / (time.monotonic() - began) / (os.cpu_count() or 1)))
        return Written(said, nodes_used / (records * size / 1e9), machine.memory_mb(nodes))

    def record(
        self, workload: str, unit: str, value: float, written: Written | None = None, cpu_s_per_gb: float | None = None
    ) -> None:
        system = "kafka_synced" if self.is_synced else self.cluster.name
        cpu = written.cpu_s_per_gb if written else cpu_s_per_gb
        self.findings.samples.append(Sample(workload, unit, system, value, cpu, written.memory_mb if written else None))

    def await_replicas(self) -> None:
        """Until all of them are in sync again."""
        deadline = time.monotonic() + REPLICAS_LIMIT_S
        while lagging := self.tools.lagging_partitions():
            if time.monotonic() > deadline:
                raise ToolFailed(f"{lagging} partitions still lack a replica after {REPLICAS_LIMIT_S} s")

    def check(self) -> None:
        """Compares the ends of all partitions with what was acknowledged."""
        found = self.tools.end_offsets()
        wrong = sum(abs(count - found[topic]) for topic, count in self.sent.items())
        self.findings.records_missing_or_double[self.cluster.name] += wrong
