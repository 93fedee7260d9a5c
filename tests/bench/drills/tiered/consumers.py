"""Consumers that read one partition each with the fetch sizes of the Java client, and do not decode the records."""

import itertools
import struct
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from launcher.cluster import CheckFailure, check, until

from .. import kafka_records
from ..kafka_records import FETCH, FETCH_VERSION
from ..kafka_wire import Connection, Response, blob, string
from ..keyed import KeyedTopic
from .bucket import LATEST, offsets

# The most that a fetch returns from one partition.
FETCH_BYTES = 1 << 20
STALL_LIMIT_S = 60


class Consumer:
    def __init__(self, address: str, topic: str, partition: int, end_offset: int) -> None:
        self.connection, self.topic, self.partition = Connection(address), topic, partition
        self.offset, self.end_offset = 0, end_offset
        self.read_bytes = 0
        self.longest_wait_s = 0.0
        self.buffer = memoryview(bytearray(2 * FETCH_BYTES))

    def close(self) -> None:
        self.connection.close()

    def poll(self) -> float:
        """Fetches until records arrive, and returns the elapsed seconds. After the end, it reads from the start."""
        self.offset %= self.end_offset
        begun = time.monotonic()
        while not (records := self.fetch()):
            check(time.monotonic() - begun < STALL_LIMIT_S, f"{self.topic}/{self.partition} returns no records")
        waited_s = time.monotonic() - begun
        self.offset = kafka_records.offset_after(records) or self.offset
        self.read_bytes += len(records)
        self.longest_wait_s = max(self.longest_wait_s, waited_s)
        return waited_s

    def fetch(self) -> memoryview:
        """Returns the records in a buffer that is reused, because copies would take CPU time from the nodes."""
        body = kafka_records.fetch_body(self.topic, {self.partition: self.offset})
        what = f"a fetch from {self.topic}/{self.partition} at offset {self.offset}"
        try:
            self.connection.socket.sendall(blob(struct.pack(">hhi", FETCH, FETCH_VERSION, 0) + string("drill") + body))
            size = int.from_bytes(self.connection.reader.read(4), "big")
            check(0 < size == self.connection.reader.readinto(self.buffer[:size]), f"{what} got no complete response")
        except OSError as error:
            raise CheckFailure(f"{what} failed: {error}") from error
        # The response has one topic with one partition, and no aborted transactions.
        error_at = 18 + len(string(self.topic)) + 8
        Response(bytes(self.buffer[error_at : error_at + 2])).check(what)
        return self.buffer[error_at + 2 + 36 : size]


@contextmanager
def connected(topic: KeyedTopic) -> Iterator[list[Consumer]]:
    """Yields one consumer for each partition."""
    until(lambda: all(topic.leaders()), f"every partition of {topic.name} has a leader")
    addresses = [topic.cluster.address(leader, "kafka") for leader in topic.leaders()]
    with ExitStack() as stack:
        yield [
            stack.enter_context(closing(Consumer(addresses[partition], topic.name, partition, end)))
            for partition, end in enumerate(offsets(topic, LATEST))
        ]


@contextmanager
def reading(consumers: Sequence[Consumer], bytes_per_s: float = float("inf")) -> Iterator[None]:
    """Each consumer reads at this rate during the `with` block. Their first fetches are spread evenly."""
    begun, ended = time.monotonic(), threading.Event()

    def read(consumer: Consumer, number: int) -> None:
        origin_bytes = consumer.read_bytes - FETCH_BYTES * number / len(consumers)
        while not ended.wait(begun + (consumer.read_bytes - origin_bytes) / bytes_per_s - time.monotonic()):
            consumer.poll()

    with ThreadPoolExecutor(max(len(consumers), 1)) as pool:
        outcomes = pool.map(read, consumers, itertools.count())
        try:
            yield
        finally:
            ended.set()
        list(outcomes)
