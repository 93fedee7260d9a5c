"""Every client reads across the gaps of a compacted topic, and receives exactly the records that remain."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

from ..clients import Client
from ..scenarios import check
from .batches import Record
from .gap_topics import STARTS, GapTopics

if TYPE_CHECKING:
    from ..run import Run

TIMEOUT_MS = 20_000
CLIENTS_AT_ONCE = 3
# These clients read only as members of a group, and wait for seconds when they join and leave. Their reads overlap.
READS_AT_ONCE = {"kafkajs": 4, "confluent-javascript": 4}
# The drivers that have the request `consume_to_end`.
DETECT_THE_END = ("kcat", "confluent-kafka", "kafka-python", "aiokafka", "java")
TO_END = "compacted: reach the end after a removed tombstone"


class Reader:
    """The checks of one client."""

    def __init__(self, run: "Run", client: Client, topics: GapTopics) -> None:
        self.run, self.client, self.topics = run, client, topics
        self.records = topics.kept + topics.appended

    def _expect(self, what: str, expected: list[Record], operation: str, **fields: Any) -> None:
        driver = self.run.open(self.client)
        try:
            answer = driver.call(operation, partition=0, timeout_ms=TIMEOUT_MS, **fields)
        finally:
            driver.kill()
        rows = answer["records"]
        offsets, wanted = [row["offset"] for row in rows], [record.offset for record in expected]
        check(offsets == wanted, f"{what}: read the offsets {offsets}, not {wanted}")
        for row, record in zip(rows, expected):
            check(row == record.row(), f"{what}: read {row}, not {record.row()}")
        check(answer.get("position", self.topics.end) == self.topics.end, f"{what}: stopped at {answer.get('position')}, not {self.topics.end}")

    def _consume(self, what: str, topic: str, start: dict[str, object], expected: list[Record]) -> None:
        self._expect(what, expected, "consume", topic=topic, start=start, count=len(expected))

    def _all(self, reads: list[Callable[[], None]]) -> None:
        """The first failure ends the check, because each read of a stalled client takes the whole timeout."""
        at_once = READS_AT_ONCE.get(self.client.name, 1)
        with ThreadPoolExecutor(at_once) as pool:
            for first in range(0, len(reads), at_once):
                list(pool.map(lambda read: read(), reads[first : first + at_once]))

    def from_start(self) -> None:
        topics = (("that ends with a tombstone", self.topics.ended, self.topics.kept_at_end), ("that continues", self.topics.continued, self.records))
        self._all([partial(self._consume, f"the topic {what}", topic, {"at": "start"}, expected) for what, topic, expected in topics])

    def from_gaps(self) -> None:
        def read(what: str, offset: int) -> None:
            expected = [record for record in self.records if record.offset >= offset]
            self._consume(f"from offset {offset}, {what}", self.topics.continued, {"at": "offset", "offset": offset}, expected)

        self._all([partial(read, what, offset) for what, offset in STARTS.items()])

    def from_timestamp(self) -> None:
        """Looks up the timestamp of the first record, which is removed and later than those that follow it."""
        timestamp_ms = self.topics.written[0].timestamp_ms
        first = next(index for index, record in enumerate(self.records) if record.timestamp_ms >= timestamp_ms)
        start: dict[str, object] = {"at": "timestamp", "timestamp": timestamp_ms}
        self._consume("from the timestamp of a removed record", self.topics.continued, start, self.records[first:])

    def to_end(self) -> None:
        self._expect("to the end", self.topics.kept_at_end, "consume_to_end", topic=self.topics.ended)


CHECKS = {
    "compacted: consume from start": Reader.from_start,
    "compacted: consume from offsets in gaps": Reader.from_gaps,
    "compacted: consume from timestamp": Reader.from_timestamp,
    TO_END: Reader.to_end,
}


def run(run: "Run", clients: list[Client], wanted: Callable[[str], bool]) -> None:
    cells = [cell for cell in CHECKS if wanted(cell)]
    if not cells:
        return
    topics = GapTopics(run)
    try:
        topics.prepare()
        unprepared = ""
    except AssertionError as failure:
        unprepared = f"the topics were not compacted as planned: {failure}"

    def attempt(client: Client, cell: str) -> None:
        check(not unprepared, unprepared)
        CHECKS[cell](Reader(run, client, topics))

    def all_of(client: Client) -> None:
        for cell in cells:
            if cell != TO_END or client.name in DETECT_THE_END:
                run.attempt(client, cell, partial(attempt, client, cell))

    with ThreadPoolExecutor(CLIENTS_AT_ONCE) as pool:
        list(pool.map(all_of, clients))
