"""Measures the scrub's effect on producers."""

import statistics
import time

from .cluster import Cluster, check, until
from .figures import MB, Goals, Steal, say

NODES = (1, 2, 3)
ROUNDS, ROUND_S = 5, 7
RECORDS = 300_000
# With these records, the period makes each node scrub as fast as one with more than a terabyte does by default.
BUSY_PERIOD, IDLE_PERIOD = "120s", "3650d"
SCRUBBED = "floe_storage_scrub_bytes_total"


def latency(cluster: Cluster) -> None:
    """producer latency while the scrub reads at the rate of a node with a terabyte"""
    cluster.start(*NODES)
    cluster.fill("old", 3, RECORDS)
    steal, settings = Steal(), list(cluster.settings)

    def scrubbed_bytes() -> float:
        return min(cluster.metrics(node)[SCRUBBED] for node in NODES)

    def measure(title: str, period: str) -> tuple[float, float]:
        """Returns the p99 in milliseconds, and the scrub's bytes per second on each node."""
        for node in NODES:
            cluster.stop(node)
            (cluster.data_directory(node) / "scrub").unlink(missing_ok=True)
        cluster.settings = [*settings, f"storage.scrub_period={period}"]
        cluster.start(*NODES)
        # Both kinds of measurement start equally long after the restart.
        time.sleep(3)
        until(lambda: period == IDLE_PERIOD or scrubbed_bytes() > 0, "the scrub has started")
        with cluster.writing(title) as report:
            before = scrubbed_bytes()
            time.sleep(ROUND_S)
            rate = (scrubbed_bytes() - before) / ROUND_S
        return report["p99_ms"], rate

    ratios = []
    for _ in range(ROUNDS):
        alone_ms, idle_rate = measure("without the scrub", IDLE_PERIOD)
        scrubbing_ms, rate = measure("with the scrub", BUSY_PERIOD)
        say(f"each node scrubbed {rate / MB:.1f} MB/s")
        check(idle_rate == 0 < rate, "the scrub did not run in exactly one of the two measurements")
        ratios.append(scrubbing_ms / alone_ms)
    goals = Goals()
    goals.at_most(f"p99 with the scrub ({steal})", statistics.median(ratios), 1.1, "times the p99 without it")
    goals.check()
