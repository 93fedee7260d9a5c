"""Encodes Produce and Fetch requests and decodes their responses, for drills that need exact control of a client."""

import struct
import time
from collections.abc import Mapping
from dataclasses import dataclass

from .kafka_wire import Response, array, blob, string

PRODUCE, PRODUCE_VERSION = 0, 3
FETCH, FETCH_VERSION = 1, 11
CASTAGNOLI = 0x82F63B78
NO_PRODUCER, TRANSACTIONAL = struct.pack(">qh", -1, -1), 0x10


def _crc_table() -> list[int]:
    table = []
    for value in range(256):
        for _ in range(8):
            value = value >> 1 ^ (CASTAGNOLI if value & 1 else 0)
        table.append(value)
    return table


CRC_TABLE = _crc_table()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    rest, encoded = number << 1 ^ number >> 63, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def batch(value: bytes, producer: bytes = NO_PRODUCER, sequence: int = -1, is_transactional: bool = False) -> bytes:
    """A record batch with one record that has no key. `producer` is an encoded producer id and epoch."""
    record = b"\0" + varint(0) + varint(0) + varint(-1) + varint(len(value)) + value + varint(0)
    now_ms = time.time_ns() // 1_000_000
    head = struct.pack(">hiqq", TRANSACTIONAL if is_transactional else 0, 0, now_ms, now_ms)
    checked = head + producer + struct.pack(">ii", sequence, 1) + varint(len(record)) + record
    return struct.pack(">q", 0) + blob(struct.pack(">ibI", -1, 2, crc32c(checked)) + checked)


def produce_head(topic: str, partition: int, batch_bytes: int) -> bytes:
    """The body of a Produce request with `acks=all`, up to the batch."""
    one = struct.pack(">i", 1)
    return struct.pack(">hhi", -1, -1, 120_000) + one + string(topic) + one + struct.pack(">ii", partition, batch_bytes)


def produced(response: Response) -> tuple[int, int]:
    """The error code and the base offset of the only partition."""
    response.take(4)
    response.string()
    response.take(8)
    return response.integer(2), response.integer(8)


def fetch_body(topic: str, offsets: Mapping[int, int], rack: str = "") -> bytes:
    """The body of a Fetch request with the default limits of the Java client."""
    partitions = [struct.pack(">iiqqi", partition, -1, offset, -1, 1 << 20) for partition, offset in offsets.items()]
    limits = struct.pack(">iiiibii", -1, 500, 1, 50 << 20, 0, 0, -1)
    return limits + array([string(topic) + array(partitions)]) + array([]) + string(rack)


@dataclass(frozen=True)
class Fetched:
    partition: int
    error: int
    preferred_replica: int
    size_bytes: int
    # The offset after the last batch, or None if there are no records.
    next_offset: int | None

    @property
    def is_served(self) -> bool:
        return self.error == 0 and self.preferred_replica < 0


def fetched(response: Response) -> list[Fetched]:
    response.take(4)
    response.check("Fetch")
    response.take(4)
    found = []
    for _ in range(response.integer(4)):
        response.string()
        for _ in range(response.integer(4)):
            partition, error = response.integer(4), response.integer(2)
            response.take(24)
            response.take(16 * max(response.integer(4), 0))
            preferred, records = response.integer(4), response.take(max(response.integer(4), 0))
            found.append(Fetched(partition, error, preferred, len(records), offset_after(records)))
    return found


def offset_after(records: bytes | memoryview) -> int | None:
    position, next_offset = 0, None
    while position < len(records):
        base_offset, length, last_delta = struct.unpack_from(">qi11xi", records, position)
        position, next_offset = position + 12 + length, base_offset + last_delta + 1
    return next_offset
