"""Compares the latency of a consumer that reads from a follower with that of one that reads from the leader."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from launcher.cluster import Cluster, check, until

from . import figures, kafka_records
from .kafka_records import FETCH, FETCH_VERSION, PRODUCE, PRODUCE_VERSION, Fetched
from .kafka_wire import Connection

TOPIC = "nearby"
# The delay of a commit position depends on the interval between records, so several rates are measured.
RATES_PER_S, ROUND_S = (2, 50, 500), 15
ADDED_MS_MAX = 20


def latency(cluster: Cluster) -> None:
    """the latency that fetching from a follower adds"""
    common = cluster.settings
    for node in (1, 2, 3):
        cluster.settings = [*common, f"node.rack={rack(node)}"]
        cluster.launch(node)
    until(lambda: all(map(cluster.is_ready, cluster.nodes)), "the nodes are ready")
    cluster.run("topic", "create", TOPIC, "--partitions", 1)
    leader = int(cluster.ask("topic", "describe", TOPIC)["partitions"][0]["leader"])
    follower = leader % 3 + 1
    with closing(Connection(cluster.address(leader, "kafka"))) as connection:
        until(lambda: fetch(connection, 0, follower).preferred_replica == follower, "the leader redirects")
    with closing(Connection(cluster.address(follower, "kafka"))) as connection:
        until(lambda: fetch(connection, 0, follower).is_served, "the follower serves")

    goals, first = figures.Goals(), 0
    for rate in RATES_PER_S:
        offsets = range(first, first + rate * ROUND_S)
        first = offsets.stop
        with ThreadPoolExecutor(2) as pool:
            readers = [pool.submit(consume, cluster, node, offsets) for node in (leader, follower)]
            sent = produce(cluster, leader, offsets, rate)
            direct, nearby = (reader.result() for reader in readers)
        (direct_p50, direct_p99), (nearby_p50, nearby_p99) = (percentiles_ms(sent, at) for at in (direct, nearby))
        figures.say(
            f"{rate} records/s: leader p50 {direct_p50:.1f} ms, p99 {direct_p99:.1f} ms; "
            f"follower p50 {nearby_p50:.1f} ms, p99 {nearby_p99:.1f} ms"
        )
        goals.at_most(f"added p99 latency at {rate} records/s", nearby_p99 - direct_p99, ADDED_MS_MAX, "ms")
    ended_s = until(lambda: cluster.metrics(follower)["floe_read_leases"] == 0, "the lease has ended")
    figures.say(f"the lease ended {ended_s:.0f} s after the last fetch")
    goals.check()


def rack(node: int) -> str:
    return f"zone-{node}"


def fetch(connection: Connection, offset: int, near_node: int) -> Fetched:
    body = kafka_records.fetch_body(TOPIC, {0: offset}, rack(near_node))
    return kafka_records.fetched(connection.call(FETCH, FETCH_VERSION, body))[0]


def produce(cluster: Cluster, leader: int, offsets: range, rate_per_s: int) -> list[float]:
    """Returns the time at which each record was sent."""
    batch = kafka_records.batch(bytes(100))
    body, sent = kafka_records.produce_head(TOPIC, 0, len(batch)) + batch, []
    with closing(Connection(cluster.address(leader, "kafka"))) as connection:
        begun = time.monotonic()
        for count, offset in enumerate(offsets, 1):
            time.sleep(max(begun + count / rate_per_s - time.monotonic(), 0))
            sent.append(time.monotonic())
            outcome = kafka_records.produced(connection.call(PRODUCE, PRODUCE_VERSION, body))
            check(outcome == (0, offset), f"record {offset} was answered with error and offset {outcome}")
    return sent


def consume(cluster: Cluster, node: int, offsets: range) -> list[float]:
    """Returns the time at which each record arrived."""
    arrived: list[float] = []
    deadline = time.monotonic() + 10 * ROUND_S
    with closing(Connection(cluster.address(node, "kafka"))) as connection:
        while (position := offsets.start + len(arrived)) < offsets.stop:
            response = fetch(connection, position, node)
            check(response.is_served, f"node {node} did not serve a fetch: {response}")
            check(time.monotonic() < deadline, f"node {node} did not return record {position}")
            arrived += [time.monotonic()] * ((response.next_offset or position) - position)
    return arrived


def percentiles_ms(sent: list[float], arrived: list[float]) -> tuple[float, float]:
    latencies_ms = [(end - start) * 1000 for start, end in zip(sent, arrived, strict=True)]
    cuts = statistics.quantiles(latencies_ms, n=100, method="inclusive")
    return cuts[49], cuts[98]
