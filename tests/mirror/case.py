"""The base of all tests. They share one Kafka broker, and each starts its own Floe nodes and clients."""

# mypy: disable-error-code="import-not-found"

import atexit
import functools
import os
import shutil
import tempfile
import unittest
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness.driver import Driver

from .broker import PLAIN, Broker
from .install import IS_NEWEST, LOGS
from .nodes import Floe
from .sites import MirrorSite, eventually, send

# The largest batch that a mirror copies, according to docs/mirroring.md.
BATCH_MIB = 16


@functools.cache
def shared_broker() -> Broker:
    broker = Broker(Path(tempfile.mkdtemp(prefix="floe-mirror-kafka-")))
    atexit.register(broker.end)
    return broker


def report(what: str, seconds: float) -> None:
    """Prints a time. No test asserts one, because it depends on the machine."""
    print(f"\n  {what}: {seconds:.1f} s", end=" ", flush=True)


class FloeTest(unittest.TestCase):
    is_secured = False
    tests_failover = False

    def setUp(self) -> None:
        if not IS_NEWEST and not isinstance(self, KafkaTest):
            self.skipTest("it uses no Kafka broker, so it runs only with the newest one")

        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-mirror-")))
        self.logs = LOGS / self.id().removeprefix("mirror.")
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)

    def start_floe(self, name: str) -> Floe:
        return self.enterContext(Floe.running(self.directory / name, self.logs, "storage.journal_size=256 MiB", is_secured=self.is_secured, tests_failover=self.tests_failover))

    def start_driver(self, name: str, command: Sequence[str], site: MirrorSite) -> Any:
        """Starts a program that speaks the driver protocol of tests/clients."""
        driver = Driver(command, site.bootstrap, os.environ, self.logs / f"{name}.log")
        self.enterContext(driver.process)
        self.addCleanup(driver.kill)
        return driver

    def refusal(self, floe: Floe, *arguments: object) -> str:
        """Returns all output of a command that must fail."""
        done = floe.attempt(*arguments)
        self.assertNotEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def assert_same(self, found: Sequence[object], expected: Sequence[object], what: str) -> None:
        """Names the first difference, because `assertEqual` takes minutes to describe those of long lists."""
        for index, (one, other) in enumerate(zip(found, expected)):
            if one != other:
                self.fail(f"{what}: item {index} is {one!r:.300}, not {other!r:.300}")
        self.assertEqual(len(found), len(expected), what)


class KafkaTest(FloeTest):
    """A test whose Floe cluster has the Kafka broker as its source `old`. Its topics and groups need names of their own."""

    def setUp(self) -> None:
        super().setUp()
        self.broker = shared_broker()
        self.floe = self.start_floe("floe")
        self.floe.define("old", PLAIN)

    @property
    def kafka(self) -> MirrorSite:
        return self.broker.site

    def mirror(self, prefix: str) -> None:
        """Mirrors the topics and groups whose names begin with the prefix."""
        self.floe.run("mirror", "add", "old", "--topics", f"{prefix}*", "--groups", f"{prefix}*")

    def write_oversized(self, topic: str) -> None:
        limit = (BATCH_MIB + 4) << 20
        self.kafka.set_config(topic, "max.message.bytes", str(limit))
        eventually(lambda: self.kafka.configs(topic)["max.message.bytes"] == str(limit), "Kafka accepts larger batches")
        send(self.kafka.producer({"message.max.bytes": limit}), topic, [{"value": bytes((BATCH_MIB + 1) << 20)}])

    def assert_copied(self, *topics: str) -> None:
        self.floe.await_copied(self.kafka, *topics)
        for topic in topics:
            self.assert_same(self.floe.site.records(topic), self.kafka.records(topic), topic)
