"""Encodes record batches with keys, headers and timestamps, in every codec.

The tests choose the boundaries of their batches, which no client's producer allows. Python has only gzip, so the other
codecs get valid frames that store their content literally. The broker compresses them properly when it rewrites a batch.
"""

import gzip
import struct
from dataclasses import dataclass

from ..records import encoded
from ..wire import CODECS, crc32c, varint

# The magic number, and a header for independent blocks of up to 64 KiB with its checksum.
LZ4_HEADER = bytes.fromhex("04224d18 604082")
LZ4_UNCOMPRESSED = 1 << 31
# The magic number, and a header with a window of 64 KiB.
ZSTD_HEADER = bytes.fromhex("28b52ffd 0030")
# A literal whose length follows in two bytes.
SNAPPY_LITERAL = 61 << 2


@dataclass(frozen=True)
class Record:
    offset: int
    timestamp_ms: int
    key: bytes
    value: bytes | None
    headers: tuple[tuple[str, bytes], ...] = ()

    def row(self) -> dict[str, object]:
        """The record as a driver reports it."""
        headers = [[name, encoded(value)] for name, value in self.headers]
        return {"offset": self.offset, "timestamp": self.timestamp_ms, "key": encoded(self.key), "value": encoded(self.value), "headers": headers}


def encode(records: list[Record], codec: str) -> bytes:
    """One batch of consecutive records, without a producer id."""
    first = records[0]
    content = b""
    for record in records:
        body = b"\0" + varint(record.timestamp_ms - first.timestamp_ms) + varint(record.offset - first.offset)
        body += _sized(record.key) + _sized(record.value) + varint(len(record.headers))
        body += b"".join(_sized(name.encode()) + _sized(value) for name, value in record.headers)
        content += _sized(body)
    times = first.timestamp_ms, max(record.timestamp_ms for record in records)
    tail = struct.pack(">hiqqqhii", CODECS.index(codec), len(records) - 1, *times, -1, -1, -1, len(records)) + _framed(content, codec)
    return struct.pack(">qiibI", 0, len(tail) + 9, -1, 2, crc32c(tail)) + tail


def _sized(data: bytes | None) -> bytes:
    return varint(-1) if data is None else varint(len(data)) + data


def _framed(content: bytes, codec: str) -> bytes:
    size = len(content)
    assert 0 < size < 1 << 14, "the size must fit into the two bytes that the snappy header has for it"
    return {
        "none": content,
        "gzip": gzip.compress(content),
        "snappy": struct.pack("<BBBH", size & 127 | 128, size >> 7, SNAPPY_LITERAL, size - 1) + content,
        "lz4": LZ4_HEADER + struct.pack("<I", size | LZ4_UNCOMPRESSED) + content + bytes(4),
        "zstd": ZSTD_HEADER + (size << 3 | 1).to_bytes(3, "little") + content,
    }[codec]
