"""Leaves a transaction open, which no `floe` command does. It sends version 0 of two Kafka requests."""

import socket
import struct
import time
from collections.abc import Sequence

from browser.dev import LIMIT_S

INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN = 22, 24
TIMEOUT_MS = 600_000


def open_transaction(kafka_ports: Sequence[int], transactional_id: str, topic: str) -> None:
    """Begins a transaction that includes partition 0 of `topic`. The nodes are asked until the coordinator accepts it."""
    deadline = time.monotonic() + LIMIT_S
    while not any(_begins_at(port, transactional_id, topic) for port in kafka_ports):
        assert time.monotonic() < deadline, "no node accepted the transaction"
        time.sleep(0.1)


def _begins_at(port: int, transactional_id: str, topic: str) -> bool:
    response = _request(port, INIT_PRODUCER_ID, _string(transactional_id) + struct.pack(">i", TIMEOUT_MS))
    _, error, producer_id, epoch = struct.unpack(">ihqh", response)
    if error != 0:
        return False
    partitions = struct.pack(">i", 1) + _string(topic) + struct.pack(">ii", 1, 0)
    body = _string(transactional_id) + struct.pack(">qh", producer_id, epoch) + partitions
    # The response ends with the error code of the only partition.
    return _request(port, ADD_PARTITIONS_TO_TXN, body).endswith(b"\0\0")


def _string(text: str) -> bytes:
    encoded = text.encode()
    return struct.pack(">h", len(encoded)) + encoded


def _request(port: int, api_key: int, body: bytes) -> bytes:
    """Returns the response without its header."""
    frame = struct.pack(">hhi", api_key, 0, 1) + _string("browser-test") + body
    with socket.create_connection(("127.0.0.1", port), LIMIT_S) as connection, connection.makefile("rb") as reader:
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        (length,) = struct.unpack(">i", reader.read(4))
        return reader.read(length)[4:]
