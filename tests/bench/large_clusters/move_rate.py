"""Measures how many empty or small replicas a drain moves per second, and what that costs a producer."""

import time

from launcher import NODES
from launcher.cluster import Cluster, check

from ..drills.figures import Goals, Steal, say
from .partitions import create_topics, settle

TOPIC = "moved"
DRAINED_NODE, NEW_NODE = 3, 4
# This gives a 99th percentile within seconds, and keeps the producer's own replicas small.
RECORDS_PER_S = 200
BASELINE_S = 10
REPLICAS_PER_S_MIN = 30


def measure(cluster: Cluster, partitions: int, replica_kib: int | None) -> None:
    """the rate at which a drain moves empty or small replicas to one node"""
    cluster.start(*NODES)
    create_topics(cluster, [TOPIC], partitions)
    if replica_kib:
        cluster.fill(TOPIC, partitions, partitions * replica_kib)
    cluster.start(NEW_NODE)
    settle(cluster)

    with cluster.writing("before", RECORDS_PER_S) as before:
        time.sleep(BASELINE_S)

    replicas = cluster.count(DRAINED_NODE, "copies")
    steal = Steal()
    with cluster.writing("the drain", RECORDS_PER_S) as during:
        begun = time.monotonic()
        cluster.run("node", "drain", DRAINED_NODE)
        took_s = time.monotonic() - begun
    check(cluster.count(DRAINED_NODE, "copies") == 0, "the drain did not complete")
    say(f"p99 during the drain is {during['p99_ms'] / before['p99_ms']:.2f} times the p99 before; {steal}")

    goals = Goals()
    goals.at_least(f"{replicas:,} replicas in {took_s:.1f} s", replicas / took_s, REPLICAS_PER_S_MIN, "a second")
    cluster.check_records()
    if replica_kib:
        cluster.check_records(TOPIC, partitions * replica_kib)
    goals.check()
