"""Records what the cluster has promised, and checks every response against that.

Each partition has one sequence of records, numbered from 0, and a record's bytes follow from its partition and its number.
The ledger therefore needs no history, but only a few counters and the offsets of the records that are not trimmed yet.

Invariants:
- A partition has each acknowledged record exactly once, in order and unchanged, and no record that was not sent.
- A record is always seen at the same offset.
- A group skips no record. Its committed offset is never below an acknowledged commit, or beyond what it has read.
- Only `Audit.loss_floors` excuses a loss.
"""

import random
import threading
import zlib
from array import array
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from launcher.cluster import CheckFailure

# Every sector of a record has this marker, by which a drive tells records from the metadata of the file system.
MARKER = b"floe-soak"
NOISE = b"".join(MARKER + random.Random(block).randbytes(200) for block in range(1000))
# The records of a topic's first partitions are large enough to be written only to their segment.
LARGE_PARTITIONS = 4
LARGE_BYTES_MAX, SMALL_BYTES_MAX = 64 << 10, 400
# A partition is trimmed to this many records when it has twice as many.
KEPT_RECORDS = 40
UNKNOWN = -1


class Violation(CheckFailure):
    """The cluster has broken a promise."""


class LostRecords(Violation):
    """An audit has not found acknowledged records."""


class Place(NamedTuple):
    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}"


def record(place: Place, number: int) -> bytes:
    header = b"%s %s %d " % (MARKER, str(place).encode(), number)
    digest = zlib.crc32(header)
    size = digest % (LARGE_BYTES_MAX if place.partition < LARGE_PARTITIONS else SMALL_BYTES_MAX)
    start = (digest >> 12) % (len(NOISE) - size)
    return header + NOISE[start : start + size]


def number_of(place: Place, offset: int, value: bytes | None) -> int:
    words = (value or b"").split(b" ", 3)
    if len(words) < 4 or not words[2].isdigit() or value != record(place, int(words[2])):
        raise Violation(f"{place} has a changed, foreign or aborted record at offset {offset}: {(value or b'')[:60]!r}")
    return int(words[2])


@dataclass
class Account:
    """One partition. The counters are numbers of records, counted from its creation."""

    sent: int = 0
    acknowledged: int = 0
    trimmed: int = 0
    start_offset: int = 0
    # The offsets of the records from `trimmed` to `sent`.
    offsets: "array[int]" = field(default_factory=lambda: array("q"))
    # What the topic's group has read, and the highest offset whose commit was acknowledged.
    consumed: int = 0
    consumed_offset: int = 0
    committed_offset: int = 0


class Ledger:
    """Its methods may be called from any thread."""

    def __init__(self, places: Iterable[Place]) -> None:
        self.accounts = {place: Account() for place in places}
        self._lock = threading.Lock()

    def send(self, place: Place) -> int:
        """Returns the number of the partition's next record."""
        with self._lock:
            account = self.accounts[place]
            account.offsets.append(UNKNOWN)
            account.sent += 1
            return account.sent - 1

    def acknowledge(self, place: Place, number: int, offset: int) -> None:
        """The offset is negative if the client does not know it."""
        with self._lock:
            account = self.accounts[place]
            account.acknowledged = max(account.acknowledged, number + 1)
            if offset >= 0:
                self._locate(place, number, offset)

    def acknowledge_copy(self, source: Place, copy: Place) -> None:
        """The group of `source` has committed all its records, so the transactions have promised one copy of each."""
        while self.accounts[copy].sent < self.accounts[source].sent:
            self.acknowledge(copy, self.send(copy), UNKNOWN)

    def see(self, place: Place, offset: int, value: bytes | None) -> int:
        """Checks a record that was read, and returns its number."""
        number = number_of(place, offset, value)
        with self._lock:
            self._locate(place, number, offset)
        return number

    def consume(self, place: Place, offset: int, value: bytes | None, floor_offset: int) -> int:
        """Like `see`, for a member of the group. `floor_offset` is the committed offset from before its assignment."""
        number = self.see(place, offset, value)
        with self._lock:
            account = self.accounts[place]
            if offset < floor_offset:
                raise Violation(f"the group of {place} has resumed at offset {offset}, but had committed {floor_offset}")
            if number > account.consumed:
                raise Violation(f"the group of {place} has skipped the records {account.consumed} to {number - 1}")

            account.consumed = max(account.consumed, number + 1)
            account.consumed_offset = max(account.consumed_offset, offset + 1)
        return number

    def commit(self, place: Place, offset: int) -> None:
        with self._lock:
            account = self.accounts[place]
            account.committed_offset = max(account.committed_offset, offset)

    def check_committed(self, place: Place, offset: int, floor_offset: int) -> None:
        """Checks a committed offset that was read back. `floor_offset` is the committed offset from before the request."""
        account = self.accounts[place]
        if not floor_offset <= offset <= account.consumed_offset:
            raise Violation(f"the group of {place} has the committed offset {offset}, but has committed {floor_offset} and read up to {account.consumed_offset}")

        self.commit(place, offset)

    def has_caught_up(self, place: Place) -> bool:
        """Returns whether the group has committed every record."""
        with self._lock:
            account = self.accounts[place]
            return account.consumed == account.sent and account.committed_offset == account.consumed_offset

    def trim(self) -> dict[Place, int]:
        """Forgets old records, which an audit must have seen. Returns the offsets before which they may be deleted."""
        starts = {}
        with self._lock:
            for place, account in self.accounts.items():
                surplus = len(account.offsets) - KEPT_RECORDS
                if surplus >= KEPT_RECORDS:
                    del account.offsets[:surplus]
                    account.trimmed += surplus
                    starts[place] = account.start_offset = account.offsets[0]
        return starts

    def _locate(self, place: Place, number: int, offset: int) -> None:
        account = self.accounts[place]
        if number >= account.sent:
            raise Violation(f"{place} has the record {number} at offset {offset}, but only {account.sent} were sent")
        if number < account.trimmed:
            raise Violation(f"{place} has returned the trimmed record {number} at offset {offset}")

        known = account.offsets[number - account.trimmed]
        if known not in (UNKNOWN, offset):
            raise Violation(f"{place} has the record {number} at both offset {known} and offset {offset}")
        account.offsets[number - account.trimmed] = offset


class Audit:
    """Checks one read of all partitions from their start offsets, while no client writes."""

    def __init__(self, ledger: Ledger, loss_floors: Mapping[Place, int]) -> None:
        """A partition in `loss_floors` may have lost the end of its log, but must still have that many records."""
        self.ledger = ledger
        self.loss_floors = loss_floors
        self.records = 0
        self.excused_records = 0
        self._found = {place: account.trimmed for place, account in ledger.accounts.items()}

    def see(self, place: Place, offset: int, value: bytes | None) -> None:
        number = self.ledger.see(place, offset, value)
        expected = self._found[place]
        if number > expected:
            raise LostRecords(f"{place} lacks the records {expected} to {number - 1}, before offset {offset}")
        if number < expected:
            raise Violation(f"{place} repeats the record {number} at offset {offset}")

        self._found[place] += 1
        self.records += 1

    def missing(self) -> dict[Place, range]:
        """Returns the numbers of the records that are still required."""
        required = {place: self.loss_floors.get(place, account.acknowledged) for place, account in self.ledger.accounts.items()}
        return {place: range(found, required[place]) for place, found in self._found.items() if found < required[place]}

    def conclude(self) -> None:
        """Fails if records are missing, and otherwise continues each partition after its last record."""
        if missing := self.missing():
            examples = ", ".join(f"{place} lacks {numbers[0]} to {numbers[-1]}" for place, numbers in list(missing.items())[:5])
            raise LostRecords(f"{sum(map(len, missing.values())):,} acknowledged records are lost in {len(missing):,} partitions: {examples}")

        for place, account in self.ledger.accounts.items():
            found = self._found[place]
            self.excused_records += max(account.acknowledged - found, 0)
            account.sent = account.acknowledged = found
            del account.offsets[found - account.trimmed :]
