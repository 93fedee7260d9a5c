"""Changes a segment file of a stopped Kafka broker in ways that the broker itself does not notice."""

# mypy: disable-error-code="import-not-found"

import gzip
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

from harness.wire import crc32c

# Positions in a record batch. The length counts the bytes after it, and so does the CRC.
LENGTH_END, CRC_START, CRC_END = 12, 17, 21
MAGIC = 16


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
    _force_recovery(segment)


def _force_recovery(segment: Path) -> None:
    for derived in [*segment.parent.glob("*index"), *segment.parent.glob("*.snapshot")]:
        derived.unlink()
    (segment.parent.parent / ".kafka_cleanshutdown").unlink(missing_ok=True)


def kinds(segment: Path) -> set[tuple[int, int]]:
    """Returns the format and the codec of each batch."""
    content = segment.read_bytes()
    found = set()
    for _, start, _ in _batches(content):
        magic = content[start + MAGIC]
        attributes = content[start + (CRC_END if magic == 2 else MAGIC) + 1]
        found.add((magic, attributes & 7))
    return found


def _message(magic: int, attributes: int, offset: int, value: bytes) -> bytes:
    timestamp = struct.pack(">q", 1_400_000_000_000 + offset) if magic else b""
    fields = bytes([magic, attributes]) + timestamp + struct.pack(">ii", -1, len(value)) + value
    return struct.pack(">qiI", offset, len(fields) + 4, zlib.crc32(fields)) + fields


def fill_with_old_formats(segment: Path) -> int:
    """Writes plain messages and gzip wrappers with holes, as an upgraded broker still has them. Returns the next offset."""
    messages = []
    for base, magic, attributes in ((1, 0, 1), (11, 1, 1), (21, 1, 9)):
        inner = [_message(magic, 0, delta if magic else base + delta, b"wrapped") for delta in (0, 1, 8)]
        messages += [_message(magic, 0, base - 1, b"plain"), _message(magic, attributes, base + 8, gzip.compress(b"".join(inner)))]

    segment.write_bytes(b"".join(messages))
    _force_recovery(segment)
    return 30
