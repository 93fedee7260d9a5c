"""The disk space of a compacted topic under a flood of overwrites, and the effect of the log cleaner on a producer."""

import contextlib
import itertools
import os
import time
from collections import Counter
from dataclasses import dataclass
from typing import Any

from . import keyed
from .cluster import Cluster, check, until
from .figures import MB, Goals, Steal, percentile, sampling, say
from .keyed import KEY_BYTES, KeyedTopic, Options
from .scale import is_idle

KEYS, VALUE_BYTES, SEGMENT_BYTES, BATCH_KIB = 100_000, 1024, 32 << 20, 512
RECORDS_PER_S, SLOWDOWN_MAX = 1000, 2
ROUNDS = 4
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


@dataclass(frozen=True)
class Sample:
    at_unix_s: float
    is_enabled: bool
    # The bytes that each node's cleaner has read and written.
    work: list[tuple[float, float]]


def latency(cluster: Cluster, options: Options) -> None:
    """producer p99 at 1,000 records/s while the cleaner is alternately idle and running"""
    keyed.start(cluster)
    topic = KeyedTopic(cluster, "table", options.keys or KEYS, VALUE_BYTES, is_random=True)
    # With this ratio, only the maximum lag starts a pass.
    settings = ["cleanup.policy=compact", f"segment.bytes={SEGMENT_BYTES}", "min.cleanable.dirty.ratio=1"]
    topic.create(*settings, CLEANER_ON, *options.topic_set)
    topic.write(topic.keys, options.batch_kib or BATCH_KIB)
    until(lambda: all(cleaner_bytes(cluster, node)[1] for node in cluster.nodes), "the first pass has begun")
    cluster.run("topic", "alter", topic.name, "--set", CLEANER_OFF)
    await_idle_cleaners(cluster)
    is_enabled, period_s, steal = False, options.seconds / 2, Steal()

    def sample() -> Sample:
        return Sample(time.time(), is_enabled, [cleaner_bytes(cluster, node) for node in cluster.nodes])

    with sampling(sample, 0.25) as samples, topic.paced(ROUNDS * options.seconds, RECORDS_PER_S) as result:
        begun = time.monotonic()
        for period in range(1, 2 * ROUNDS):
            time.sleep(max(begun + period * period_s - time.monotonic(), 0))
            is_enabled = not is_enabled
            cluster.run("topic", "alter", topic.name, "--set", CLEANER_ON if is_enabled else CLEANER_OFF)
    say(f"{ROUNDS} rounds of {period_s:g} s without and with the cleaner, {result['retries']} retries, {steal}")
    # A pass that outlasts its period counts as running, and the pauses between two passes count as neither.
    intervals = list(itertools.pairwise(samples))
    idle = [(first, last) for first, last in intervals if first.work == last.work]
    idle = [(first, last) for first, last in idle if not first.is_enabled and not last.is_enabled]
    idle_ms = p99_ms("idle", idle, result)
    running_ms = p99_ms("running", [(first, last) for first, last in intervals if first.work != last.work], result)
    say(f"every key has its last value, among {topic.verify():,} records")
    goals = Goals()
    goals.at_most("p99 with the cleaner running, relative to idle", running_ms / idle_ms, SLOWDOWN_MAX, "times")
    goals.check()


def p99_ms(state: str, intervals: list[tuple[Sample, Sample]], result: dict[str, Any]) -> float:
    """Prints the latency of the requests that were due in the intervals, and the work of the cleaners in them."""
    latencies: list[float] = []
    read = written = 0.0
    for first, last in intervals:
        elapsed_s = (max(one.at_unix_s - result["started_at_unix_s"], 0) for one in (first, last))
        start, end = (int(seconds * RECORDS_PER_S) for seconds in elapsed_s)
        latencies += result["latencies_ms"][start:end]
        for before, after in zip(first.work, last.work, strict=True):
            read += (after[0] - before[0]) / len(first.work)
            written += (after[1] - before[1]) / len(first.work)
    seconds = len(latencies) / RECORDS_PER_S
    check(seconds >= 1, f"the cleaner was {state} for less than a second; increase --seconds")
    spread = ", ".join(f"p{percent} {percentile(latencies, percent):.2f} ms" for percent in (50, 90, 99, 99.9))
    work = f"each cleaner read {read / MB / seconds:.0f} MB/s and wrote {written / MB / seconds:.0f} MB/s"
    say(f"cleaner {state} for {seconds:.1f} s: {spread}; {work}")
    return percentile(latencies, 99)
