"""Measures the web console's effect on producers, and its response times on a large cluster."""

import json
import socket
import statistics
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

from launcher.cluster import LIVE_TOPIC, Cluster, check

ROUNDS, ROUND_S = 3, 10
# The interval at which a console page polls the API.
REFRESH_S = 2
SETTINGS = ["http.records=true", "http.changes=true"]


def viewers(cluster: Cluster) -> None:
    """producer latency with ten console viewers and two searches"""
    cluster.settings += SETTINGS
    cluster.start(1, 2, 3)
    cluster.fill("haystack", 6, 500_000)

    def view(number: int, end: float) -> None:
        pages = ("cluster", "topics", "groups", f"topics/{LIVE_TOPIC}", "nodes/2")
        time.sleep(number * REFRESH_S / 10)
        while time.monotonic() < end - REFRESH_S:
            for page in {"cluster", pages[number % len(pages)]}:
                cluster.http(1, f"api/v1/{page}")
            time.sleep(REFRESH_S)

    def search(end: float) -> int:
        after, records = "", 0
        while time.monotonic() < end:
            step = json.loads(cluster.http(1, f"api/v1/topics/haystack/records?contains=no-such-needle{after}"))
            after = f"&after={quote(step['next'])}" if step.get("next") else ""
            records += step["looked_at"]
        return records

    alone, watched = [], []
    for _ in range(ROUNDS):
        with cluster.writing("without the console") as report:
            time.sleep(ROUND_S)
        alone.append(report["p99_ms"])
        with cluster.writing("with the console") as report, ThreadPoolExecutor(12) as pool:
            end = time.monotonic() + ROUND_S
            searches = pool.map(search, [end] * 2)
            list(pool.map(view, range(10), [end] * 10))
            print(f"searched {sum(searches) / ROUND_S:,.0f} records/s")
        watched.append(report["p99_ms"])
    print(f"p99 is {statistics.median(watched) / statistics.median(alone):.2f} times the p99 without the console")


def _create_topics(cluster: Cluster, names: list[str]) -> None:
    """Creates topics with one partition each, in one Kafka CreateTopics v4 request."""
    request = struct.pack(">hhihi", 19, 4, 0, 0, len(names))
    for name in names:
        request += struct.pack(">h", len(name)) + name.encode() + struct.pack(">ihii", 1, 1, 0, 0)
    request += struct.pack(">ib", 60_000, 0)
    host, port = cluster.address(1, "kafka").split(":")
    with socket.create_connection((host, int(port)), timeout=90) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        check(bool(connection.recv(4)), "CreateTopics got no response")


def many_topics(cluster: Cluster) -> None:
    """console response times with 10,000 topics and 2,000 groups on one node"""
    topics, groups = 10_000, 2000
    cluster.settings += SETTINGS
    cluster.start(1, seeds=[1])

    def create_group(number: int) -> None:
        cluster.run("group", "seek", f"group-{number}", "--topic", f"topic-{number}", "--to", "start")

    begun = time.monotonic()
    for first in range(0, topics, 100):
        _create_topics(cluster, [f"topic-{number}" for number in range(first, first + 100)])
        if (first + 100) % 1000 == 0:
            print(f"{first + 100:,} topics after {time.monotonic() - begun:.0f} s", flush=True)
        if first + 100 == groups:
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(create_group, range(groups)))
    # The console has nothing cached yet, so the first request waits for a full snapshot of the cluster.
    for page, total in (("cluster", None), ("topics", topics), ("groups", groups), ("cluster", None)):
        begun = time.monotonic()
        answer = cluster.http(1, f"api/v1/{page}")
        print(f"{page}: {(time.monotonic() - begun) * 1000:.0f} ms, {len(answer) / 1000:.1f} KB")
        check(json.loads(answer).get("total") == total, f"not all {page} are listed")
