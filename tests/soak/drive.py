"""The model of a drive with a volatile write cache.

Writes go straight to the image, so reads need no lookup. The cache remembers what each unflushed write has replaced, and a
power cut takes those writes back before it applies some of them again.

Invariants:
- A write that was followed by a successful flush survives every power cut, unless the drive ignores flushes.
- After a power cut, each sector has its flushed content or that of a later write.
- The cache has at most `capacity_bytes` of writes. Older ones become durable.
"""

import errno
import os
import random
from collections import Counter, deque
from dataclasses import dataclass
from enum import Enum, auto

SECTOR_BYTES = 512
CAPACITY_BYTES = 64 << 20
# Ext4 verifies its superblock's checksum before it replays its journal, so it depends on atomic writes of this block.
SUPERBLOCK_BYTES = 4096
# The share of power cuts that lose the whole cache.
TOTAL_LOSS_SHARE = 0.2


@dataclass(frozen=True)
class Behavior:
    """How a drive deviates from a healthy one."""

    # The probability that a read, a write or a flush fails.
    error_rate: float = 0
    # Every write that contains these bytes fails.
    refused_content: bytes | None = None
    ignores_flushes: bool = False


@dataclass(frozen=True)
class PowerCut:
    """When the power fails. At a random moment the cache is nearly always empty, so it fails just before a flush."""

    # It waits for a flush of this many writes. After `patience_s`, any flush will do.
    writes_min: int = 1
    patience_s: float = 0


class InjectedError(Exception):
    """The drive reports an I/O error. An `OSError` of the image, by contrast, is a failure of the test machine."""


class Fate(Enum):
    LOST = auto()
    TORN = auto()
    KEPT = auto()


@dataclass(frozen=True)
class CachedWrite:
    offset: int
    data: bytes
    replaced: bytes

    def changed_sectors(self) -> list[int]:
        """Returns their positions in the data."""
        starts = range(0, len(self.data), SECTOR_BYTES)
        return [start for start in starts if self.data[start : start + SECTOR_BYTES] != self.replaced[start : start + SECTOR_BYTES]]


class Drive:
    def __init__(self, image: int, rng: random.Random, capacity_bytes: int = CAPACITY_BYTES, atomic_bytes: int = SECTOR_BYTES) -> None:
        """A write is torn only at multiples of `atomic_bytes`."""
        self.behavior = Behavior()
        self.cache: deque[CachedWrite] = deque()
        # What the faults have caused, by a description in the plural.
        self.effects: Counter[str] = Counter()
        self._image = image
        self._rng = rng
        self._capacity_bytes = capacity_bytes
        self._atomic_bytes = atomic_bytes
        self._cached_bytes = 0

    def read(self, offset: int, size: int) -> bytes:
        self._fail_at_random("failed reads")
        return os.pread(self._image, size, offset)

    def write(self, offset: int, data: bytes) -> None:
        self._fail_at_random("failed writes")
        if self.behavior.refused_content and self.behavior.refused_content in data:
            raise self._failure("failed writes")

        self.cache.append(CachedWrite(offset, data, os.pread(self._image, len(data), offset)))
        self._cached_bytes += len(data)
        self._store(offset, data)

        while self._cached_bytes > self._capacity_bytes:
            self._cached_bytes -= len(self.cache.popleft().data)

    def flush(self) -> None:
        self._fail_at_random("failed flushes")
        if self.behavior.ignores_flushes:
            self.effects["ignored flushes"] += 1
            return

        self.cache.clear()
        self._cached_bytes = 0

    def cut_power(self) -> None:
        """Leaves in the image what the medium has after a power cut."""
        writes = list(self.cache)
        self.cache.clear()
        self._cached_bytes = 0

        for write in reversed(writes):
            self._store(write.offset, write.replaced)

        # An old but consistent file system still mounts, so that the nodes get to serve what they have.
        loses_all = self.behavior.ignores_flushes or self._rng.random() < TOTAL_LOSS_SHARE
        fates: dict[int, Fate] = {}
        for index in self._rng.sample(range(len(writes)), len(writes)):
            changed = writes[index].changed_sectors()
            if changed:
                fate = Fate.LOST if loses_all else self._rng.choice(list(Fate))
                fates[index] = self._settle(writes[index], changed, fate)

        # A write is reordered if it has reached the medium although an earlier one has not.
        follows_a_loss = False
        for _, fate in sorted(fates.items()):
            if fate is not Fate.KEPT:
                self.effects[f"{fate.name.lower()} writes"] += 1
            if fate is not Fate.LOST and follows_a_loss:
                self.effects["reordered writes"] += 1
            follows_a_loss |= fate is Fate.LOST

    def _settle(self, write: CachedWrite, changed: list[int], fate: Fate) -> Fate:
        """Returns what has become of the write. One that cannot be torn is lost instead."""
        if fate is Fate.KEPT:
            self._store(write.offset, write.data)
            return Fate.KEPT

        block_of = {start: (write.offset + start) // self._atomic_bytes for start in changed}
        blocks = sorted(set(block_of.values()))
        if fate is Fate.TORN and len(blocks) > 1 and write.offset >= SUPERBLOCK_BYTES:
            kept = set(self._rng.sample(blocks, self._rng.randrange(1, len(blocks))))
            for start in changed:
                if block_of[start] in kept:
                    self._store(write.offset + start, write.data[start : start + SECTOR_BYTES])
            return Fate.TORN

        return Fate.LOST

    def _store(self, offset: int, data: bytes) -> None:
        if os.pwrite(self._image, data, offset) != len(data):
            raise OSError(errno.ENOSPC, "the file system of the image is full")

    def _fail_at_random(self, effect: str) -> None:
        if self.behavior.error_rate and self._rng.random() < self.behavior.error_rate:
            raise self._failure(effect)

    def _failure(self, effect: str) -> InjectedError:
        self.effects[effect] += 1
        return InjectedError()
