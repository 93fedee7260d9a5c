"""The CPU time that HTTP watchers cost their node, and its memory when they stop reading.

The watchers connect to the partition's leader, which thus does all of the work.
"""

import time
from dataclasses import dataclass
from pathlib import Path

from launcher.cluster import Cluster, check, until

from . import keyed
from .figures import MB, Goals, Steal, cpu_s, resident_bytes, sampling, say
from .keyed import KeyedTopic, Options
from .scale import is_idle

WATCHERS, VALUE_BYTES, CORES_MAX = 10_000, 150, 1 / 3
# The updates of different keys are spread over the second in batches of this size.
BATCH_RECORDS = 100
# A disturbed baseline would make the watchers look cheaper, so the lowest of several counts.
BASELINES, BASELINE_S = 3, 3
# Stalled watchers get large updates at the highest rate of an event stream, so that a backlog would show quickly.
STALLED_WATCHERS, STALLED_VALUE_BYTES, STALLED_UPDATES_PER_S = 1000, 2048, 10
# A bounded buffer fits into this much memory per watcher, but the updates of four seconds do not.
STALLED_KIB_MAX = 64
ESTABLISHED = "01"


def prepare(cluster: Cluster, options: Options, name: str, keys: int, value_bytes: int) -> KeyedTopic:
    topic = KeyedTopic(cluster, name, keys, value_bytes)
    topic.create("key.index.enable=true", *options.topic_set)
    topic.write(keys, batch_kib=16)
    until(lambda: is_idle(cluster), "the nodes are idle")
    return topic


def cost(cluster: Cluster, options: Options) -> None:
    """CPU time of 10,000 HTTP watchers with one update a second, on one key and on a key each"""
    keyed.start(cluster)
    watchers, goals = options.watchers or WATCHERS, Goals()
    for name, keys in (("one-key", 1), ("a-key-each", watchers)):
        topic = prepare(cluster, options, name, keys, VALUE_BYTES)
        goals.at_most(f"{name}: CPU time for the watchers", watch(topic, watchers, options.seconds), CORES_MAX, "cores")
    goals.check()


def update(topic: KeyedTopic, pid: int, seconds: int) -> float:
    """Updates every key once a second, and returns the cores that the process has used meanwhile."""
    records = max(size for size in range(1, BATCH_RECORDS + 1) if topic.keys % size == 0)
    begun, before = time.monotonic(), cpu_s(pid)
    with topic.paced(seconds, topic.keys // records, records):
        time.sleep(seconds)
    return (cpu_s(pid) - before) / (time.monotonic() - begun)


def watch(topic: KeyedTopic, watchers: int, seconds: int) -> float:
    """Returns the cores that the node uses in addition to those for the writes."""
    node = topic.leaders()[0]
    pid = topic.cluster.nodes[node].pid
    baseline = min(update(topic, pid, min(seconds, BASELINE_S)) for _ in range(BASELINES))
    begun, resident = time.monotonic(), resident_bytes(pid)
    with topic.watched(node, watchers) as streams:
        say(f"{topic.name}: {watchers:,} watchers had their first event after {time.monotonic() - begun:.1f} s")
        steal = Steal()
        cores = update(topic, pid, seconds)
        say(f"  the node used {cores:.3f} cores with them and {baseline:.3f} without, {steal}")
        say(f"  its resident memory grew from {resident / MB:.0f} MB to {resident_bytes(pid) / MB:.0f} MB")
        # The last updates are still on their way.
        time.sleep(0.5)
        counts = streams.counts()
    say(f"  {counts['events']:,} of {watchers * seconds:,} events arrived, at least {counts['events_min']} per watcher")
    check(counts["ended"] == 0, f"{counts['ended']} streams have ended")
    check(counts["events_min"] >= seconds, "a watcher has missed an update")
    return cores - baseline


@dataclass(frozen=True)
class Memory:
    resident_bytes: int
    # The node's open HTTP connections, and the bytes in the kernel's send queues of all its HTTP connections.
    connections: int
    queued_bytes: int


def memory(cluster: Cluster, node: int) -> Memory:
    port = int(cluster.address(node, "http").rpartition(":")[2])
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    sockets = [row for row in rows if row[1].endswith(f":{port:04X}")]
    return Memory(
        resident_bytes(cluster.nodes[node].pid),
        sum(row[3] == ESTABLISHED for row in sockets),
        sum(int(row[4].partition(":")[0], 16) for row in sockets),
    )


def stalled(cluster: Cluster, options: Options) -> None:
    """memory of a node with 1,000 HTTP watchers that never read"""
    keyed.start(cluster)
    topic = prepare(cluster, options, "table", 1, STALLED_VALUE_BYTES)
    watchers, node, goals = options.watchers or STALLED_WATCHERS, topic.leaders()[0], Goals()
    with (
        topic.watched(node, watchers, stalled=True),
        sampling(lambda: memory(cluster, node), options.seconds / 10) as samples,
        topic.paced(options.seconds, STALLED_UPDATES_PER_S),
    ):
        pass
    offered_kib = options.seconds * STALLED_UPDATES_PER_S * STALLED_VALUE_BYTES >> 10
    say(f"{watchers:,} stalled watchers were offered {offered_kib:,} KiB each in {options.seconds} s")
    say("  resident MB:       " + " ".join(f"{one.resident_bytes / MB:6.1f}" for one in samples))
    say("  send queues in MB: " + " ".join(f"{one.queued_bytes / MB:6.1f}" for one in samples))
    say("  open connections:  " + " ".join(f"{one.connections:6}" for one in samples))
    for what, sizes in (
        ("resident memory", [one.resident_bytes for one in samples]),
        ("the kernel's send queue", [one.queued_bytes for one in samples]),
    ):
        goals.at_most(
            f"growth of {what} per watcher", (max(sizes) - sizes[0]) / watchers / 1024, STALLED_KIB_MAX, "KiB"
        )
    goals.check()
