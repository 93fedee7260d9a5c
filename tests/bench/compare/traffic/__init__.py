"""Workloads that each isolate one trait of production traffic, in the order of the table.

Each reports a ratio to a reference on the same cluster, which depends less on the machine than a time does.
"""

import sys
from pathlib import Path

from .. import tools
from ..clusters import NODES
from ..distant import Network
from ..load_report import Figure
from ..load_turn import Attempt
from ..load_workloads import TYPICAL_BATCHES, LoadWorkload, stolen
from ..systems import FLOES
from ..volumes import Storage

LIVE_READERS = "-size 150 -conns 1000 -rate 300 -readers 3"
CODECS = ("gzip", "snappy", "lz4", "zstd")
SMALL_PRODUCER = "-topic small -size 150 -conns 100 -rate 300"
BACKFILL = "-topic backfill -codec gzip -records 5000 -spread 4 -conns 3 -window 2"
ROUND_TRIP_MS = 20
DISTANT_LOADS = {
    "12 partitions": "-size 150 -conns 300 -rate 600",
    "1 partition": "-topic one -partitions 1 -size 150 -conns 100 -rate 300",
    "five requests in flight": "-topic one -partitions 1 -conns 1 -records 15",
}
FLOW_MB_PER_S = 10
# A leader has enough partitions to spread them over several connections.
FLOW_LOAD = f"-partitions 48 {TYPICAL_BATCHES}"
START_PARTITIONS = 300
# Three producers have a connection to each node. The limit of 7 GB protects the disk if the consumer is slow.
BUSY = f"-topic busy -partitions {START_PARTITIONS} -conns 9 -idempotent -records 50 -size 10000 -fill 7"
BUSY_LIMIT_S = 120


def _ratio(value: float | None, reference: float | None) -> float | None:
    return value / reference if value is not None and reference else None


def wide_consumers(attempt: Attempt) -> list[Figure]:
    narrow = attempt.load(f"-topic narrow {LIVE_READERS}")
    attempt.create_topic("-topic wide -partitions 1000")
    wide = attempt.load(f"-topic wide -partitions 1000 {LIVE_READERS}")

    return [
        Figure("CPU with 12 partitions", "cores", narrow["node_cores"]),
        Figure("CPU with 1,000", "times that", _ratio(wide["node_cores"], narrow["node_cores"])),
        Figure("end-to-end p50 with 12 partitions", "ms", narrow["read_p50_ms"]),
        Figure("end-to-end p50 with 1,000", "times that", _ratio(wide["read_p50_ms"], narrow["read_p50_ms"])),
    ]


def codecs(attempt: Attempt) -> list[Figure]:
    def cpu_us(codec: str) -> float | None:
        return attempt.load(f"-codec {codec} -conns 300 -records 5 -window 1", warm=1)["cpu_us_per_batch"]

    plain_us = cpu_us("none")
    return [
        Figure("CPU without compression", "µs/batch", plain_us),
        *(Figure(f"CPU with {codec}", "times that", _ratio(cpu_us(codec), plain_us)) for codec in CODECS),
    ]


def backfill(attempt: Attempt) -> list[Figure]:
    small_alone = attempt.load(SMALL_PRODUCER, is_timed=False)
    bulk_alone = attempt.load(BACKFILL, is_timed=False)
    small, bulk = attempt.load_together([SMALL_PRODUCER, BACKFILL], is_timed=False)

    kept = _ratio(bulk["records_per_s"], bulk_alone["records_per_s"])
    return [
        Figure("p50 alone", "ms", small_alone["p50_ms"]),
        Figure("p50 beside the backfill", "times that", _ratio(small["p50_ms"], small_alone["p50_ms"])),
        Figure("the backfill alone", "records/s", bulk_alone["records_per_s"]),
        Figure("the backfill beside the producer", "times that", kept),
        stolen(max(one["stolen_share"] for one in (small_alone, bulk_alone, bulk))),
    ]


def distant_nodes(attempt: Attempt) -> list[Figure]:
    return [
        Figure(f"p50 with {name}", "round trips", _ratio(attempt.load(options)["p50_ms"], ROUND_TRIP_MS))
        for name, options in DISTANT_LOADS.items()
    ]


def limited_flows(attempt: Attempt) -> list[Figure]:
    """Every node is a leader, and sends all its records to each follower."""
    mb_per_s = attempt.load(FLOW_LOAD)["mb_per_s"]
    return [
        Figure("throughput", "MB/s", mb_per_s),
        Figure("from a leader to a follower", "flows", mb_per_s / len(NODES) / FLOW_MB_PER_S),
    ]


def consumer_start(attempt: Attempt) -> list[Figure]:
    attempt.create_topic(f"-topic quiet -partitions {START_PARTITIONS}")
    python = ["env", f"PYTHONPATH={attempt.testbed.librdkafka}", sys.executable]
    program = Path(__file__).with_name("consumer_start.py")

    with attempt.background(BUSY, BUSY_LIMIT_S):
        output = tools.run([*python, str(program), attempt.cluster.bootstrap, "quiet", str(START_PARTITIONS)])

    found = tools.parse_figures(output)
    return [
        Figure("one offset query", "ms", 1000 * found["query_s"]),
        Figure("the start", "times that", _ratio(found["start_s"], found["query_s"])),
    ]


TRAFFIC_WORKLOADS = (
    LoadWorkload("wide-consumers", "three live consumers", wide_consumers, FLOES, needs_new_cluster=True),
    LoadWorkload("codecs", "batches of five JSON records", codecs, FLOES, needs_new_cluster=True),
    LoadWorkload("backfill", "a small producer and a gzip backfill", backfill, FLOES, needs_new_cluster=True),
    LoadWorkload(
        "distant-nodes",
        f"producing with {ROUND_TRIP_MS} ms between nodes",
        distant_nodes,
        FLOES,
        needs_new_cluster=True,
        network=Network(ROUND_TRIP_MS),
        programs=("load", "relay"),
    ),
    LoadWorkload(
        "limited-flows",
        f"producing with {FLOW_MB_PER_S} MB/s per connection between nodes, memory file system",
        limited_flows,
        FLOES,
        needs_new_cluster=True,
        # All three nodes write every record, so one shared disk would be the limit before the flows are.
        storage=Storage.MEMORY,
        network=Network(round_trip_ms=0, flow_mb_per_s=FLOW_MB_PER_S),
        programs=("load", "relay"),
    ),
    LoadWorkload(
        "consumer-start",
        f"a librdkafka consumer of {START_PARTITIONS} partitions on a busy cluster",
        consumer_start,
        FLOES,
        needs_new_cluster=True,
        programs=("load", "librdkafka"),
    ),
)
