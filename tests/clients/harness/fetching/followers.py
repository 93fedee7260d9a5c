"""Consumers with `client.rack` read from a follower, and continue at the leader when that follower fails (KIP-392)."""

import dataclasses
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from ..clients import Client
from ..driver import Driver
from ..scenarios import check

if TYPE_CHECKING:
    from ..run import Run

# The clients whose drivers set a rack.
CLIENTS = ("confluent-kafka", "java", "franz-go")
# A cell, the methods of the cluster that cause and end its fault, and its clients. franz-go leaves a replica that it
# cannot reach only after `RecheckPreferredReplicaInterval`.
FAULTS = (
    ("follower fetching: follower stopped", "stop", "start", CLIENTS),
    ("follower fetching: follower killed", "kill", "start", ("confluent-kafka", "java")),
    ("follower fetching: follower paused", "pause", "resume", ("confluent-kafka", "java")),
)
COUNT, VALUE_BYTES = 200, 1000
# A consumer that catches up can make one record look as if every consumer had fetched it, but not several in a row.
SERVED_IN_A_ROW = 3
# It covers the time to start, and librdkafka's `socket.timeout.ms` of a minute.
CONSUME_LIMIT_S = 180


def run(run: "Run", is_wanted: Callable[[str], bool]) -> None:
    if not run.cluster.native or run.cluster.ca:
        return
    for cell, cause, end, names in FAULTS:
        clients = [client for client in run.clients if client.name in names]
        if clients and is_wanted(cell):
            _fail_follower(run, cell, clients, getattr(run.cluster, cause), getattr(run.cluster, end))


def in_rack_of(run: "Run", client: Client, node: int) -> Client:
    return dataclasses.replace(client, environment=client.environment | {"FLOE_CLIENT_RACK": run.cluster.rack(node)})


def _fail_follower(run: "Run", cell: str, clients: list[Client], cause: Callable[[int], None], end: Callable[[int], None]) -> None:
    topic, wire = run.topics.create("nearby", 1, {}), run.topics.wire
    follower = wire.leader(topic, 0) % 3 + 1
    readers = [run.open(in_rack_of(run, client, follower)) for client in clients]
    for reader in readers:
        reader.start("consume", topic=topic, partition=0, start={"at": "start"}, count=COUNT, timeout_ms=CONSUME_LIMIT_S * 1000)
    written = in_a_row = 0
    while in_a_row < SERVED_IN_A_ROW and written < COUNT // 2:
        in_a_row = in_a_row + 1 if _follower_serves(run, topic, follower, len(readers)) else 0
        written += 1
    cause(follower)
    try:
        wire.produce(topic, 0, [bytes(VALUE_BYTES)] * (COUNT - written))
        for client, reader in zip(clients, readers, strict=True):
            run.attempt(client, cell, partial(_reads_everything, reader, in_a_row == SERVED_IN_A_ROW))
    finally:
        end(follower)
        for reader in readers:
            reader.close()


def _follower_serves(run: "Run", topic: str, follower: int, readers: int) -> bool:
    """Writes a record, and returns whether the follower serves it to all readers within a second."""
    goal_bytes = served_bytes(run, follower) + readers * VALUE_BYTES
    run.topics.wire.produce(topic, 0, [bytes(VALUE_BYTES)])
    deadline = time.monotonic() + 1
    while time.monotonic() < deadline:
        if served_bytes(run, follower) >= goal_bytes:
            return True
        time.sleep(0.05)
    return False


def served_bytes(run: "Run", node: int) -> float:
    url = f"http://127.0.0.1:{run.cluster.base_port + 10 * (node - 1) + 2}/metrics"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as page:
        return next(float(line.split()[1]) for line in page if line.startswith(b"floe_follower_fetch_bytes_total "))


def _reads_everything(reader: Driver, has_follower_served: bool) -> None:
    check(has_follower_served, "the follower did not serve every consumer in its rack")
    offsets = [record["offset"] for record in reader.finish(CONSUME_LIMIT_S + 30)["records"]]
    check(offsets == list(range(COUNT)), f"read {len(offsets)} of {COUNT} records, ending with the offsets {offsets[-5:]}")
