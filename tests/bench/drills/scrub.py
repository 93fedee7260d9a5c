"""Measures the scrub's effect on producers.

The load, the scrub's rate and the statistic are those of ADR 61. A few stalls of the disk decide the p99 of a whole
run, so the drill compares the medians of the p99 of many short intervals. Switching the scrub takes a restart, so the
drill switches less often than the ADR's instrumented build, and is more sensitive to other load on the machine.
"""

import statistics
import time

from launcher.cluster import LIVE_TOPIC, Cluster, check, until

from .figures import MB, Goals, Steal, say

NODES = (1, 2, 3)
ROUNDS, INTERVALS = 4, 7
RECORDS_PER_S = 600
RECORDS = 300_000
# With these records, the period makes each node scrub about 4 MB/s, as one with a terabyte does by default.
BUSY_PERIOD, IDLE_PERIOD = "200s", "3650d"
SCRUBBED = "floe_storage_scrub_bytes_total"


def latency(cluster: Cluster) -> None:
    """producer latency while the scrub reads at the rate of a node with a terabyte"""
    cluster.start(*NODES)
    cluster.fill("old", 3, RECORDS)
    steal, settings = Steal(), list(cluster.settings)

    def scrubbed_bytes() -> float:
        return min(cluster.metrics(node)[SCRUBBED] for node in NODES)

    def interval_p99_ms() -> float:
        load = ("--topic", LIVE_TOPIC, "--partitions", 12, "--rate", RECORDS_PER_S)
        return float(cluster.ask("bench", "latency", *load, "--duration", "1s")["p99_ms"])

    def measure(period: str) -> list[float]:
        """Returns the p99 of each interval, in milliseconds."""
        for node in NODES:
            cluster.stop(node)
            (cluster.data_directory(node) / "scrub").unlink(missing_ok=True)
        cluster.settings = [*settings, f"storage.scrub_period={period}"]
        cluster.start(*NODES)
        # Both kinds of measurement start equally long after the restart.
        time.sleep(3)
        until(lambda: period == IDLE_PERIOD or scrubbed_bytes() > 0, "the scrub has started")
        before, began = scrubbed_bytes(), time.monotonic()
        intervals = [interval_p99_ms() for _ in range(INTERVALS)]
        rate = (scrubbed_bytes() - before) / (time.monotonic() - began)
        say(f"each node scrubbed {rate / MB:.1f} MB/s; median p99 {statistics.median(intervals):.2f} ms")
        check((rate > 0) == (period == BUSY_PERIOD), f"the scrub's rate does not match a period of {period}")
        return intervals

    p99_ms: dict[str, list[float]] = {IDLE_PERIOD: [], BUSY_PERIOD: []}
    # This order cancels a steady drift in the machine's speed.
    for period in (IDLE_PERIOD, BUSY_PERIOD, BUSY_PERIOD, IDLE_PERIOD) * ROUNDS:
        p99_ms[period] += measure(period)
    ratio = statistics.median(p99_ms[BUSY_PERIOD]) / statistics.median(p99_ms[IDLE_PERIOD])
    goals = Goals()
    goals.at_most(f"p99 with the scrub ({steal})", ratio, 1.1, "times the p99 without it")
    goals.check()
