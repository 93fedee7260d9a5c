"""Checks that `floe cluster balance` relieves a node that leads most of the traffic, and that the result lasts.

The counts of replicas and leaders are even from the start, so a planner that ignores traffic fails this drill.
"""

import itertools
import statistics
import time
from collections.abc import Callable

from launcher.cluster import LIVE_TOPIC, Cluster

from ..drills.figures import MB, Goals, sampling, say
from ..drills.kafka_records import batch
from .partitions import create_topics, placements, settle, write

NODES = range(1, 10)
RACKS = 3
TOPIC = "skewed"
HOT_PARTITIONS = 30
# Each round writes to all 30 hot partitions, and to 60 of the 240 cold ones. With their headers, the hot batches
# are eight times as large, so they have four fifths of the bytes.
COLD_PER_ROUND = 60
HOT_VALUE_BYTES, COLD_VALUE_BYTES = 16_312, 1_978
ROUND_PAUSE_S = 0.2
# The producer that measures latency must add next to no traffic.
RECORDS_PER_S = 12
RATIO_MAX = 1.3


def skewed_load(cluster: Cluster) -> Callable[[], None]:
    """Returns a function that writes one round. The hot partitions are those of the node that leads the most."""
    placed = placements(cluster, [TOPIC])
    hot_node = statistics.mode(placement.leader for placement in placed.values())
    hot = [partition for partition in placed if placed[partition].leader == hot_node][:HOT_PARTITIONS]
    cold = itertools.cycle([partition for partition in placed if partition not in hot])
    say(f"node {hot_node} leads the {len(hot)} hot partitions")

    hot_batches = dict.fromkeys(hot, batch(bytes(HOT_VALUE_BYTES)))
    cold_batch = batch(bytes(COLD_VALUE_BYTES))
    return lambda: write(cluster, hot_batches | dict.fromkeys(itertools.islice(cold, COLD_PER_ROUND), cold_batch))


def busiest_to_mean(cluster: Cluster, seconds: int) -> float:
    def produced_bytes() -> dict[int, float]:
        return {node: cluster.metrics(node)["floe_produce_bytes_total"] for node in NODES}

    before = produced_bytes()
    time.sleep(seconds)
    after = produced_bytes()

    mb_per_s = [(after[node] - before[node]) / seconds / MB for node in NODES]
    say("MB/s by leader: " + ", ".join(f"{rate:.3f}" for rate in mb_per_s))
    return max(mb_per_s) / statistics.mean(mb_per_s)


def balance(cluster: Cluster, title: str) -> int:
    """Runs `floe cluster balance`, and returns the number of replicas and preferred leaders that it has moved."""
    before = placements(cluster)
    with cluster.writing(title, RECORDS_PER_S):
        cluster.run("cluster", "balance")
    settle(cluster)
    after = placements(cluster)

    leaders = sum(after[partition].replicas[0] != before[partition].replicas[0] for partition in before)
    replicas = sum(len(set(after[partition].replicas) - set(before[partition].replicas)) for partition in before)
    say(f"{title} moved {leaders} leaders and {replicas} replicas")
    return leaders + replicas


def measure(cluster: Cluster, seconds: int) -> None:
    """balancing nine nodes, one of which leads four fifths of the traffic"""
    cluster.racks = {node: f"rack-{(node - 1) % RACKS + 1}" for node in NODES}
    # The nodes share one disk, and each writes its whole journal when it starts.
    cluster.settings.insert(0, "storage.journal_size=256MiB")
    cluster.start(*NODES)

    create_topics(cluster, [LIVE_TOPIC], 12)
    create_topics(cluster, [TOPIC], HOT_PARTITIONS * len(NODES))
    cluster.run("cluster", "balance")
    settle(cluster)

    goals = Goals()
    with sampling(skewed_load(cluster), ROUND_PAUSE_S):
        say(f"the busiest node before: {busiest_to_mean(cluster, seconds):.2f} times the mean")

        balance(cluster, "the first balance")
        goals.at_most("the busiest node afterwards", busiest_to_mean(cluster, seconds), RATIO_MAX, "times the mean")
        goals.at_most("the second balance", balance(cluster, "the second balance"), 0, "moves")

        cluster.run("cluster", "elect")
        ratio = busiest_to_mean(cluster, seconds)
        goals.at_most("the busiest node after a preferred leader election", ratio, RATIO_MAX, "times the mean")

    cluster.check_records()
    goals.check()
