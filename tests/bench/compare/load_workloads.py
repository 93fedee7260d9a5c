"""The workloads of the load generator, in the order of the table."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from . import machine, threads
from .clusters import NODES, DefaultFloe, running_nodes
from .distant import Network
from .generator import Result
from .load_report import Figure
from .load_turn import Attempt
from .systems import BROKERS, FLOES, NATS
from .tools import ToolFailed
from .variants import Variant, VariantFloe
from .volumes import Storage

Measure = Callable[[Attempt], list[Figure]]

SINGLE_RECORDS = "-size 150 -conns 300 -window 1"
SPREAD_RECORDS = "-size 150 -conns 18 -window 1 -spread 16"
SPREAD_TITLE = "16 single records per request"
SMALL_BATCHES = "-conns 12 -records 15"
TYPICAL_BATCHES = "-conns 12 -records 125 -spread 4"
LARGE_BATCHES = "-conns 6 -records 500 -window 2"
PACED = "-conns 12 -rate 1000"
# Each of so many partitions gets only a few batches a second, and takes several seconds to reach its steady state.
WIDE_PARTITIONS, WIDE_WARM_FACTOR = 1000, 1.5
COURIERS, COURIERS_WARM_S = 10_000, 3
COURIER_LOAD = f"-size 150 -conns {COURIERS} -rate {COURIERS}"
IDLE_PARTITIONS, IDLE_CONNECTIONS, REPLICAS = 1000, 6000, 3
BACKLOG_GB, BACKLOG_LIMIT_S = 5, 600
# Memory limits the run, so its length is in bytes. The default of --seconds gives 1 GB.
MEMORY_GB_PER_SECOND = 0.25
# The load before a restart lasts this many times --seconds, so that it spans several checkpoints.
RESTART_LOAD_FACTOR, RESTART_LIMIT_S = 5, 600
KAFKA_PROTOCOL = (*BROKERS, "floor")


@dataclass(frozen=True)
class LoadWorkload:
    key: str
    title: str
    measure: Measure
    systems: Sequence[str] = KAFKA_PROTOCOL
    partitions: int = 12
    # Memory that earlier workloads have freed would hide growth, and their data would occupy the page cache.
    needs_new_cluster: bool = False
    # Many disks accept only a burst of some gigabytes at full speed, which an earlier workload would have used up.
    writes_gigabytes: bool = False
    # Its new cluster has default settings and this storage.
    storage: Storage | None = None
    # The nodes of its new cluster are apart.
    network: Network | None = None
    # Its new cluster of Floe differs in this respect.
    variant: Variant | None = None
    # It runs only if --only names it.
    is_on_request: bool = False
    # What it needs from the testbed, besides the servers.
    programs: Sequence[str] = ("load",)

    def has_own_cluster(self, system: str) -> bool:
        """Kafka keeps its cluster, because it does not wait for the disk and would lose its JIT compiler's work."""
        return self.needs_new_cluster or (self.writes_gigabytes and system != "kafka")


def stolen(share: float) -> Figure:
    """For a workload that is not repeated when the host steals CPU time."""
    return Figure("stolen CPU time", "%", round(100 * share))


def _topic(partitions: int) -> str:
    """Workloads share topics, because creating 1,000 partitions takes longer than measuring them."""
    return f"-topic load-{partitions} -partitions {partitions}"


def _flood_figures(attempt: Attempt, result: Result) -> list[Figure]:
    attempt.threads = threads.costs(result)
    return [
        Figure("throughput", "records/s", result["records_per_s"]),
        Figure("CPU", "µs/batch", result["cpu_us_per_batch"]),
    ]


def flood(key: str, title: str, partitions: int, options: str, systems: Sequence[str] = KAFKA_PROTOCOL) -> LoadWorkload:
    def measure(attempt: Attempt) -> list[Figure]:
        if partitions > 12:
            attempt.create_topic(_topic(partitions))
        warm = WIDE_WARM_FACTOR * attempt.seconds if partitions >= WIDE_PARTITIONS else None
        return _flood_figures(attempt, attempt.load(f"{_topic(partitions)} {options}", warm=warm))

    return LoadWorkload(key, f"{title}, {partitions:,} partitions", measure, systems, partitions)


def bulk_flood(key: str, title: str, partitions: int, options: str) -> LoadWorkload:
    return replace(flood(key, title, partitions, options), writes_gigabytes=True)


def spread_variant(key: str, title: str, options: str = "", variant: Variant | None = None, stopped: int = 0) -> LoadWorkload:
    """The workload spread-1000 with one difference, which shows whether a gain there depends on the circumstances."""

    def measure(attempt: Attempt) -> list[Figure]:
        cluster = attempt.cluster
        assert isinstance(cluster, VariantFloe)
        topic = f"{_topic(1000)} {options} {cluster.client_options()}"
        attempt.create_topic(topic)

        for node in NODES[:stopped]:
            cluster.stop(node)
            # This run waits for the new leaders, and lets the nodes finish that work.
            attempt.create_topic(topic, stopped)

        return _flood_figures(attempt, attempt.load(f"{topic} {SPREAD_RECORDS}", stopped=stopped))

    return LoadWorkload(
        f"spread-1000-{key}",
        f"{SPREAD_TITLE}, 1,000 partitions, {title}",
        measure,
        FLOES,
        needs_new_cluster=True,
        variant=variant or Variant(),
        is_on_request=True,
    )


def flood_in_memory(attempt: Attempt) -> list[Figure]:
    """No device counts the writes, so the nodes' metrics do. A first run of half the size is the warm-up."""
    cluster = attempt.cluster
    assert isinstance(cluster, DefaultFloe)
    gb = MEMORY_GB_PER_SECOND * attempt.seconds
    # A journal can grow by as much as the segments.
    needed_gb = 2 * REPLICAS * 1.5 * gb
    if machine.free_gb(cluster.data(1)) < needed_gb:
        raise ToolFailed(f"the memory file system needs {needed_gb:g} GB of free space")

    options = f"{_topic(288)} {TYPICAL_BATCHES}"
    attempt.load(f"{options} -fill {gb / 2}", warm=0, seconds=BACKLOG_LIMIT_S, is_timed=False)
    machine.await_quiet(running_nodes(cluster))

    before_mb = cluster.written_mb()
    result = attempt.load(f"{options} -fill {gb}", warm=0, seconds=BACKLOG_LIMIT_S)
    machine.await_quiet(running_nodes(cluster))
    written_mb = cluster.written_mb() - before_mb

    return [
        *_flood_figures(attempt, result),
        Figure("written per byte of a replica", "bytes", written_mb / REPLICAS / result["acknowledged_mb"]),
    ]


def restart(partitions: int) -> Measure:
    """Like after a power cut, the nodes start without the page cache. Unlike after one, unsynced writes survive."""

    def measure(attempt: Attempt) -> list[Figure]:
        cluster = attempt.cluster
        assert isinstance(cluster, DefaultFloe)
        attempt.create_topic(_topic(partitions))

        options = f"{_topic(partitions)} {SMALL_BATCHES} -spread 16"
        with attempt.killed_under_load(options, attempt.warm or RESTART_LOAD_FACTOR * attempt.seconds):
            for node in NODES:
                machine.evict(cluster.data(node).resolve())

            began, stolen_s = time.monotonic(), machine.stolen_s()
            cluster.start()
            cluster.await_ready(RESTART_LIMIT_S)
            seconds = time.monotonic() - began
            stolen_share = machine.stolen_share(stolen_s, seconds)

        # A ready node may still copy entries from its journal.
        nodes = running_nodes(cluster)
        machine.await_quiet(nodes)
        return [
            Figure("until all nodes are ready", "s", seconds),
            Figure("peak memory of a node", "MB", max(map(machine.peak_memory_mb, nodes))),
            stolen(stolen_share),
        ]

    return measure


def couriers(attempt: Attempt) -> list[Figure]:
    """The warm-up is longer, because NATS pings every new connection after about two seconds."""
    result = attempt.load(f"{_topic(12)} {COURIER_LOAD}", warm=min(COURIERS_WARM_S, attempt.seconds))
    return [
        Figure("p50", "ms", result["p50_ms"]),
        Figure("p99", "ms", result["p99_ms"]),
        Figure("CPU", "µs/batch", result["cpu_us_per_batch"]),
    ]


def live_groups(attempt: Attempt) -> list[Figure]:
    result = attempt.load(f"{_topic(12)} {PACED} -readers 3")
    return [
        Figure("producer p50", "ms", result["p50_ms"]),
        Figure("producer p99", "ms", result["p99_ms"]),
        Figure("end-to-end p50", "ms", result["read_p50_ms"]),
        Figure("end-to-end p99", "ms", result["read_p99_ms"]),
        Figure("CPU", "µs/batch", result["cpu_us_per_batch"]),
    ]


def backlog(attempt: Attempt) -> list[Figure]:
    """Reads twice: with whatever the nodes have left in the page cache, and after their files are evicted from it."""
    attempt.load(f"{_topic(12)} {LARGE_BATCHES} -fill {BACKLOG_GB}", warm=0, seconds=BACKLOG_LIMIT_S, is_timed=False)
    alone = attempt.load(f"{_topic(12)} {PACED}", is_timed=False)

    catch_up = f"{_topic(12)} {PACED} -catch-up"
    first = attempt.load(catch_up, warm=0.5, seconds=BACKLOG_LIMIT_S, is_timed=False)
    machine.evict(attempt.cluster.directory)
    cold = attempt.load(catch_up, warm=0.5, seconds=BACKLOG_LIMIT_S, is_timed=False)

    return [
        Figure("producer p99 without the consumer", "ms", alone["p99_ms"]),
        Figure("consumer throughput", "MB/s", first["backlog_mb_per_s"]),
        Figure("producer p99", "ms", first["p99_ms"]),
        Figure("consumer throughput from disk", "MB/s", cold["backlog_mb_per_s"]),
        Figure("producer p99 during reads from disk", "ms", cold["p99_ms"]),
        stolen(max(one["stolen_share"] for one in (alone, first, cold))),
    ]


def _warm_up(attempt: Attempt) -> None:
    """Allocates what a node needs only once, so that it is not attributed to replicas or connections."""
    attempt.load(f"{_topic(12)} -size 150 -conns 12 -rate 100", warm=0, seconds=1, is_timed=False)


def replica_memory(attempt: Attempt) -> list[Figure]:
    """The load generator writes one record to each partition. The partitions are then idle for five seconds."""
    _warm_up(attempt)
    options = f"{_topic(IDLE_PARTITIONS)} -size 150 -conns 1 -rate 1"
    result = attempt.load(options, warm=0, seconds=5, is_timed=False)
    grown = result["memory_at_end"] - result["memory_at_start"]
    return [Figure("memory", "KB", grown / (IDLE_PARTITIONS * REPLICAS) / 1000)]


def connection_memory(attempt: Attempt) -> list[Figure]:
    """Both figures count from the memory before the first connections, because the couriers reuse what those freed."""
    _warm_up(attempt)
    once = f"{_topic(12)} -size 150 -conns {IDLE_CONNECTIONS} -rate {IDLE_CONNECTIONS // 2}"
    idle = attempt.load(once, warm=0, seconds=2, is_timed=False)
    busy = attempt.load(f"{_topic(12)} {COURIER_LOAD}", warm=0, seconds=5, is_timed=False)
    before = idle["memory_before_connecting"]
    return [
        Figure("memory when idle", "KB", (idle["memory_at_end"] - before) / IDLE_CONNECTIONS / 1000),
        Figure("memory of a courier", "KB", (busy["memory_at_end"] - before) / COURIERS / 1000),
    ]


def warm_up_kafka(attempt: Attempt) -> None:
    """Lets the JIT compiler see each kind of request. A second topic makes it compile again, but later ones do not."""
    for topic, options, length in (
        ("warm", f"{SMALL_BATCHES} -spread 4", 1),
        ("load-12", f"{PACED} -readers 3", 1),
        ("load-12", f"{SINGLE_RECORDS} -idempotent", 2),
        ("load-12", SINGLE_RECORDS, 2),
        ("load-12", f"{SMALL_BATCHES} -spread 4 -idempotent", 1),
    ):
        attempt.load(f"-topic {topic} {options}", warm=0, seconds=length * attempt.seconds, is_timed=False)


LOAD_WORKLOADS = (
    bulk_flood("500k-12", "500 KiB batches", 12, LARGE_BATCHES),
    bulk_flood("125k-288", "125 KiB batches", 288, TYPICAL_BATCHES),
    LoadWorkload(
        "125k-288-memory",
        "125 KiB batches, 288 partitions, memory file system",
        flood_in_memory,
        FLOES,
        needs_new_cluster=True,
        storage=Storage.MEMORY,
    ),
    bulk_flood("15k-12", "15 KiB batches", 12, f"{SMALL_BATCHES} -spread 4"),
    bulk_flood("15k-12-idempotent", "idempotent 15 KiB batches", 12, f"{SMALL_BATCHES} -spread 4 -idempotent"),
    bulk_flood("15k-100", "15 KiB batches", 100, f"{SMALL_BATCHES} -spread 16"),
    bulk_flood("15k-1000", "15 KiB batches", 1000, f"{SMALL_BATCHES} -spread 16"),
    flood("single-12", "single records", 12, SINGLE_RECORDS, (*KAFKA_PROTOCOL, *NATS)),
    flood("single-12-idempotent", "idempotent single records", 12, f"{SINGLE_RECORDS} -idempotent"),
    flood("single-1000", "single records", 1000, SINGLE_RECORDS),
    flood("spread-1000", SPREAD_TITLE, 1000, SPREAD_RECORDS),
    spread_variant("node-down", "one node down", stopped=1),
    spread_variant("idempotent", "idempotent", "-idempotent"),
    spread_variant("tls", "TLS", variant=Variant(has_tls=True)),
    spread_variant("key-index", "key index", "-indexed"),
    spread_variant("four-threads", "four threads", variant=Variant(("node.threads=4",))),
    LoadWorkload("couriers", f"{COURIERS:,} couriers, one record a second each", couriers, (*KAFKA_PROTOCOL, *NATS)),
    # Kafka is overloaded at this rate of unbatched records on a small machine, so a ratio would mislead.
    LoadWorkload("live-groups", "three groups reading live at 1,000 records/s", live_groups, FLOES),
    LoadWorkload("backlog", f"a consumer that starts {BACKLOG_GB} GB behind", backlog, FLOES, needs_new_cluster=True),
    LoadWorkload(
        "restart-1000",
        "all nodes are killed under load, 1,000 partitions",
        restart(1000),
        FLOES,
        needs_new_cluster=True,
        storage=Storage.DISK,
    ),
    # The resident memory of the other systems reflects their garbage collectors more than their data.
    LoadWorkload("replica-memory", "an idle replica", replica_memory, FLOES, needs_new_cluster=True),
    LoadWorkload("connection-memory", "a connection", connection_memory, FLOES, needs_new_cluster=True),
)


def schedule(workloads: Sequence[LoadWorkload], system: str) -> tuple[list[LoadWorkload], list[LoadWorkload]]:
    """Returns the system's workloads that share a cluster, and those that need their own.

    The shared ones run in ascending order of partitions, so that no workload pays for a larger idle topic. Among
    those with equal partitions the last row runs first, which puts the latency workloads before the bulk writes.
    """
    own = [one for one in workloads if system in one.systems]
    shared = [one for one in reversed(own) if not one.has_own_cluster(system)]
    return sorted(shared, key=lambda one: one.partitions), [one for one in own if one.has_own_cluster(system)]
