"""Prepares two compacted topics with every kind of gap, which all clients then read.

Both have the records of `SEGMENTS`. The topic `ended` keeps the tombstone that is its last record. The topic
`continued` has a few uncompacted records after it, and has therefore lost that tombstone too.

Invariant: a topic is handed to the clients only after its stored batches and files have been seen to match the plan.
"""

import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from ..scenarios import check, eventually
from . import batches
from .batches import Record

if TYPE_CHECKING:
    from ..run import Run

# The batches of each segment, with one character per record: `k` is kept, `.` is superseded, and `x` is a tombstone.
SEGMENTS = (
    (("none", "..."), ("none", "..k.k.."), ("gzip", ".k..k."), ("lz4", "..."), ("none", "kk"), ("snappy", ".k.k.."), ("none", "..")),
    (("gzip", "...."),),
    (("lz4", ".k.k."), ("zstd", ".k.k."), ("none", "k..")),
    (("none", "k.."), ("zstd", "xx")),
)
# The offsets from which each client reads, all of which are in gaps.
STARTS = {
    "in the gap at the log start": 1,
    "between two records of a batch": 6,
    "after the last record of a batch": 8,
    "in a removed batch": 17,
    "after the last record of a file": 25,
    "in a removed batch at the end of a file": 28,
    "after the last compacted record": 47,
    "in the removed tombstones": 50,
}
SEGMENT_MS = 500
DAY_MS = 86_400_000
FOREVER_MS = str(10_000 * DAY_MS)
# With the `delete` policy, the cleaner does not merge segments that were written more than `segment.ms` apart.
SETTINGS = {
    "cleanup.policy": "compact,delete", "retention.ms": FOREVER_MS, "segment.ms": str(SEGMENT_MS),
    "max.compaction.lag.ms": "1000", "delete.retention.ms": "500",
}
STOPPED = {"segment.ms": FOREVER_MS, "max.compaction.lag.ms": FOREVER_MS}
DELETED_KEY = b"deleted"


class GapTopics:
    def __init__(self, run: "Run") -> None:
        self.run, self.wire = run, run.topics.wire
        self.ended: str = run.topics.create("gaps-ended", 1, SETTINGS)
        self.continued: str = run.topics.create("gaps-continued", 1, SETTINGS)
        self.now_ms = int(time.time() * 1000)
        self.marks = "".join(marks for segment in SEGMENTS for _, marks in segment)
        self.end = len(self.marks)
        self.written = [self._record(offset) for offset in range(self.end)]
        self.kept = [record for record in self.written if self.marks[record.offset] == "k"]
        self.kept_at_end = [*self.kept, self.written[-1]]
        self.appended = [Record(self.end, self.now_ms, b"appended", b"value"), Record(self.end + 1, self.now_ms, b"tombstone", None)]
        check(all(self.marks[offset] != "k" for offset in STARTS.values()), "a start is not in a gap")

    def _record(self, offset: int) -> Record:
        """Timestamps are out of order and months apart, and the last kept record is dated next year."""
        mark, successor = self.marks[offset], self.marks.find("k", offset)
        is_last = offset == self.marks.rindex("k")
        timestamp_ms = self.now_ms + (400 if is_last else -(offset * 37 % 101 + 1)) * DAY_MS + offset
        is_deleted = successor < 0 or (mark == "." and offset % 3 == 0)
        key = DELETED_KEY if is_deleted else b"key-%d" % successor
        value = None if mark == "x" else b"<value %d>" % offset + b" compressible" * 10
        record = Record(offset, timestamp_ms, key, value, (("offset", b"%d" % offset), ("trace", b"abc"))[: offset % 3])
        # The batch `kk` has the empty key and the empty value, neither of which is null.
        unchanged = self.marks.index("kk")
        if successor == unchanged and not is_deleted:
            return replace(record, key=b"")
        return replace(record, value=b"") if offset == unchanged + 1 else record

    def prepare(self) -> None:
        expected = self._write()
        for topic in (self.ended, self.continued):
            eventually(lambda: self._check_batches(topic, [*expected[:-1], (expected[-1][0], 1)]), 40)
        eventually(self._check_files)
        self.run.cluster.alter_topic(self.continued, STOPPED)
        # The leader learns of the new settings a moment later, and nothing shows when.
        time.sleep(1)
        self._produce(self.continued, self.appended, "none")
        # A change of the settings makes the cleaner look at the partition again.
        self.run.cluster.alter_topic(self.continued, {"delete.retention.ms": "400"})
        eventually(lambda: self._check_batches(self.continued, [*expected, (self.end, len(self.appended))]), 40)
        check(self.wire.start_offset(self.ended, 0) == 0, "compaction has moved the log start offset")
        check(self.wire.end_offset(self.ended, 0) == self.end, "compaction has moved the log end offset")

    def _write(self) -> list[tuple[int, int]]:
        """Returns the base offset and the record count of each batch that must remain."""
        remaining, offset = [], 0
        for segment in SEGMENTS:
            for codec, marks in segment:
                for topic in (self.ended, self.continued):
                    self._produce(topic, self.written[offset : offset + len(marks)], codec)
                # The last batch stays without records, so that consumers reach the end.
                if "k" in marks or offset + len(marks) == self.end:
                    remaining.append((offset, marks.count("k")))
                offset += len(marks)
            time.sleep(2 * SEGMENT_MS / 1000)
        return remaining

    def _produce(self, topic: str, records: list[Record], codec: str) -> None:
        offset = self.wire.produce_batch(topic, 0, batches.encode(records, codec))
        check(offset == records[0].offset, f"the batch for offset {records[0].offset} was stored at {offset}")

    def _check_batches(self, topic: str, expected: list[tuple[int, int]]) -> None:
        stored = self.wire.read(topic, 0)
        found = [(batch.base_offset, batch.count) for batch in stored]
        check(found == expected, f"{topic} has the batches {found}, not {expected}")
        codecs = [batch.codec for batch in stored if 0 < batch.count <= batch.last_delta and batch.base_offset < self.marks.index("x")]
        planned = [codec for segment in SEGMENTS for codec, marks in segment if "k" in marks and "." in marks]
        check(codecs == planned, f"the partly emptied batches of {topic} have the codecs {codecs}, not {planned}")

    def _check_files(self) -> None:
        """Checks that no compacted file has both the first and the last kept record, on any replica."""
        first, last = (b"<value %d>" % record.offset for record in (self.kept[0], self.kept[-1]))
        for node in (1, 2, 3):
            try:
                files = [path.read_bytes() for path in Path(self.run.cluster.directory, f"node-{node}").rglob("*.compacted")]
            except FileNotFoundError as replaced:
                raise AssertionError(f"node {node} is still compacting") from replaced
            found = sorted((first in file, last in file) for file in files if first in file or last in file)
            check(found == [(False, True)] * 2 + [(True, False)] * 2, f"node {node} does not have several compacted files per topic: {found}")
