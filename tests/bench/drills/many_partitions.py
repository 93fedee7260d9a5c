"""Checks that a request costs what it names, and not what the cluster contains.

The drill times the same requests before and after the cluster grows from 100 to 10,000 partitions. It then runs
commits, heartbeats, metadata refreshes and scrapes together at fixed rates, beside a producer.
"""

import struct
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from launcher.cluster import Cluster, check, until

from .figures import Goals, say
from .kafka_records import PRODUCE, PRODUCE_VERSION, batch, produce_head, produced
from .kafka_wire import OFFSET_COMMIT, TIMEOUT_S, Connection, Response, array, string
from .scale import connect, cpu_s, is_idle

LIST_OFFSETS, METADATA, OFFSET_FETCH, HEARTBEAT, DESCRIBE_CONFIGS, CREATE_PARTITIONS = 2, 3, 9, 12, 32, 37
WIDE_TOPIC, SMALL_TOPIC = "wide", "small-0"
WIDE_PARTITIONS, SMALL_TOPICS, GROUPS = 9_500, 500, 100
PARTITIONS_PER_GROUP = WIDE_PARTITIONS // GROUPS
GROWTH_STEP = 500
SAMPLES, SAMPLE_S, MIXED_S = 2, 0.4, 10
# A scan of the partitions costs 20 times as much. The samples include the background work of the larger cluster.
GROWTH_MAX = 3

# Sends one request. The argument counts the calls.
Request = Callable[[int], object]


def of_wide_topic(partitions: Sequence[bytes]) -> bytes:
    return array([string(WIDE_TOPIC) + array(partitions)])


def check_first_partition(response: Response, what: str, skip_bytes: int = 0) -> None:
    """Checks the error code that follows the index of the first partition and `skip_bytes` more."""
    response.take(len(of_wide_topic([])) + 4 + skip_bytes)
    response.check(what)


class Group:
    """A consumer group with one member, which has its own connection to the coordinator."""

    def __init__(self, cluster: Cluster, any_node: Connection, number: int) -> None:
        self.name = f"group-{number}"
        self.partitions = range(number * PARTITIONS_PER_GROUP, (number + 1) * PARTITIONS_PER_GROUP)
        self.cluster = cluster
        self.any_node = any_node
        self.connect()
        self.identity = self.coordinator.join_group(self.name, WIDE_TOPIC).identity

    def connect(self) -> None:
        self.coordinator = Connection(self.cluster.address(self.any_node.find_coordinator(self.name), "kafka"))

    def commit(self, partitions: Sequence[int]) -> None:
        offsets = of_wide_topic([struct.pack(">iqh", partition, 0, 0) for partition in partitions])
        response = self.coordinator.call(OFFSET_COMMIT, 2, self.identity + struct.pack(">q", -1) + offsets)
        check_first_partition(response, "OffsetCommit")

    def fetch_offset(self) -> None:
        response = self.coordinator.call(OFFSET_FETCH, 1, string(self.name) + of_wide_topic([bytes(4)]))
        check_first_partition(response, "OffsetFetch", skip_bytes=10)

    def heartbeat(self) -> None:
        self.coordinator.call(HEARTBEAT, 0, self.identity).check("Heartbeat")


def small_requests(leader: Connection, groups: Sequence[Group]) -> dict[str, Request]:
    """Requests that name at most one partition. `leader` leads partition 0 of the wide topic."""
    records = batch(b"value")
    produce = produce_head(WIDE_TOPIC, 0, len(records)) + records
    end_offset = struct.pack(">i", -1) + of_wide_topic([struct.pack(">iq", 0, -1)])
    # Each request waits 10 ms for the controller, so with one lookup the sample would show only background work.
    settings = array([b"\2" + string(WIDE_TOPIC) + struct.pack(">i", -1)] * 500) + b"\0"

    return {
        "OffsetCommit": lambda turn: groups[turn % GROUPS].commit([0]),
        "OffsetFetch": lambda turn: groups[turn % GROUPS].fetch_offset(),
        "Heartbeat": lambda turn: groups[turn % GROUPS].heartbeat(),
        "FindCoordinator": lambda turn: leader.find_coordinator(groups[turn % GROUPS].name),
        "Metadata of a small topic": lambda _: leader.call(METADATA, 1, array([string(SMALL_TOPIC)])),
        "DescribeConfigs with 500 lookups": lambda _: leader.call(DESCRIBE_CONFIGS, 1, settings),
        "ListOffsets": lambda _: check_first_partition(leader.call(LIST_OFFSETS, 1, end_offset), "ListOffsets"),
        "Produce": lambda _: check(produced(leader.call(PRODUCE, PRODUCE_VERSION, produce))[0] == 0, "Produce failed"),
    }


def cost_us(cluster: Cluster, request: Request) -> float:
    """The CPU time that all nodes spend on one request."""
    before_s = cpu_s(cluster)
    deadline = time.monotonic() + SAMPLE_S
    count = 0
    while time.monotonic() < deadline:
        request(count)
        count += 1
    return (cpu_s(cluster) - before_s) / count * 1e6


def small_costs_us(cluster: Cluster, groups: Sequence[Group]) -> dict[str, float]:
    node = cluster.ask("topic", "describe", WIDE_TOPIC)["partitions"][0]["leader"]
    with closing(Connection(cluster.address(node, "kafka"))) as leader:
        requests = small_requests(leader, groups)
        samples = [{name: cost_us(cluster, request) for name, request in requests.items()} for _ in range(SAMPLES)]

    # A checkpoint can fall into any one sample.
    return {name: min(sample[name] for sample in samples) for name in requests}


def grow(any_node: Connection) -> None:
    for number in range(1, SMALL_TOPICS):
        any_node.create_topic(f"small-{number}")

    for count in range(GROWTH_STEP, WIDE_PARTITIONS + 1, GROWTH_STEP):
        topic = string(WIDE_TOPIC) + struct.pack(">ii", count, -1)
        response = any_node.call(CREATE_PARTITIONS, 0, array([topic]) + struct.pack(">i?", TIMEOUT_S * 1000, False))
        response.take(8)
        response.check(f"add partitions to {response.string()}")


def repeat(request: Request, per_second: float) -> None:
    begun = time.monotonic()
    for turn in range(round(MIXED_S * per_second)):
        time.sleep(max(begun + turn / per_second - time.monotonic(), 0))
        request(turn)


def run_mixed(cluster: Cluster, groups: Sequence[Group], refresh: Request, scrape: Request) -> None:
    def consume(turn: int) -> None:
        group = groups[turn % GROUPS]
        group.commit(group.partitions)
        group.heartbeat()

    with cluster.writing("a producer beside the mixed load"), ThreadPoolExecutor(3) as pool:
        begun = time.monotonic()
        before_s = cpu_s(cluster)
        list(pool.map(repeat, [consume, refresh, scrape], [GROUPS, 3, 0.6]))
        elapsed_s = time.monotonic() - begun
        say(f"mixed load: {cpu_s(cluster) - before_s:.2f} s of CPU time in {elapsed_s:.1f} s")


def request_costs(cluster: Cluster) -> None:
    """the cost of requests with 10,000 partitions, 100 committing groups, metadata refreshes and scrapes"""
    cluster.settings.append("groups.initial_rebalance_delay=0s")
    cluster.start(1, 2, 3)
    cluster.run("topic", "create", WIDE_TOPIC, "--partitions", 99)
    admin = Connection(cluster.address(1, "kafka"))
    admin.create_topic(SMALL_TOPIC)
    groups = [Group(cluster, admin, number) for number in range(GROUPS)]

    until(lambda: is_idle(cluster), "the nodes are idle")
    few_us = small_costs_us(cluster, groups)

    grow(admin)
    until(lambda: is_idle(cluster), "the nodes are idle")
    for group in groups:
        # A small machine is so busy with the new partitions that coordinators can move.
        group.coordinator.close()
        group.connect()
        group.commit(group.partitions)
    many_us = small_costs_us(cluster, groups)

    goals = Goals()
    for name, before_us in few_us.items():
        what = f"{name}, from {before_us:,.0f} to {many_us[name]:,.0f} µs of CPU time"
        goals.at_most(what, many_us[name] / before_us, GROWTH_MAX, "times")

    nodes = connect(cluster, as_admin=False)

    def refresh(turn: int) -> None:
        nodes[turn % 3 + 1].call(METADATA, 1, struct.pack(">i", -1))

    def scrape(turn: int) -> None:
        cluster.http(turn % 3 + 1, "metrics")

    say(f"Metadata of all topics: {cost_us(cluster, refresh) / 1000:.1f} ms of CPU time")
    say(f"a scrape: {cost_us(cluster, scrape) / 1000:.1f} ms of CPU time")
    run_mixed(cluster, groups, refresh, scrape)
    goals.check()
