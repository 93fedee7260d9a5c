"""A share group with its topic, and consumers that the checks control step by step."""

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ...clients import Client
from ...driver import Driver, Failed
from ...scenarios import check, eventually
from ...topics import Topics
from ...wire import Wire

if TYPE_CHECKING:
    from ...run import Run

LIMIT_S = 60
POLL_MS = 200
LOCK_MS, DELIVERY_LIMIT = "share.record.lock.duration.ms", "share.delivery.count.limit"
# A member of Kafka receives its partitions with a later heartbeat than the first.
SETTINGS = {"share.auto.offset.reset": "earliest", "share.heartbeat.interval.ms": "500"}


@dataclass(frozen=True)
class Delivery:
    partition: int
    offset: int
    deliveries: int
    value: str

    @property
    def position(self) -> tuple[int, int]:
        return self.partition, self.offset


def expect_error(code: int, what: str, action: Callable[[], object]) -> None:
    try:
        action()
    except Failed as error:
        check(error.code == code, f"{what}: {error}, and not error {code}")
    else:
        raise AssertionError(f"{what}: success, and not error {code}")


class Consumer:
    """A share consumer in explicit mode. Every record of a poll must be acknowledged before the next poll."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver

    def poll(self, timeout_ms: int = POLL_MS) -> list[Delivery]:
        return [Delivery(**one) for one in self.driver.call("share_poll", timeout_ms=timeout_ms)["records"]]

    def receive(self) -> list[Delivery]:
        """Polls until records arrive."""
        deadline = time.monotonic() + LIMIT_S
        while not (records := self.poll()):
            check(time.monotonic() < deadline, f"no record arrived within {LIMIT_S} s")
        return records

    def try_acknowledge(self, records: Iterable[Delivery], kind: str | Callable[[Delivery], str]) -> dict[int, int | None]:
        """Returns the error code of each partition that failed."""
        acknowledgements = [
            {"partition": one.partition, "offset": one.offset, "type": kind if isinstance(kind, str) else kind(one)} for one in records
        ]
        errors = self.driver.call("share_acknowledge", acknowledgements=acknowledgements)["errors"]
        return {error["partition"]: error["code"] for error in errors}

    def acknowledge(self, records: list[Delivery], kind: str | Callable[[Delivery], str]) -> None:
        errors = self.try_acknowledge(records, kind)
        check(not errors, f"the acknowledgement of {records[:3]} failed, by partition: {errors}")

    def take(self, count: int, kind: str | Callable[[Delivery], str] = "accept") -> list[Delivery]:
        """Receives and acknowledges at least `count` deliveries."""
        taken: list[Delivery] = []
        while len(taken) < count:
            records = self.receive()
            self.acknowledge(records, kind)
            taken += records
        return taken

    def expect(self, *values: str) -> None:
        """Accepts the next records, which must be these, in any order."""
        found = sorted(one.value for one in self.take(len(values)))
        check(found == sorted(values), f"received {found}, and not {sorted(values)}")

    def close(self) -> None:
        self.driver.call("share_close")


class Worker(threading.Thread):
    """Accepts everything that a consumer receives, and notes which accepts were confirmed."""

    def __init__(self, consumer: Consumer) -> None:
        super().__init__(daemon=True)
        self.consumer = consumer
        self.received: list[Delivery] = []
        self.confirmed: list[Delivery] = []
        self._failure: Exception | None = None
        self._stopping = threading.Event()
        self.start()

    def run(self) -> None:
        try:
            while not self._stopping.is_set():
                if records := self.consumer.poll():
                    self.received += records
                    errors = self.consumer.try_acknowledge(records, "accept")
                    self.confirmed += [one for one in records if one.partition not in errors]
        except Exception as failure:  # the check reports it
            self._failure = failure

    def check(self) -> None:
        if self._failure:
            raise self._failure

    def stop(self) -> None:
        self._stopping.set()
        self.join()
        self.check()


class Group:
    """A share group and the drivers of one client. `create` provides its topic and settings."""

    def __init__(self, run: "Run", client: Client) -> None:
        self.run, self.client, self.wire = run, client, Wire(run.cluster.bootstrap)
        self.topics = Topics(run.cluster, self.wire, None)
        self.name, self.topic = self.topics.fresh(f"queue-{client.name}"), ""
        self._drivers: list[Driver] = []
        self.admin = self.open()

    def open(self) -> Driver:
        self._drivers.append(self.run.open(self.client))
        return self._drivers[-1]

    def close(self) -> None:
        for driver in self._drivers:
            driver.kill()
        self.wire.close()

    def create(self, settings: Mapping[str, object] | None = None, partitions: int = 1) -> None:
        self.topic = self.topics.create(f"jobs-{self.client.name}", partitions, {})
        self.configure(SETTINGS | {name: str(value) for name, value in (settings or {}).items()})

    def configure(self, settings: Mapping[str, str]) -> None:
        # A node of Kafka may not know a new dead-letter topic yet.
        eventually(lambda: self.admin.call("share_configure", group=self.name, configs=settings))
        self.await_settings(settings)

    def settings(self) -> dict[str, str]:
        return self.admin.call("share_configs", group=self.name)["configs"]

    def await_settings(self, expected: Mapping[str, str]) -> None:
        def compare() -> None:
            found = {name: value for name, value in self.settings().items() if name in expected}
            check(found == expected, f"the settings are {found}, and not {expected}")

        eventually(compare)

    def produce(self, *values: str, partition: int = 0) -> None:
        """Writes one batch."""
        self.wire.produce(self.topic, partition, [value.encode() for value in values])

    def join(self, count: int = 500, record_limit: bool = False, driver: Driver | None = None) -> Consumer:
        driver = driver or self.open()
        driver.call("share_join", group=self.name, topic=self.topic, count=count, record_limit=record_limit)
        return Consumer(driver)

    def expect_drained(self, consumer: Consumer) -> None:
        """Open records are delivered before new ones, so none is left if a new record arrives alone."""
        self.produce("last")
        consumer.expect("last")
