"""Applications that run in threads until they are stopped, and that can be started again on another cluster."""

# mypy: disable-error-code="import-not-found"

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from confluent_kafka import KafkaException
from launcher.cluster import check

from .sites import LIMIT_S, MirrorSite


class Application:
    def __init__(self) -> None:
        self.stopping = threading.Event()
        self._running: Future[None] | None = None

    def _start(self, work: Callable[[], None]) -> None:
        self.stopping.clear()
        pool = ThreadPoolExecutor(1)
        self._running = pool.submit(work)
        pool.shutdown(wait=False)

    def stop(self) -> None:
        """Closes the client cleanly, and raises what has ended it, if anything has."""
        self.stopping.set()
        running, self._running = self._running, None
        if running:
            running.result(2 * LIMIT_S)


class Writer(Application):
    """An idempotent producer of consecutive numbers. Its name is the key, and number n goes to partition n mod `partitions`."""

    def __init__(self, name: str, topic: str, partitions: int, per_second: int, size: int = 0) -> None:
        super().__init__()
        self.name, self.topic, self.partitions, self.per_second, self.size = name, topic, partitions, per_second, size
        self.sent = 0
        self.acknowledged_at: dict[int, float] = {}

    def start(self, site: MirrorSite) -> None:
        self._start(lambda: self._write(site.producer({"linger.ms": 0})))

    def _write(self, producer: Any) -> None:
        def delivered(error: Any, message: Any) -> None:
            if error:
                raise KafkaException(error)
            self.acknowledged_at[int(message.value())] = time.monotonic()

        due = time.monotonic()
        while not self.stopping.is_set():
            if time.monotonic() >= due:
                producer.produce(self.topic, str(self.sent).ljust(self.size), self.name, partition=self.sent % self.partitions, on_delivery=delivered)
                self.sent, due = self.sent + 1, due + 1 / self.per_second
            # The client rounds the timeout down to milliseconds, so a shorter one would spin.
            producer.poll(0.001 if time.monotonic() < due else 0)
        check(producer.flush(LIMIT_S) == 0, f"{self.name} has unacknowledged records")


class Reader(Application):
    """A member of a consumer group, which commits regularly and when it closes."""

    def __init__(self, group: str, topic: str, settings: dict[str, object] | None = None) -> None:
        super().__init__()
        self.group, self.topic, self.settings = group, topic, settings or {}
        # The partition, key and number of each record, and when it arrived.
        self.seen: list[tuple[int, bytes, int, float]] = []

    def start(self, site: MirrorSite) -> None:
        self._start(lambda: self._read(site.consumer(self.group, {"auto.commit.interval.ms": 500, **self.settings})))

    def _read(self, consumer: Any) -> None:
        consumer.subscribe([self.topic])
        try:
            while not self.stopping.is_set():
                if (message := consumer.poll(0.1)) is None:
                    continue
                if message.error():
                    raise KafkaException(message.error())
                self.seen.append((message.partition(), message.key(), int(message.value()), time.monotonic()))
        finally:
            consumer.close()
