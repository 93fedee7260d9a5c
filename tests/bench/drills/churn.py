"""Checks that a node's memory levels off while topics, groups, producers and connections come and go.

Every name is used once, so any state that outlives its topic, group or connection accumulates. The first half of the
run is not judged, because bounded caches and histories are still filling. A run of much less than an hour can
therefore fail without a leak.
"""

import struct
import time
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from launcher.cluster import Cluster, check, until

from .kafka_records import FETCH, FETCH_VERSION, PRODUCE, PRODUCE_VERSION, batch, fetch_body, produce_head, produced
from .kafka_wire import INIT_PRODUCER_ID, Connection, array, string
from .keyed import Options

NODES = (1, 2, 3)
PARTITIONS = 6
CYCLE_S = 1
LEAVE_GROUP = 13
DELETE_GROUPS = 42
# The metadata remembers up to 10,000 deleted groups. At this rate, that history fills once in each quarter of an hour.
GROUPS_PER_CYCLE = 12
# Each cycle deletes six partitions. In a quarter of an hour, this amounts to less than 1 MiB.
GROWTH_KIB_PER_CYCLE_MAX = 1


def memory_levels_off(cluster: Cluster, options: Options) -> None:
    """Memory while topics, groups, producers and connections come and go."""
    cluster.settings += ["groups.initial_rebalance_delay=0ms", "http.records=true"]
    cluster.start(*NODES)

    cycles = 0
    samples_mib: dict[int, list[float]] = {node: [] for node in NODES}
    begun = time.monotonic()
    for minute in range(1, options.minutes + 1):
        first = cycles
        while (now := time.monotonic()) < begun + 60 * minute or cycles == first:
            cycle(cluster, f"churn-{cycles}", NODES[cycles % len(NODES)])
            cycles += 1
            for node in NODES:
                samples_mib[node].append(anonymous_mib(cluster, node))
            time.sleep(max(0, now + CYCLE_S - time.monotonic()))

        sizes = " ".join(f"{median(samples_mib[node][first:]):.1f}" for node in NODES)
        cpu_s = sum(cluster.metrics(node)["process_cpu_seconds_total"] for node in NODES)
        print(f"minute {minute}: {cycles:,} cycles, {cpu_s:.0f} s of CPU, anonymous MiB per node: {sizes}", flush=True)

    growth_kib = max(map(late_growth_kib_per_cycle, samples_mib.values()))
    figure = f"{growth_kib:+.1f} KiB per cycle in the second half, and {GROWTH_KIB_PER_CYCLE_MAX} KiB is allowed"
    check(growth_kib <= GROWTH_KIB_PER_CYCLE_MAX, f"memory keeps growing: {figure}")
    print(f"memory levels off: {figure}", flush=True)


def cycle(cluster: Cluster, name: str, console_node: int) -> None:
    """Creates, uses and deletes a topic and its groups, with new Kafka, native and HTTP connections."""
    cluster.run("topic", "create", name, "--partitions", PARTITIONS)

    with ExitStack() as stack:
        kafka = {node: stack.enter_context(closing(Connection(cluster.address(node, "kafka")))) for node in NODES}
        write_and_read(list(kafka.values()), name)

        for group in (f"{name}-{number}" for number in range(GROUPS_PER_CYCLE)):
            create_and_delete_group(kafka[kafka[console_node].find_coordinator(group)], group, name)

    cluster.http(console_node, f"api/v1/topics/{name}/records?limit=1")
    cluster.run("topic", "delete", name)


def create_and_delete_group(coordinator: Connection, group: str, topic: str) -> None:
    member = coordinator.create_group(group, topic)
    coordinator.call(LEAVE_GROUP, 0, string(group) + string(member)).check(f"leave {group}")

    deleted = coordinator.retried(DELETE_GROUPS, 0, array([string(group)]), 8 + len(string(group)))
    deleted.check(f"delete {group}")


def write_and_read(connections: list[Connection], topic: str) -> None:
    """Writes a record as a new idempotent producer, and fetches it. Only the leader's connection succeeds."""
    initialized = connections[0].retried(INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 60_000), 4)
    initialized.check("InitProducerId")
    records = batch(b"churn", initialized.take(10), 0)
    request = produce_head(topic, 0, len(records)) + records

    def is_written() -> bool:
        return any(produced(one.call(PRODUCE, PRODUCE_VERSION, request))[0] == 0 for one in connections)

    until(is_written, f"{topic} has a record")
    for connection in connections:
        connection.call(FETCH, FETCH_VERSION, fetch_body(topic, {0: 0}))


def anonymous_mib(cluster: Cluster, node: int) -> float:
    status = Path(f"/proc/{cluster.nodes[node].pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) / 1024


def late_growth_kib_per_cycle(samples_mib: list[float]) -> float:
    """Compares the medians of the last two quarters."""
    quarter = len(samples_mib) // 4
    check(quarter > 0, "too few cycles have finished")

    growth_mib = median(samples_mib[-quarter:]) - median(samples_mib[-2 * quarter : -quarter])
    return 1024 * growth_mib / quarter
