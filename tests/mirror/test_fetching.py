"""Toward its source, a mirror behaves like a consumer: under a quota, with tiered storage, and when a broker fails."""

# mypy: disable-error-code="import-not-found"

import json
import random
import signal
import unittest

from . import quota
from .case import FloeTest, KafkaTest, report
from .install import KAFKA
from .sites import MirrorSite, eventually, numbered, send


class Fetching(KafkaTest):
    def test_under_a_quota_it_is_as_fast_as_the_java_consumer(self) -> None:
        rates = quota.compare(self.kafka, self.floe, "quota-orders", 1_000_000, 48)
        print(f"\n  the mirror: {rates.mirror / 1e6:.2f} MB/s, the consumer: {rates.consumer / 1e6:.2f} MB/s", end=" ", flush=True)

        self.assertGreater(rates.mirror, 0.9 * rates.consumer)
        self.assertLessEqual(rates.states, {"copying", "following"})

    def test_a_backlog_does_not_delay_another_topic(self) -> None:
        archive, live = "turns-archive", "turns-live"
        self.kafka.create(archive, 30)
        self.kafka.create(live)
        producer = self.kafka.producer({"batch.size": 50_000})
        # The idle partitions of the archive must not keep it at the front.
        for number in range(900):
            producer.produce(archive, bytes(40_000), partition=number % 15)
        producer.flush()

        self.floe.run("mirror", "add", "old", "--topics", "turns-*", "--groups", "absent", "--rate", "200kB")
        for _ in range(5):
            send(producer, live, [{"value": bytes(100_000)}])
            self.floe.await_copied(self.kafka, live)
        self.assertLess(sum(self.floe.site.ends(archive)), 600)

    @unittest.skipUnless(KAFKA == (3, 7), "only this broker has tiered storage, whose reads it interrupts")
    def test_reading_tiered_storage_does_not_disturb_consumers(self) -> None:
        topic = "tiered-orders"
        self.kafka.create(topic, 2, {"remote.storage.enable": "true", "segment.bytes": "1100000", "local.retention.ms": "100"})
        for outcome in ("commit", "abort", None, "commit"):
            self.kafka.write(topic, [random.Random(1).randbytes(1000)] * 2000, outcome)
        eventually(lambda: not list(self.broker.directory.glob(f"data/{topic}-*/{0:020}.log")), "the oldest records are only in tiered storage")

        checked = json.loads(self.floe.attempt("mirror", "check", "old", "--topics", topic, "-o", "json").stdout)
        with self.subTest("the size includes tiered storage"):
            self.assertAlmostEqual(checked["size_bytes"], 6_000_000, delta=2_500_000)
            self.assertIn("estimated", str(checked["unchecked"]))

        self.mirror("tiered-")
        self.floe.await_copied(self.kafka, topic)
        self.floe.run("mirror", "verify", "old", "--all")

        self.assertFalse("ClosedByInterruptException" in self.broker.log.read_text(), f"a read was interrupted; see {self.broker.log}")
        # With its usual short wait, this consumer would break the partition itself.
        records = self.kafka.records(topic, wait_ms=3000)
        self.assertEqual(len(records), 6000)
        self.assert_same(self.floe.site.records(topic), records, topic)


class BrokerLoss(FloeTest):
    tests_failover = True

    def test_records_and_offsets_follow_when_the_only_bootstrap_broker_hangs(self) -> None:
        first, topic, group = "first", "orders", "billing"
        old, new = self.start_floe("old"), self.start_floe("new")
        old.site.create(first)
        old.site.create(topic, 9)
        old.site.write(topic, numbered("before", 90))
        new.define("old", old.address(1, "kafka"))
        new.run("mirror", "add", "old", "--topics", first)
        new.await_copied(old.site, first)

        old.nodes[1].send_signal(signal.SIGSTOP)
        self.addCleanup(old.kill, 1)
        survivors = MirrorSite({"bootstrap.servers": old.address(2, "kafka")})
        eventually(lambda: 1 not in survivors.admin.list_topics(timeout=1).brokers, "the source has noticed the failure")
        # These partitions also go to the nodes that have not copied anything so far.
        eventually(lambda: new.attempt("mirror", "add", "old", "--topics", topic).returncode == 0, "the second topic is added")
        survivors.write(first, numbered("after", 5))
        survivors.write(topic, numbered("after", 90))
        survivors.commit(group, topic, 20)

        report("the offsets have followed", eventually(lambda: new.site.committed(group) == dict.fromkeys(range(9), 20), "the offsets follow"))
        for name in (first, topic):
            self.assert_same(new.site.records(name), survivors.records(name), name)
