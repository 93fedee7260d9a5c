"""Measures reads from the bucket on a single node: their latency, their throughput, and the memory that they take.

The bucket is store.go with 30 ms per request and no limit on its bandwidth. The latency and the throughput are those
of a node without a memory bound. A bound shrinks the cache, so the throughput is also printed for the bounded node.
"""

import statistics
import time

from launcher.cluster import Cluster, check, until

from .. import keyed
from ..figures import MB, Goals, Steal, cpu_s, say
from ..keyed import KeyedTopic, Options
from ..memory import BOUND_MIB, peak_mib
from . import bucket, consumers
from .bucket import DELAY_MS, DOWNLOADED, PROMPT_CHECKPOINTS, PROMPT_UPLOADS, TIERED, UPLOADED, Store

NODE = 1
LONG_BYTES, WIDE_BYTES, FLOOD_BYTES = 1000 * MB, 1000 * MB, 1000 * MB
CONSUMERS, FLOOD_PARTITIONS, COLD_READS = 100, 8, 10
FIRST_RECORD_MS_MAX, MB_PER_S_MIN = 300, 100


def measure(cluster: Cluster, options: Options) -> None:
    """first record, throughput and peak memory of reads from the bucket (requires 4 GB of memory)"""
    keyed.generator()
    goals = Goals()
    with bucket.s3_store(cluster) as store:
        cluster.settings += [PROMPT_UPLOADS, PROMPT_CHECKPOINTS]
        cluster.start(NODE, seeds=[NODE])
        long = bucket.filled_topic(cluster, "long", 1, LONG_BYTES * options.scale, TIERED)
        wide = bucket.filled_topic(cluster, "wide", CONSUMERS, WIDE_BYTES * options.scale, TIERED)
        bucket.move_to_bucket(long, wide)
        cluster.settings.remove(PROMPT_CHECKPOINTS)

        restart(cluster)
        times_ms = first_records_ms(wide)
        say(f"{COLD_READS} cold reads with {DELAY_MS} ms per request: median {statistics.median(times_ms):.0f} ms")
        goals.at_most("slowest time to the first remote record", max(times_ms), FIRST_RECORD_MS_MAX, "ms")
        rate = throughput(long, store, options.seconds)
        goals.at_least("one consumer of one remote partition", rate / MB, MB_PER_S_MIN, "MB/s")

        cluster.settings.append(f"limits.memory={BOUND_MIB}MiB")
        restart(cluster)
        say(f"with limits.memory={BOUND_MIB}MiB:")
        throughput(long, store, options.seconds / 5)
        flood(wide, options)
        goals.at_most("peak resident memory", peak_mib(cluster.nodes[NODE].pid), BOUND_MIB, "MiB")
    goals.check()


def restart(cluster: Cluster) -> None:
    """Empties the node's cache, closes its connections to the store, and resets its peak memory."""
    cluster.stop(NODE)
    cluster.start(NODE, seeds=[NODE])


def first_records_ms(topic: KeyedTopic) -> list[float]:
    """Each read starts in the middle of another partition."""
    times_ms = []

    def has_read_ahead() -> bool:
        before = bucket.total(topic.cluster, DOWNLOADED)
        time.sleep(3 * DELAY_MS / 1000)
        return bucket.total(topic.cluster, DOWNLOADED) == before

    with consumers.connected(topic) as readers:
        for reader in readers[:COLD_READS]:
            reader.offset = reader.end_offset // 2
            times_ms.append(1000 * reader.poll())
            until(has_read_ahead, "the node has stopped reading ahead", pause_s=0)
    check(min(times_ms) >= DELAY_MS, "a read did not wait for the bucket")
    return times_ms


def throughput(topic: KeyedTopic, store: Store, limit_s: float) -> float:
    """Reads the only partition to its end, or for `limit_s`. Returns the bytes per second."""
    cluster = topic.cluster

    def counters() -> list[float]:
        cpu_times = [cpu_s(cluster.nodes[NODE].pid), cpu_s(store.process.pid), time.process_time()]
        return [bucket.total(cluster, DOWNLOADED), *cpu_times]

    with consumers.connected(topic) as (reader,):
        before, steal, begun = counters(), Steal(), time.monotonic()
        while reader.offset < reader.end_offset and time.monotonic() - begun < limit_s:
            reader.poll()
        took_s = time.monotonic() - begun
    downloaded, *cpu_times = (new - old for old, new in zip(before, counters(), strict=True))
    cores = "node {:.2f}, store {:.2f}, consumer {:.2f}".format(*(seconds / took_s for seconds in cpu_times))
    speed = f"{reader.read_bytes / MB:,.0f} MB in {took_s:.1f} s ({reader.read_bytes / MB / took_s:.0f} MB/s)"
    say(f"one consumer read {speed}, and the node downloaded {downloaded / MB:,.0f} MB; cores: {cores}; {steal}")
    check(downloaded >= reader.read_bytes, "some records did not come from the bucket")
    return reader.read_bytes / took_s


def flood(topic: KeyedTopic, options: Options) -> None:
    """All consumers read at full speed while a producer at full speed fills another tiered topic."""
    cluster = topic.cluster
    downloaded = bucket.total(cluster, DOWNLOADED)
    with consumers.connected(topic) as readers, consumers.reading(readers):
        begun = time.monotonic()
        bucket.filled_topic(cluster, "flooded", FLOOD_PARTITIONS, FLOOD_BYTES * options.scale, TIERED)
        bucket.await_uploads(cluster)
        until(lambda: all(reader.read_bytes for reader in readers), "every consumer has received records")
        took_s = time.monotonic() - begun
    downloaded = bucket.total(cluster, DOWNLOADED) - downloaded
    read_mb = [reader.read_bytes / MB for reader in readers]
    say(
        f"in {took_s:.0f} s, the node uploaded {bucket.total(cluster, UPLOADED) / MB:,.0f} MB and downloaded "
        f"{downloaded / MB:,.0f} MB; {len(readers)} consumers read {sum(read_mb):,.0f} MB, each {min(read_mb):.1f} to "
        f"{max(read_mb):.1f} MB, and waited at most {max(reader.longest_wait_s for reader in readers):.1f} s"
    )
