"""Clients read tiered topics whose first records are only in the bucket, and whose other records are on the replicas' disks.

Invariant: a check passes only if the boundary between the two parts is still at the planned offset after its reads.
"""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

from .. import transactions
from ..clients import Client
from ..driver import Failed, Silent
from ..scenarios import check, eventually
from ..tables import batches
from ..tables.batches import Record
from ..transactions import committed
from ..transactions.basics import step
from ..wire import CODECS, WireError
from . import followers

if TYPE_CHECKING:
    from ..run import Run

SETTINGS = {"remote.storage.enable": "true", "local.retention.ms": "1", "retention.ms": "-1"}
KEEP_LOCALLY = {"local.retention.ms": "86400000"}
TIMEOUT_MS = 30_000
CLIENTS_AT_ONCE = 3
# Each side of the boundary has one batch of this many records in each codec.
BATCH_RECORDS = 10
# The search by timestamp must find this record, which is inside a compressed batch in the bucket.
SOUGHT_OFFSET = 2 * BATCH_RECORDS + 3
# Whether each transaction of one side commits. An aborted transaction borders on the boundary from both sides.
OUTCOMES = (False, True, False, True, False)
FROM_START, FROM_TIMESTAMP = "tiered: consume from start", "tiered: consume from timestamp"
READ_COMMITTED, FROM_FOLLOWER = "tiered: read_committed", "tiered: the same reads from a follower"


class TieredTopics:
    """The topic `plain` has `records`. The topic `ledger` has the transactions of `writer`, or none without a writer."""

    def __init__(self, run: "Run", writer: Client | None) -> None:
        self.run, self.wire, self.writer = run, run.topics.wire, writer
        self.plain, self.ledger = run.topics.fresh("tiered"), run.topics.fresh("tiered-ledger")
        self.records: list[Record] = []
        self.committed_values: list[str] = []
        self.boundaries: dict[str, int] = {}
        self._first_ms = int(time.time() * 1000) - 60_000

    def prepare(self) -> None:
        topics = [self.plain, self.ledger] if self.writer else [self.plain]
        for topic in topics:
            self.run.topics.create_named(topic, 1, SETTINGS)
        self._write("remote")
        for topic in topics:
            self.boundaries[topic] = self.wire.end_offset(topic, 0)
        eventually(self.check_boundaries, 60)
        for topic in topics:
            self.run.cluster.alter_topic(topic, KEEP_LOCALLY)
        self._write("local")

    def check_boundaries(self) -> None:
        for topic, boundary in self.boundaries.items():
            found = self.wire.start_offset(topic, 0), self.wire.local_start_offset(topic, 0)
            check(found == (0, boundary), f"the log and the local log of {topic} start at {found}, not at {(0, boundary)}")

    def _write(self, side: str) -> None:
        for codec in CODECS:
            offsets = range(len(self.records), len(self.records) + BATCH_RECORDS)
            batch = [Record(offset, self._first_ms + 10 * offset, b"key-%d" % offset, f"{side} {offset}".encode(), (("codec", codec.encode()),)) for offset in offsets]
            self.wire.produce_batch(self.plain, 0, batches.encode(batch, codec))
            self.records += batch
        if self.writer:
            self._transact(self.writer, side)

    def _transact(self, writer: Client, side: str) -> None:
        """All transactions have one producer id, so a wrong list of aborted transactions also hides committed records."""
        values = [f"{side} {number} {'committed' if commits else 'aborted'}" for number, commits in enumerate(OUTCOMES)]
        # Each transaction has a record and a marker.
        end = self.wire.end_offset(self.ledger, 0) + 2 * len(values)
        steps = list(map(step, values, OUTCOMES))
        _call(self.run, writer, "transact", transactional_id=self.ledger, topics=[self.ledger], transactions=steps)
        eventually(lambda: check(self.wire.end_offset(self.ledger, 0) == end, f"{self.ledger} does not end at offset {end}"))
        self.committed_values += [value for value, commits in zip(values, OUTCOMES, strict=True) if commits]


def _call(run: "Run", client: Client, operation: str, **fields: Any) -> Any:
    driver = run.open(client)
    try:
        return driver.call(operation, timeout_ms=TIMEOUT_MS, **fields)
    finally:
        driver.kill()


def _consume(topics: TieredTopics, client: Client, start: dict[str, object], first: int) -> None:
    expected = topics.records[first:]
    rows = _call(topics.run, client, "consume", topic=topics.plain, partition=0, start=start, count=len(expected))["records"]
    offsets = [row["offset"] for row in rows]
    check(offsets == [record.offset for record in expected], f"read the offsets {offsets}, not {first} to {expected[-1].offset}")
    for row, record in zip(rows, expected, strict=True):
        check(row == record.row(), f"read {row}, not {record.row()}")


def from_start(topics: TieredTopics, client: Client) -> None:
    _consume(topics, client, {"at": "start"}, 0)


def from_timestamp(topics: TieredTopics, client: Client) -> None:
    _consume(topics, client, {"at": "timestamp", "timestamp": topics.records[SOUGHT_OFFSET].timestamp_ms - 1}, SOUGHT_OFFSET)


def read_committed(topics: TieredTopics, client: Client) -> None:
    run, expected = topics.run, topics.committed_values
    if client is run.native:
        found = committed.values(run, topics.ledger)
    else:
        limits = {"count": len(expected), "linger_ms": committed.LINGER_MS}
        found = _call(run, client, "read_isolated", topic=topics.ledger, partition=0, isolation="read_committed", **limits)["values"]
    check(found == expected, f"read {found}, not {expected}")


def from_follower(topics: TieredTopics, client: Client) -> None:
    """No other client may fetch from a follower meanwhile, because a counter of the node shows who has served the records."""
    run, wire = topics.run, topics.wire
    for read, topic, first in ((from_start, topics.plain, 0), (from_timestamp, topics.plain, SOUGHT_OFFSET), (read_committed, topics.ledger, 0)):
        # The length of a batch excludes its first 12 bytes.
        needed_bytes = sum(batch.length + 12 for batch in wire.read(topic, 0, first))
        follower = wire.leader(topic, 0) % 3 + 1
        before_bytes = followers.served_bytes(run, follower)
        read(topics, followers.in_rack_of(run, client, follower))
        served_bytes = followers.served_bytes(run, follower) - before_bytes
        check(served_bytes >= needed_bytes, f"{read.__name__}: the follower served {served_bytes:.0f} of {needed_bytes} bytes")


CHECKS = {FROM_START: from_start, FROM_TIMESTAMP: from_timestamp, READ_COMMITTED: read_committed, FROM_FOLLOWER: from_follower}


def run(run: "Run", is_wanted: Callable[[str], bool]) -> None:
    if not run.cluster.native:
        return
    everyone = [*run.clients, run.native]
    transactional = [client for client in run.clients if client.name in transactions.CLIENTS]
    clients_of = {
        FROM_START: everyone,
        FROM_TIMESTAMP: everyone,
        READ_COMMITTED: [*transactional, run.native] if transactional else [],
        FROM_FOLLOWER: [client for client in transactional if client.name in followers.CLIENTS and not run.cluster.ca],
    }
    cells = [cell for cell in CHECKS if is_wanted(cell) and clients_of[cell]]
    if not cells:
        return
    topics = TieredTopics(run, transactional[0] if transactional else None)
    try:
        topics.prepare()
        unprepared = ""
    except (AssertionError, Failed, Silent, WireError) as failure:
        unprepared = f"the topics were not tiered as planned: {failure}"

    def verify(cell: str, client: Client) -> None:
        check(not unprepared, unprepared)
        CHECKS[cell](topics, client)
        topics.check_boundaries()

    def attempt(cell: str, client: Client) -> None:
        run.attempt(client, cell, partial(verify, cell, client))

    for cell in cells:
        with ThreadPoolExecutor(1 if cell == FROM_FOLLOWER else CLIENTS_AT_ONCE) as pool:
            list(pool.map(partial(attempt, cell), clients_of[cell]))
