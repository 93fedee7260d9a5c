"""Records of formats 0 and 1 keep their offsets, and so does the end of a log that has no records there."""

# mypy: disable-error-code="import-not-found"

import itertools
import unittest

from confluent_kafka import TopicPartition

from . import segments
from .case import KafkaTest
from .install import CLIENTS, KAFKA
from .sites import eventually, finish, numbered, send

CODECS = ("none", "gzip", "snappy", "lz4")
# Releases that write formats 0, 1 and 2.
FORMATS = ("0.9.0", "0.10.0", "0.11.0")


class Formats(KafkaTest):
    def assert_java_reads_the_same(self, *topics: str) -> None:
        self.floe.await_copied(self.kafka, *topics)
        counts = {topic: len(self.kafka.records(topic)) for topic in topics}
        drivers = [self.start_driver("java", CLIENTS["java"].command, site) for site in (self.floe.site, self.kafka)]
        for topic, count in counts.items():
            found, expected = (driver.call("consume", topic=topic, partition=0, start={"at": "start"}, count=count, timeout_ms=30_000)["records"] for driver in drivers)
            self.assertEqual(len(found), count, topic)
            self.assert_same(found, expected, topic)
        self.assert_verified(counts)

    def assert_verified(self, counts: dict[str, int]) -> None:
        verified = {row["topic"]: (row["result"], row["equal_records"]) for row in self.floe.ask("mirror", "verify", "old", *counts)}
        self.assertEqual(verified, {topic: ("equal", count) for topic, count in counts.items()})

    def write(self, topic: str, step: int = 1) -> None:
        for codec in CODECS:
            producer = self.kafka.producer({"enable.idempotence": False, "compression.type": codec, "linger.ms": 100})
            send(producer, topic, [{"key": f"{codec}-{number}", "value": "value" * number} for number in range(0, 31, step)])

    def compact(self, topic: str) -> None:
        for name, value in {"segment.ms": "100", "min.cleanable.dirty.ratio": "0"}.items():
            self.kafka.set_config(topic, name, value)
        producer, fillers = self.kafka.producer({"enable.idempotence": False}), itertools.count()

        def is_compacted() -> bool:
            send(producer, topic, [{"key": f"filler-{next(fillers)}", "value": "filler"}])
            records = self.kafka.records(topic)
            return len({record.key for record in records}) == len(records)

        eventually(is_compacted, f"Kafka has compacted {topic}")

    @unittest.skipUnless(KAFKA < (3, 0), "newer brokers write only format 2")
    def test_what_kafka_has_written_in_old_formats_is_converted(self) -> None:
        topics = upgraded, stamped, trimmed = "old-upgraded", "old-stamped", "old-trimmed"
        self.kafka.create(upgraded, 1, {"message.format.version": FORMATS[0]})
        self.kafka.create(stamped, 1, {"message.format.version": FORMATS[1], "message.timestamp.type": "LogAppendTime"})
        self.kafka.create(trimmed, 1, {"message.format.version": FORMATS[1]})
        for topic in topics:
            self.write(topic)
        # The new log start offset lies inside a wrapper.
        finish(self.kafka.admin.delete_records([TopicPartition(trimmed, 0, 40)]))
        self.mirror("old-")
        self.floe.await_copied(self.kafka, *topics)

        # Each partition compares its last records on the new connection.
        with self.broker.stopped():
            pass
        for magic in (1, 2):
            self.kafka.set_config(upgraded, "message.format.version", FORMATS[magic])
            while (magic, 0) not in segments.kinds(self.broker.segment(upgraded)):
                self.write(upgraded)
        self.write(stamped)

        self.assertEqual(segments.kinds(self.broker.segment(upgraded)), set(itertools.product(range(3), range(4))))
        self.assert_java_reads_the_same(*topics)
        self.assert_copied(stamped)

    @unittest.skipUnless(KAFKA < (3, 0), "newer brokers write only format 2")
    def test_wrappers_may_be_compacted_before_or_after_their_copy(self) -> None:
        before, after = ([f"wrappers-{when}-{magic}" for magic in (0, 1)] for when in ("before", "after"))
        for topic in before + after:
            self.kafka.create(topic, 1, {"message.format.version": FORMATS[int(topic[-1])], "cleanup.policy": "compact"})
            self.write(topic)
            # This replaces the first and the last record of each wrapper, and some in between.
            self.write(topic, 3)

        for topic in before:
            self.compact(topic)
        self.mirror("wrappers-")
        self.assert_java_reads_the_same(*before)

        self.floe.await_copied(self.kafka, *after)
        for topic in after:
            self.compact(topic)
        self.floe.await_copied(self.kafka, *after)
        self.assert_verified({topic: len(self.kafka.records(topic)) for topic in after})

    def test_an_inherited_segment_is_converted_and_a_final_gap_is_skipped(self) -> None:
        topics = inherited, gap = "kept-inherited", "kept-gap"
        for topic in topics:
            self.kafka.create(topic, 1, {"retention.ms": "-1"})
        self.kafka.write(gap, numbered("first", 5))
        with self.broker.stopped():
            count = segments.fill_with_old_formats(self.broker.segment(inherited))
            self.broker.segment(gap).with_name(f"{20:020}.log").touch()
        self.kafka.write(inherited, numbered("new", 5))
        self.assertEqual([self.kafka.ends(topic) for topic in topics], [[count + 5], [20]])

        self.mirror("kept-")
        self.assert_java_reads_the_same(inherited)
        self.floe.await_copied(self.kafka, gap)
        self.assert_verified({gap: 5})

        self.floe.run("mirror", "failover", "old", gap, "--accept-loss")
        self.floe.site.write(gap, [b"own"])
        self.assertEqual([record.offset for record in self.floe.site.records(gap)], [0, 1, 2, 3, 4, 20])
