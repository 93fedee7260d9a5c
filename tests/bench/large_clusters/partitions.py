"""Creates, lists and writes to many chosen partitions at once.

The load generator and `floe bench` write to all partitions of one topic, and the former does not follow a new leader.
"""

import itertools
import struct
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass

from launcher.cluster import LIMIT_S, Cluster, until

from ..drills.kafka_records import PRODUCE, PRODUCE_VERSION
from ..drills.kafka_wire import CREATE_TOPICS, Connection, Response, array, blob, string
from ..drills.scale import cpu_s

METADATA = 3
REPLICATION_FACTOR = 3
REQUEST_TIMEOUT_MS = 60_000
# Each request has its own connection, whose first request may have at most 2 MiB.
BATCHES_PER_REQUEST = 100
# Nodes that elect leaders use a core or more. Nodes that only serve the drills' producers stay below this.
QUIET_CORES = 0.5
QUIET_WAIT_MAX_S = 15


@dataclass(frozen=True)
class Partition:
    topic: str
    index: int


@dataclass(frozen=True)
class Placement:
    # This is -1 if the partition has no leader.
    leader: int
    # The preferred leader is first.
    replicas: list[int]
    in_sync: list[int]

    def is_settled(self, running: Collection[int]) -> bool:
        if any(node in running and node not in self.in_sync for node in self.replicas):
            return False
        if self.replicas[0] in running:
            return self.leader == self.replicas[0]
        return self.leader in running


def _call(cluster: Cluster, node: int, key: int, version: int, body: bytes) -> Response:
    with closing(Connection(cluster.address(node, "kafka"))) as connection:
        return connection.call(key, version, body)


def create_topics(cluster: Cluster, names: Sequence[str], partitions: int) -> None:
    shape = struct.pack(">ih", partitions, REPLICATION_FACTOR) + array([]) + array([])
    body = array([string(name) + shape for name in names]) + struct.pack(">i?", REQUEST_TIMEOUT_MS, False)
    response = _call(cluster, min(cluster.nodes), CREATE_TOPICS, 2, body)

    _throttle_ms = response.integer(4)
    for _ in range(response.integer(4)):
        response.check(f"create topic {response.string()}")
        _message = response.string()


def placements(cluster: Cluster, topics: Iterable[str] | None = None) -> dict[Partition, Placement]:
    """The partitions of these topics, or of all, as the first running node knows them."""
    body = struct.pack(">i", -1) if topics is None else array([string(topic) for topic in topics])
    response = _call(cluster, min(cluster.nodes), METADATA, 1, body)

    for _ in range(response.integer(4)):
        _node, _host, _port, _rack = response.take(4), response.string(), response.take(4), response.string()
    _controller = response.take(4)

    def nodes() -> list[int]:
        return [response.integer(4) for _ in range(response.integer(4))]

    found = {}
    for _ in range(response.integer(4)):
        response.check("Metadata")
        topic = response.string()
        is_internal = response.integer(1)
        for _ in range(response.integer(4)):
            _error = response.take(2)
            partition = Partition(topic, response.integer(4))
            placement = Placement(leader=response.integer(4), replicas=nodes(), in_sync=nodes())
            if not is_internal:
                found[partition] = placement
    return found


def write(cluster: Cluster, batches: dict[Partition, bytes]) -> None:
    """Appends each batch to its partition at least once."""
    pending = dict(batches)

    def attempt() -> bool:
        current = placements(cluster, {partition.topic for partition in pending})
        for node in cluster.nodes:
            led = [(partition, batch) for partition, batch in pending.items() if current[partition].leader == node]
            for request in itertools.batched(led, BATCHES_PER_REQUEST, strict=False):
                for partition in _produce(cluster, node, dict(request)):
                    del pending[partition]
        return not pending

    until(attempt, "every partition has acknowledged its record")


def _produce(cluster: Cluster, node: int, batches: dict[Partition, bytes]) -> list[Partition]:
    """Sends one request with `acks=all`, and returns the partitions that have acknowledged it."""
    by_topic: dict[str, list[bytes]] = defaultdict(list)
    for partition, batch in batches.items():
        by_topic[partition.topic].append(struct.pack(">i", partition.index) + blob(batch))
    topics = array([string(topic) + array(entries) for topic, entries in by_topic.items()])
    response = _call(cluster, node, PRODUCE, PRODUCE_VERSION, struct.pack(">hhi", -1, -1, REQUEST_TIMEOUT_MS) + topics)

    acknowledged = []
    for _ in range(response.integer(4)):
        topic = response.string()
        for _ in range(response.integer(4)):
            index, error, _offset, _timestamp = struct.unpack(">ihqq", response.take(22))
            if error == 0:
                acknowledged.append(Partition(topic, index))
    return acknowledged


def used_cores(cluster: Cluster, seconds: float) -> float:
    before_s = cpu_s(cluster)
    time.sleep(seconds)
    return (cpu_s(cluster) - before_s) / seconds


def settle(cluster: Cluster) -> None:
    """Waits until all running replicas are in sync, and each partition has a leader: the preferred one if it runs."""

    def is_settled() -> bool:
        # Listing all partitions would disturb the measurement, so it is rare while the nodes are evidently at work.
        for _ in range(QUIET_WAIT_MAX_S):
            if used_cores(cluster, 1) < QUIET_CORES:
                break
        found = placements(cluster).values()
        return bool(found) and all(placement.is_settled(cluster.nodes) for placement in found)

    until(is_settled, "the leaders have settled", LIMIT_S, pause_s=1)
