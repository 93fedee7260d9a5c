"""The disk space of a compacted topic under a flood of overwrites, and the effect of the log cleaner on a producer."""

import contextlib
import itertools
import os
import time
from collections import Counter
from dataclasses import dataclass, field
from statistics import fmean

from launcher.cluster import Cluster, check, until

from . import keyed
from .figures import MB, Goals, Steal, percentile, sampling, say
from .keyed import KEY_BYTES, KeyedTopic, Options
from .scale import is_idle

KEYS, VALUE_BYTES, SEGMENT_BYTES, BATCH_KIB = 100_000, 1024, 32 << 20, 512
RECORDS_PER_S, SLOWDOWN_MAX = 1000, 2
ROUNDS = 4
# The first records of a period wait for the connection.
WARM_UP_RECORDS = 100
# With a short maximum lag, one pass follows another, and each rewrites all live records.
CLEANER_ON, CLEANER_OFF = "max.compaction.lag.ms=500", f"max.compaction.lag.ms={2**63 - 1}"


def cleaner_bytes(cluster: Cluster, node: int) -> tuple[float, float]:
    """The bytes that the node's cleaner has read and written."""
    metrics = cluster.metrics(node)
    return metrics["floe_storage_compaction_read_bytes_total"], metrics["floe_storage_compaction_written_bytes_total"]


def await_idle_cleaners(cluster: Cluster) -> float:
    def are_idle() -> bool:
        before = [cleaner_bytes(cluster, node) for node in cluster.nodes]
        return is_idle(cluster) and before == [cleaner_bytes(cluster, node) for node in cluster.nodes]

    return until(are_idle, "the cleaners are idle", limit_s=600)


def largest_replica(cluster: Cluster, node: int) -> Counter[str]:
    """The file sizes of the node's largest replica, summed by file extension."""
    replicas = []
    for directory in (cluster.data_directory(node) / "p").iterdir():
        sizes: Counter[str] = Counter()
        for file in os.scandir(directory):
            with contextlib.suppress(FileNotFoundError):
                sizes[file.name.rpartition(".")[2]] += file.stat().st_size
        replicas.append(sizes)
    return max(replicas, key=Counter.total, default=Counter())


def disk(cluster: Cluster, options: Options) -> None:
    """size of each replica while 100,000 keys are overwritten with 10 GB at full speed"""
    keyed.start(cluster)
    topic = KeyedTopic(cluster, "table", options.keys or KEYS, VALUE_BYTES, options.partitions, is_random=True)
    topic.create("cleanup.policy=compact", f"segment.bytes={SEGMENT_BYTES}", *options.topic_set)
    count, steal, goals = max(int(options.gigabytes * 1e9 / VALUE_BYTES), topic.keys), Steal(), Goals()
    with sampling(lambda: {node: largest_replica(cluster, node) for node in cluster.nodes}, 0.05) as samples:
        result = topic.write(count, options.batch_kib or BATCH_KIB)
        written_mb, under_load = count * VALUE_BYTES / MB, len(samples)
        speed = f"{result['seconds']:.1f} s ({written_mb / result['seconds']:.0f} MB/s)"
        say(f"wrote {written_mb:,.0f} MB to {topic.keys:,} keys in {speed}, {result['retries']} retries, {steal}")
        say(f"the cleaners were idle {await_idle_cleaners(cluster):.0f} s later; the leaders are {topic.leaders()}")
    live_bytes = topic.keys * (KEY_BYTES + VALUE_BYTES) / topic.partitions
    bound_bytes = 3 * live_bytes + 2 * SEGMENT_BYTES
    for node in cluster.nodes:
        sizes = [sample[node].total() for sample in samples]
        peak = max((sample[node] for sample in samples), key=Counter.total)
        goals.at_most(f"node {node}, peak size of a replica", peak.total() / MB, bound_bytes / MB, "MB")
        kinds = ", ".join(f"{size / MB:.0f} MB .{kind}" for kind, size in peak.most_common(3) if size > MB)
        above = sum(size > bound_bytes for size in sizes[:under_load]) / under_load
        read, written = cleaner_bytes(cluster, node)
        say(
            f"  at the peak {kinds}; under load, median {percentile(sizes[:under_load], 50) / MB:.0f} MB and "
            f"{above:.0%} of {under_load} samples above the goal; at the end {sizes[-1] / MB:.0f} MB; "
            f"the cleaner read {read / MB:,.0f} MB and wrote {written / MB:,.0f} MB"
        )
        check(cluster.metrics(node)["floe_storage_compaction_errors_total"] == 0, f"a pass failed on node {node}")
    say(f"every key has its last value, among {topic.verify():,} records")
    # Each replica compacts alone, so read a second one too.
    cluster.kill(topic.leaders()[0])
    say(f"after the leader was killed, every key has its last value, among {topic.verify():,} records")
    goals.check()


@dataclass
class Tally:
    """The latencies in one state of the cleaners, and the bytes that the average cleaner read and wrote meanwhile."""

    state: str
    latencies_ms: list[float] = field(default_factory=list)
    read_bytes: float = 0
    written_bytes: float = 0

    def add_period(self, topic: KeyedTopic, seconds: int, must_run: bool) -> None:
        """Produces for one period, and keeps the parts of it in which the metrics confirm the state."""

        def sample() -> tuple[float, list[tuple[float, float]]]:
            return time.time(), [cleaner_bytes(topic.cluster, node) for node in topic.cluster.nodes]

        with sampling(sample, 0.25) as samples, topic.paced(seconds, RECORDS_PER_S) as result:
            pass
        check(result["retries"] == 0, "a produce request failed")
        kept_ms: list[float] = []
        for (first_s, before), (last_s, after) in itertools.pairwise(samples):
            start, end = (int((at_s - result["started_at_unix_s"]) * RECORDS_PER_S) for at_s in (first_s, last_s))
            if start < WARM_UP_RECORDS or (before != after) != must_run:
                continue
            kept_ms += result["latencies_ms"][start:end]
            self.read_bytes += fmean(new[0] - old[0] for old, new in zip(before, after, strict=True))
            self.written_bytes += fmean(new[1] - old[1] for old, new in zip(before, after, strict=True))
        check(bool(kept_ms), f"the cleaner was never {self.state} in a period; increase --seconds")
        say(f"  {self.state} for {len(kept_ms) / RECORDS_PER_S:.1f} s: p99 {percentile(kept_ms, 99):.2f} ms")
        self.latencies_ms += kept_ms

    def __str__(self) -> str:
        seconds = len(self.latencies_ms) / RECORDS_PER_S
        spread = ", ".join(f"p{rank} {percentile(self.latencies_ms, rank):.2f} ms" for rank in (50, 90, 99, 99.9))
        work = f"read {self.read_bytes / MB / seconds:.0f} MB/s and wrote {self.written_bytes / MB / seconds:.0f} MB/s"
        return f"cleaner {self.state} for {seconds:.1f} s: {spread}; each cleaner {work}"


def latency(cluster: Cluster, options: Options) -> None:
    """producer p99 at 1,000 records/s while the cleaner is alternately idle and running"""
    keyed.start(cluster)
    topic = KeyedTopic(cluster, "table", options.keys or KEYS, VALUE_BYTES, is_random=True)
    # With this ratio, only the maximum lag starts a pass.
    settings = ["cleanup.policy=compact", f"segment.bytes={SEGMENT_BYTES}", "min.cleanable.dirty.ratio=1"]
    topic.create(*settings, CLEANER_ON, *options.topic_set)
    topic.write(topic.keys, options.batch_kib or BATCH_KIB)
    until(lambda: all(cleaner_bytes(cluster, node)[1] for node in cluster.nodes), "the first pass has begun")
    idle, running, goals = Tally("idle"), Tally("running"), Goals()
    period_s = max(options.seconds // 2, 2)
    for number in range(1, ROUNDS + 1):
        cluster.run("topic", "alter", topic.name, "--set", CLEANER_OFF)
        await_idle_cleaners(cluster)
        steal = Steal()
        idle.add_period(topic, period_s, must_run=False)
        cluster.run("topic", "alter", topic.name, "--set", CLEANER_ON)
        running.add_period(topic, period_s, must_run=True)
        say(f"round {number} of {ROUNDS} had {steal}")
    say(f"{idle}\n{running}")
    say(f"every key has its last value, among {topic.verify():,} records")
    slowdown = percentile(running.latencies_ms, 99) / percentile(idle.latencies_ms, 99)
    goals.at_most("p99 with the cleaner running, relative to idle", slowdown, SLOWDOWN_MAX, "times")
    goals.check()
