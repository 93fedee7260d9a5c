"""The workloads in which each node has its own slow volume, in the order of the table.

Throughput counts only the values of acknowledged records. Written bytes are counted at the block devices, so they
include journals, indexes and the file system's metadata. The CPU is not meant to be the limit, so the time that the
host steals is reported, and does not cause a repetition.
"""

import time
from collections.abc import Sequence
from dataclasses import replace

from launcher.cluster import until

from . import machine
from .clusters import DefaultFloe, Kafka, running_nodes
from .generator import Result
from .load_report import Figure
from .load_turn import Attempt
from .load_workloads import LARGE_BATCHES, REPLICAS, SMALL_BATCHES, LoadWorkload, Measure, restart, stolen
from .systems import BROKERS, FLOES
from .volumes import MB_PER_S, SLOW_MB_PER_S, Storage

RECOVERING_NODE, RECOVERY_LIMIT_S = 3, 600
# The clock starts when the volume has received this share of the backlog, which excludes the start of the process.
UNTIMED_SHARE = 0.25
# About as many batches are in flight as in the even load on 1,000 partitions.
SKEWED = "-conns 36 -records 15 -spread 5 -partitions 1000 -hot 20"
SPREAD = f"{SMALL_BATCHES} -spread 16 -partitions 1000"
WIDE = f"{SMALL_BATCHES} -spread 16 -partitions 5000"
# Together, these connections keep more than two seconds of a volume's writes in flight.
DEEP_FLOOD = "-conns 9 -records 500 -window 16"
SMALL_BATCHES_PER_S = 17
SMALL_PRODUCER = f"-conns 1 -idempotent -size 14700 -rate {SMALL_BATCHES_PER_S}"


def _figures(mb_per_s: float, written_mb_per_s: float, volume_mb_per_s: float = MB_PER_S) -> list[Figure]:
    """The arguments are those of one node."""
    return [
        Figure("throughput", "MB/s", mb_per_s),
        Figure("share of the volume's rate", "%", 100 * mb_per_s / volume_mb_per_s),
        Figure("written per byte of a replica", "bytes", written_mb_per_s / mb_per_s if mb_per_s else None),
    ]


def _device_writes(result: Result) -> list[Figure]:
    writes_per_s = result["writes_per_s"] / REPLICAS
    return [
        Figure("writes to a volume", "per s", writes_per_s),
        Figure("writes for the records", "per MB", writes_per_s / result["mb_per_s"] if result["mb_per_s"] else None),
    ]


def flood(options: str, counts_writes: bool = False, volume_mb_per_s: float = MB_PER_S) -> Measure:
    def measure(attempt: Attempt) -> list[Figure]:
        devices = ",".join(volume.device for volume in attempt.volumes.values())
        result = attempt.load(f"{options} -devices {devices}", is_timed=False)
        slowest = result["slowest_share"]
        return [
            *_figures(result["mb_per_s"], result["written_mb_per_s"] / REPLICAS, volume_mb_per_s),
            *(_device_writes(result) if counts_writes else []),
            Figure("longest wait", "s", result["longest_wait_s"]),
            Figure("slowest producer", "% of the mean", None if slowest is None else 100 * slowest),
            Figure("elections", "count", result["elections"]),
            stolen(result["stolen_share"]),
        ]

    return measure


def small_producer(attempt: Attempt) -> list[Figure]:
    """It shares its partition with the flood, and has at most five requests in flight, so long waits make it fall behind."""
    small, large = attempt.load_together([SMALL_PRODUCER, DEEP_FLOOD], is_timed=False)
    return [
        Figure("its throughput", "% of what it offers", 100 * small["records_per_s"] / SMALL_BATCHES_PER_S),
        Figure("its longest wait", "s", small["longest_wait_s"]),
        Figure("the flood's share of the volume's rate", "%", 100 * large["mb_per_s"] / MB_PER_S),
        stolen(small["stolen_share"]),
    ]


def recovery(attempt: Attempt) -> list[Figure]:
    """A node of an idle cluster restarts, and copies what its volume could write in half of a measurement's time."""
    cluster, volume = attempt.cluster, attempt.volumes[RECOVERING_NODE]
    assert isinstance(cluster, DefaultFloe | Kafka)

    def await_stored(mb: float) -> None:
        def has_caught_up() -> bool:
            running_nodes(cluster)
            return cluster.has_caught_up(RECOVERING_NODE, mb)

        until(has_caught_up, f"node {RECOVERING_NODE} has caught up", RECOVERY_LIMIT_S)
        machine.settle(volume.data)

    stored_mb = attempt.load(LARGE_BATCHES, warm=0, seconds=attempt.warm, is_timed=False)["acknowledged_mb"]
    await_stored(stored_mb)
    cluster.stop(RECOVERING_NODE)
    fill = f"{LARGE_BATCHES} -fill {MB_PER_S * attempt.seconds / 2 / 1000}"
    missing_mb = attempt.load(fill, warm=0, seconds=RECOVERY_LIMIT_S, is_timed=False, stopped=1)["acknowledged_mb"]
    for each in attempt.volumes.values():
        machine.settle(each.data)

    before_mb = volume.written_mb()
    cluster.start()
    until(lambda: volume.written_mb() - before_mb >= UNTIMED_SHARE * missing_mb, "the recovery is under way")
    began, began_mb, stolen_s = time.monotonic(), volume.written_mb(), machine.stolen_s()
    await_stored(stored_mb + missing_mb)
    seconds, ended_mb = time.monotonic() - began, volume.written_mb()
    # An idle volume saves up for a burst of two seconds' worth of writes, which a longer recovery could not sustain.
    written_mb_per_s = min(MB_PER_S, (ended_mb - began_mb) / seconds)
    mb_per_s = written_mb_per_s * missing_mb / (ended_mb - before_mb)
    return [*_figures(mb_per_s, written_mb_per_s), stolen(machine.stolen_share(stolen_s, seconds))]


def _workload(key: str, title: str, measure: Measure, systems: Sequence[str] = BROKERS) -> LoadWorkload:
    return LoadWorkload(f"disk-{key}", title, measure, systems, needs_new_cluster=True, storage=Storage.VOLUMES)


def _serial_workload(key: str, title: str, measure: Measure) -> LoadWorkload:
    """Kafka is omitted, because it gave no result within several minutes."""
    workload = _workload(key, f"{title}, one request at a time", measure, FLOES)
    return replace(workload, storage=Storage.SERIAL_VOLUMES)


def _saturated_workload(key: str, title: str, options: str) -> LoadWorkload:
    """Its volumes are so slow that no system lacks CPU time."""
    workload = _workload(key, f"{title}, volumes of {SLOW_MB_PER_S} MB/s", flood(options, volume_mb_per_s=SLOW_MB_PER_S))
    return replace(workload, storage=Storage.SLOW_VOLUMES)


DISK_WORKLOADS = (
    _workload("500k-12", "500 KiB batches, 12 partitions", flood(LARGE_BATCHES)),
    _workload("15k-12", "15 KiB batches, 12 partitions", flood(f"{SMALL_BATCHES} -spread 4")),
    _workload("15k-1000", "15 KiB batches, 1,000 partitions", flood(SPREAD)),
    _saturated_workload("15k-1000-saturated", "15 KiB batches, 1,000 partitions", SPREAD),
    _serial_workload("15k-5000", "15 KiB batches, 5,000 partitions", flood(WIDE, counts_writes=True)),
    _workload("skewed-1000", "15 KiB batches, four fifths in 20 of 1,000 partitions", flood(SKEWED)),
    _workload("small-producer", "a producer of 0.25 MB/s beside a flood", small_producer, FLOES),
    _workload("recovery", "recovery of a replica", recovery),
    _serial_workload("restart-5000", "all nodes are killed under load, 5,000 partitions", restart(5000)),
)
