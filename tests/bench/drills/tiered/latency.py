"""Measures how uploads, remote reads and an outage of the bucket affect a producer.

The bucket is store.go with 30 ms per request. It stands for other machines, so it runs at the lowest priority.

The two sides of each comparison alternate, with the same producer and partition. A single stall of the disk can decide
the p99 of a whole run, so the goals apply to the median of the phases' p99. The percentiles of all records are printed
too. A phase takes a fifth of `--seconds`.
"""

import os
import shutil
import statistics
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from launcher.cluster import Cluster, check, until

from .. import keyed
from ..figures import MB, Goals, Steal, cpu_s, percentile, say
from ..keyed import KeyedTopic, Options
from . import bucket, consumers
from .bucket import DOWNLOADED, PROMPT_CHECKPOINTS, PROMPT_UPLOADS, TIERED, UPLOADED, Store
from .consumers import FETCH_BYTES, Consumer

NODES = (1, 2, 3)
ROUNDS, WARM_UP_S = 4, 1
RECORDS_PER_S, VALUE_BYTES = 1000, 4096
# Consumers without a limit would saturate the CPUs, and the faster tier would then disturb the producer more.
CONSUMERS, CONSUMER_BYTES_PER_S = 10, 4 * MB
# The goal for an outage is no change, and a tenth is allowed for noise.
OUTAGE_RATIO_MAX, REMOTE_RATIO_MAX = 1.1, 1.25
FAILED_UPLOADS = "floe_remote_failed_uploads_total"


@dataclass
class Side:
    """The phases of one side of a comparison, and the growth of the counters during them."""

    name: str
    phases_ms: list[list[float]] = field(default_factory=list)
    growth: Counter[str] = field(default_factory=Counter)

    def p99_ms(self) -> float:
        return statistics.median(percentile(phase, 99) for phase in self.phases_ms)

    def rate(self, counter: str) -> float:
        return 1e6 * self.growth[counter] / self.growth["microseconds"]

    def __str__(self) -> str:
        phases = ", ".join(f"{percentile(phase, 99):.2f}" for phase in self.phases_ms)
        pooled = [latency for phase in self.phases_ms for latency in phase]
        spread = ", ".join(f"p{rank} {percentile(pooled, rank):.2f} ms" for rank in (50, 99, 99.9))
        flows = ("consumed", "read from disk", "downloaded", "uploaded")
        rates = ", ".join(f"{flow} {self.rate(flow) / MB:.1f} MB/s" for flow in flows)
        cores = ", ".join(f"{who} {self.rate(who) / 1e6:.2f}" for who in ("nodes", "store", "consumers"))
        return (
            f"{self.name}: median p99 {self.p99_ms():.2f} ms ({phases}); all {len(pooled):,} records: {spread}\n"
            f"  {rates}; {self.growth['failed uploads']} failed uploads; cores: {cores}"
        )


@dataclass
class Bench:
    topic: KeyedTopic
    store: Store
    phase_s: int
    records_per_s: int
    consumer_bytes_per_s: float

    def counters(self, readers: Sequence[Consumer]) -> dict[str, int]:
        """CPU times are in microseconds."""
        cluster = self.topic.cluster
        metrics, pids = list(map(cluster.metrics, NODES)), [node.pid for node in cluster.nodes.values()]
        values = {
            "microseconds": 1e6 * time.monotonic(),
            "consumed": sum(reader.read_bytes for reader in readers),
            "read from disk": sum(map(disk_read_bytes, pids)),
            "downloaded": sum(one[DOWNLOADED] for one in metrics),
            "uploaded": sum(one[UPLOADED] for one in metrics),
            "failed uploads": sum(one[FAILED_UPLOADS] for one in metrics),
            "nodes": 1e6 * sum(map(cpu_s, pids)),
            "store": 1e6 * cpu_s(self.store.process.pid),
            "consumers": 1e6 * time.process_time(),
        }
        return {name: int(value) for name, value in values.items()}

    def add_phase(self, side: Side, readers: Sequence[Consumer] = (), begin: Callable[[], None] = lambda: None) -> None:
        """Measures from the end of the warm-up, at which `begin` is called."""
        with consumers.reading(readers, self.consumer_bytes_per_s):
            with self.topic.paced(WARM_UP_S + self.phase_s, self.records_per_s) as result:
                time.sleep(WARM_UP_S)
                before = self.counters(readers)
                begin()
                began_s = time.time()
            side.growth.update(self.counters(readers))
            side.growth.subtract(before)
        check(result["retries"] == 0, f"{side.name}: a produce request failed")
        skipped = max(int((began_s - result["started_at_unix_s"]) * self.records_per_s), 0)
        check(skipped < len(result["latencies_ms"]), "the phase ended before it was measured; increase --seconds")
        side.phases_ms.append(result["latencies_ms"][skipped:])

    def allow_uploads(self, is_allowed: bool = True) -> None:
        setting = f"remote.log.copy.disable={str(not is_allowed).lower()}"
        self.topic.cluster.run("topic", "alter", self.topic.name, "--set", setting)


def compare(cluster: Cluster, options: Options) -> None:
    """producer p99 during uploads and remote reads, and while the bucket is down"""
    keyed.generator()
    phase_s, consumer_bytes_per_s = max(options.seconds // 5, 2), CONSUMER_BYTES_PER_S * options.scale
    # No consumer reads a record twice, because it would then come from a cache.
    partition_bytes = ROUNDS * (1.2 * consumer_bytes_per_s * (WARM_UP_S + phase_s) + 2 * FETCH_BYTES)
    with bucket.s3_store(cluster, niceness=19) as store:
        # The short retention check makes a leader notice within a second that an idle partition has new records.
        cluster.settings += [PROMPT_UPLOADS, "topics.retention_check=200ms", PROMPT_CHECKPOINTS]
        cluster.start(*NODES)
        remote = bucket.filled_topic(cluster, "remote", CONSUMERS, CONSUMERS * partition_bytes, TIERED)
        local = bucket.filled_topic(cluster, "local", CONSUMERS, CONSUMERS * partition_bytes)
        bucket.move_to_bucket(remote)
        restart_with_cold_caches(cluster)
        live = KeyedTopic(cluster, "live", 1000, VALUE_BYTES)
        live.create(TIERED)
        bench = Bench(live, store, phase_s, int(RECORDS_PER_S * options.scale), consumer_bytes_per_s)
        say(f"the producer sends {bench.records_per_s:,} records/s of {VALUE_BYTES:,} B to three replicas")
        goals = Goals()
        compare_tiers(bench, local, remote, goals)
        compare_outage(bench, goals)
        show_forecast(bench)
    goals.check()


def disk_read_bytes(pid: int) -> int:
    return int(dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())["read_bytes"])


def restart_with_cold_caches(cluster: Cluster) -> None:
    """Also returns to the default interval between checkpoints, which affects the producer."""
    for node in NODES:
        cluster.kill(node)
    os.sync()
    for segment in (segment for node in NODES for segment in bucket.segments(cluster, node)):
        with segment.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    cluster.settings.remove(PROMPT_CHECKPOINTS)
    cluster.start(*NODES)


def compare_tiers(bench: Bench, local: KeyedTopic, remote: KeyedTopic, goals: Goals) -> None:
    """Uploads pause while the consumers read from disk, so each other phase uploads the records of two phases."""
    disk, tiered, steal = Side("reads from disk, no uploads"), Side("reads from the bucket, uploads"), Steal()
    with consumers.connected(local) as local_readers, consumers.connected(remote) as remote_readers:
        for _ in range(ROUNDS):
            bench.allow_uploads(False)
            bench.add_phase(disk, local_readers)
            bench.add_phase(tiered, remote_readers, bench.allow_uploads)
    wanted = CONSUMERS * bench.consumer_bytes_per_s
    say(f"{CONSUMERS} consumers are limited to {wanted / MB:.1f} MB/s in total\n{disk}\n{tiered}")
    check(tiered.growth["uploaded"] > 0 and tiered.growth["downloaded"] > 0, "the nodes did not use the bucket")
    what = f"p99 with uploads and remote reads ({steal})"
    goals.at_most(what, tiered.p99_ms() / disk.p99_ms(), REMOTE_RATIO_MAX, "times that with reads from disk")
    share = tiered.rate("consumed") / disk.rate("consumed")
    goals.at_least("the consumers' rate from the bucket", share, 0.9, "times that from disk")


def compare_outage(bench: Bench, goals: Goals) -> None:
    up, down, steal = Side("bucket up"), Side("bucket down"), Steal()
    for _ in range(ROUNDS):
        bench.store.switch("up")
        # The leader retries with a backoff, and then uploads what the outage has left.
        bucket.await_uploads(bench.topic.cluster)
        bench.add_phase(up)
        bench.store.switch("down")
        bench.add_phase(down)
    say(f"{up}\n{down}")
    check(up.growth["uploaded"] > 0 and down.growth["failed uploads"] > 0, "the nodes did not try to upload")
    what = f"p99 while the bucket is down ({steal})"
    goals.at_most(what, down.p99_ms() / up.p99_ms(), OUTAGE_RATIO_MAX, "times that while it is up")


def show_forecast(bench: Bench) -> None:
    """Continues the last outage and the load until `floe doctor` reports the outage."""
    cluster = bench.topic.cluster
    messages: list[str] = []

    def is_reported() -> bool:
        with bench.topic.paced(2, bench.records_per_s):
            pass
        findings = cluster.ask("doctor")["findings"]
        messages.extend(one["what"] for one in findings if one["finding"] == "remote_uploads_failing")
        return bool(messages)

    until(is_reported, "floe doctor reports the outage", limit_s=60, pause_s=0)
    for message in messages:
        say(f"floe doctor: {message}")
    free_bytes = shutil.disk_usage(cluster.directory).free
    hours = free_bytes / (len(NODES) * bench.records_per_s * VALUE_BYTES) / 3600
    say(f"at the producer's rate, three replicas fill the {free_bytes / 1e9:.0f} GB that are free in {hours:.1f} hours")
