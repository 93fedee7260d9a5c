"""Compares the drain of a node whose records are all local with that of a node with ten times as many, mostly remote.

The bucket is a folder. The cluster is idle, so that the throttle of replica recovery does not decide the result. It has
four nodes, of which nodes 3 and 4 take turns at being drained, and the drill compares the medians of these drains.
A drain takes a few seconds even without records, so the drill also compares the bytes that were copied.
"""

import os
import statistics
import subprocess
import time

from launcher.cluster import LIMIT_S, Cluster, check, until

from .. import keyed
from ..figures import MB, Goals, say
from ..keyed import KeyedTopic, Options
from ..scale import is_idle
from . import bucket
from .bucket import BATCH_KIB, DOWNLOADED, EARLIEST_LOCAL, LATEST, PROMPT_CHECKPOINTS, PROMPT_UPLOADS, TIERED

LOCAL_BYTES, PARTITIONS, ROUNDS = 500 * MB, 12, 3
TURNS = (3, 4)
# The goal is that the drain takes no longer, and a tenth is allowed for noise.
RATIO_MAX = 1.1


def compare(cluster: Cluster, options: Options) -> None:
    """drain a node with 0.5 GB, and one with 5 GB of which 4.5 GB are remote (requires 12 GB of disk space)"""
    keyed.generator()
    bucket.use_folder(cluster)
    cluster.settings += [PROMPT_UPLOADS, PROMPT_CHECKPOINTS]
    cluster.start(1, 2, 3)
    cluster.start(4)
    cluster.run("node", "drain", 4)
    records = int(LOCAL_BYTES * options.scale / bucket.VALUE_BYTES)

    local = KeyedTopic(cluster, "local", records, bucket.VALUE_BYTES, PARTITIONS)
    local.create()
    local.write(records, BATCH_KIB)
    local_s, local_bytes = drains(local)
    cluster.run("topic", "delete", local.name)

    tiered = bucket.filled_topic(cluster, "tiered", PARTITIONS, 9 * records * bucket.VALUE_BYTES, TIERED)
    bucket.move_to_bucket(tiered)
    cluster.run("topic", "alter", tiered.name, "--replication", 3)
    tiered.write(records, BATCH_KIB)
    bucket.await_uploads(cluster)
    tiered_s, tiered_bytes = drains(tiered)
    say(f"the nodes downloaded {bucket.total(cluster, DOWNLOADED) / MB:.0f} MB")
    goals = Goals()
    goals.at_most("the drain with ten times the records", tiered_s / local_s, RATIO_MAX, "times as long")
    goals.at_most("the records that it copied", tiered_bytes / local_bytes, RATIO_MAX, "times as many bytes")
    goals.check()


def drains(topic: KeyedTopic) -> tuple[float, int]:
    """Returns the median time of a drain, and the most bytes that one has copied."""
    cluster, times_s, sizes = topic.cluster, [], []
    remote, stored = sum(bucket.offsets(topic, EARLIEST_LOCAL)), sum(bucket.offsets(topic, LATEST))
    say(f"{topic.name}: {stored:,} records of 1 KiB, of which {remote / stored:.0%} are only in the bucket")
    settle(cluster)
    for _ in range(ROUNDS):
        target, source = sorted(TURNS, key=lambda node: cluster.count(node, "copies"))
        cluster.run("node", "drain", target, "--cancel")
        times_s.append(drain_s(cluster, source))
        settle(cluster)
        sizes.append(sum(segment.stat().st_size for segment in bucket.segments(cluster, target)))
        say(f"  node {source} was drained in {times_s[-1]:.2f} s, and node {target} has {sizes[-1] / MB:,.0f} MB")
    check(sum(bucket.offsets(topic, LATEST)) == stored, "the drains have changed the end offsets")
    return statistics.median(times_s), max(sizes)


def drain_s(cluster: Cluster, node: int) -> float:
    """The command looks at its progress only once a second, so the drill watches the node's replicas itself."""
    begun = time.monotonic()
    command = cluster.command("node", "drain", node)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
        try:
            until(lambda: bool(run.poll()) or cluster.count(node, "copies") == 0, f"node {node} is drained", LIMIT_S)
            took_s = time.monotonic() - begun
            _, errors = run.communicate(timeout=LIMIT_S)
        finally:
            run.kill()
    check(run.returncode == 0, f"floe node drain {node}: {errors.decode().strip()}")
    return took_s


def settle(cluster: Cluster) -> None:
    until(lambda: is_idle(cluster), "the nodes are idle", pause_s=0)
    os.sync()
