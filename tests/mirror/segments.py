"""Damages a segment file of a stopped Kafka broker in ways that the broker itself does not notice."""

import struct
from collections.abc import Iterator
from pathlib import Path

from drills.kafka_records import crc32c

# Positions in a record batch. The length counts the bytes after it, and so does the CRC.
LENGTH_END, CRC_START, CRC_END = 12, 17, 21


def _batches(content: bytes) -> Iterator[tuple[int, int, int]]:
    """Yields the base offset of each batch, and the positions at which it starts and ends."""
    start = 0
    while start < len(content):
        offset, length = struct.unpack_from(">qi", content, start)
        yield offset, start, start + LENGTH_END + length
        start += LENGTH_END + length


def alter(segment: Path, old: bytes, new: bytes) -> None:
    """Replaces bytes of an uncompressed record, and corrects the CRC of its batch."""
    content = segment.read_bytes()
    assert content.count(old) == 1 and len(old) == len(new)
    altered = bytearray(content.replace(old, new))
    [(start, end)] = [(start, end) for _, start, end in _batches(content) if old in content[start:end]]
    struct.pack_into(">I", altered, start + CRC_START, crc32c(bytes(altered[start + CRC_END : end])))
    segment.write_bytes(altered)


def truncate(segment: Path, offset: int) -> None:
    """Removes the batches from the offset on, as a power cut can, and makes the broker recover the segment."""
    content = segment.read_bytes()
    [start] = [start for base, start, _ in _batches(content) if base == offset]
    segment.write_bytes(content[:start])
    for derived in [*segment.parent.glob("*index"), *segment.parent.glob("*.snapshot")]:
        derived.unlink()
    (segment.parent.parent / ".kafka_cleanshutdown").unlink(missing_ok=True)
