"""A mirror has the records of Kafka at the same offsets, and follows its topics, settings and groups."""

# mypy: disable-error-code="import-not-found"

import itertools
import json
from typing import Any

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import NewPartitions
from harness.records import encoded

from . import segments
from .broker import RETENTION_HOURS
from .case import KafkaTest, report
from .install import CLIENTS, KAFKA, READERS
from .sites import LIMIT_S, Record, eventually, finish, numbered, send

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# The driver of kafka-python cannot choose the isolation level, and KafkaJS returns some aborted records from Kafka itself.
ISOLATING = ("confluent-kafka", "java", "franz-go", "aiokafka")
DELETED = 37


def varied(label: str) -> list[dict[str, Any]]:
    """Returns records that compress well, with all combinations of null, empty and other keys, values and headers."""
    shapes = itertools.product((None, b"", b"key"), (None, b"", label.encode() * 200, bytes(range(256))), ([], [("trace", b"abc"), ("empty", b"")]))
    return [{"key": key, "value": value, "headers": headers} for key, value, headers in shapes]


def as_row(record: Record) -> dict[str, object]:
    """Returns a record in the form in which the drivers report it."""
    headers = [[name, encoded(content)] for name, content in record.headers or []]
    return {"offset": record.offset, "timestamp": record.timestamp[1], "key": encoded(record.key), "value": encoded(record.value), "headers": headers}


class Records(KafkaTest):
    def write_codecs(self, topic: str) -> None:
        for codec in CODECS:
            send(self.kafka.producer({"compression.type": codec, "linger.ms": 100}), topic, varied(codec))

    def write_transactions(self, topic: str) -> None:
        """Two producers interleave their transactions. The first and the last of them are aborted."""
        producers = [self.kafka.producer({"transactional.id": f"{topic}-{number}"}) for number in range(2)]
        for producer in producers:
            producer.init_transactions(LIMIT_S)
        for commits in ((False, True), (True, True), (True, False), (False, False)):
            for producer in producers:
                producer.begin_transaction()
            for _, (producer, commit) in itertools.product(range(2), zip(producers, commits)):
                send(producer, topic, [{"key": value, "value": value} for value in numbered("committed" if commit else "aborted", 3)])
            for producer, commit in zip(producers, commits):
                (producer.commit_transaction if commit else producer.abort_transaction)(LIMIT_S)

    def write_compacted(self, topic: str) -> None:
        """Waits until Kafka has removed all replaced records, aborted records and tombstones."""
        self.kafka.create(topic, 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "100"})
        if KAFKA < (3, 1):
            # These brokers remove a tombstone only if a later segment is clean, so the cleaner must not merge all of them.
            self.kafka.set_config(topic, "segment.bytes", "2000")
        self.write_transactions(topic)
        producer, fillers = self.kafka.producer({"compression.type": "lz4"}), itertools.count()
        for step in (1, 2, 3):
            send(producer, topic, [{"key": f"key-{number}", "value": f"step-{step}" * 20} for number in range(0, 60, step)])
        send(producer, topic, [{"key": f"key-{number}", "value": None} for number in range(0, 60, 5)])

        def is_compacted() -> bool:
            # Only a write rolls the segment, and the cleaner leaves the last segment alone.
            send(producer, topic, [{"key": f"filler-{next(fillers)}", "value": "filler"}])
            records = self.kafka.records(topic)
            return len({record.key for record in records}) == len(records) and all(record.value for record in records)

        eventually(is_compacted, "Kafka has compacted the topic")
        self.kafka.set_config(topic, "delete.retention.ms", "86400000")

    def test_clients_read_the_same_from_both_sides(self) -> None:
        topics = codecs, stamped, deleted, transactions, compacted = [f"same-{name}" for name in ("codecs", "stamped", "deleted", "transactions", "compacted")]
        self.kafka.create(stamped, 1, {"message.timestamp.type": "LogAppendTime"})
        for topic in (codecs, deleted, transactions):
            self.kafka.create(topic)
        for topic in (codecs, stamped, deleted):
            self.write_codecs(topic)
        # The new log start offset lies inside a compressed batch.
        finish(self.kafka.admin.delete_records([TopicPartition(deleted, 0, DELETED)]))
        self.write_transactions(transactions)
        self.write_compacted(compacted)
        self.mirror("same-")
        self.floe.await_copied(self.kafka, *topics)
        self.write_codecs(codecs)
        self.write_transactions(transactions)
        self.assert_log_start(deleted, DELETED)
        self.assert_copied(*topics)

        expected = {topic: self.kafka.records(topic) for topic in topics}
        self.assertEqual(len(expected[codecs]), 2 * len(CODECS) * len(varied("")))
        self.assertEqual([record.value for record in expected[transactions]], numbered("committed", 3) * 16)
        for name, (side, site) in itertools.product(READERS, {"kafka": self.kafka, "floe": self.floe.site}.items()):
            with self.subTest(client=name, side=side):
                driver = self.start_driver(f"{name}-{side}", CLIENTS[name].command, site)
                for topic, records in expected.items():
                    # Most drivers read uncommitted records here, of which only Kafka has any.
                    if (topic, side) != (transactions, "kafka"):
                        read = driver.call("consume", topic=topic, partition=0, start={"at": "start"}, count=len(records), timeout_ms=30_000)
                        self.assert_same(read["records"], list(map(as_row, records)), topic)
                if name in ISOLATING:
                    count = len(expected[transactions])
                    read = driver.call("read_isolated", topic=transactions, partition=0, isolation="read_committed", count=count, timeout_ms=30_000, linger_ms=200)
                    self.assert_same([value.encode() for value in read["values"]], [record.value for record in expected[transactions]], transactions)
                driver.kill()
        verified = {row["topic"]: (row["result"], row["equal_records"]) for row in self.floe.ask("mirror", "verify", "old", "--all")}
        self.assertEqual(verified, {topic: ("equal", len(records)) for topic, records in expected.items()})

    def assert_log_start(self, topic: str, offset: int) -> None:
        report("the log start offset has followed", eventually(lambda: self.floe.site.starts(topic)[0] == offset, f"{topic} starts at {offset}"))

    def test_verify_finds_one_altered_record(self) -> None:
        topics = altered, intact = "verify-altered", "verify-intact"
        for topic in topics:
            self.kafka.create(topic)
            self.kafka.write(topic, numbered("value", 500))
            # The mirror itself would notice a difference in the last batch.
            self.kafka.write(topic, numbered("last", 1))
        self.mirror("verify-")
        self.assert_copied(*topics)
        self.floe.run("mirror", "verify", "old", "--all")
        with self.broker.stopped():
            segments.alter(self.broker.segment(altered), b"value-321", b"VALUE-321")
        self.assertEqual(self.kafka.records(altered)[321].value, b"VALUE-321")
        self.kafka.write(intact, numbered("after the restart", 10))
        self.floe.await_copied(self.kafka, *topics)
        done = self.floe.attempt("mirror", "verify", "old", "--all", "-o", "json")
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        results = {row["topic"]: (row["result"], row["partition"], row["offset"]) for row in json.loads(done.stdout)}
        self.assertEqual(results, {altered: ("different", 0, 321), intact: ("equal", None, None)})

    def test_an_open_transaction_delays_later_records(self) -> None:
        topic = "undecided-orders"
        self.kafka.create(topic)
        self.kafka.write(topic, numbered("before", 5))
        producer = self.kafka.producer({"transactional.id": topic, "transaction.timeout.ms": 600_000})
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        send(producer, topic, [{"value": "undecided"}])
        self.kafka.write(topic, numbered("after", 5))
        self.mirror("undecided-")
        eventually(lambda: "transaction at offset 5 is open" in str(self.floe.mirrored()[topic]["detail"]), "the status names the transaction")
        eventually(lambda: self.floe.site.ends(topic) == [5], "the records before the transaction are copied")
        producer.commit_transaction(LIMIT_S)
        eventually(lambda: len(self.kafka.records(topic)) == 11, "Kafka has written the marker")
        self.assert_copied(topic)

    def test_topics_settings_and_groups_follow(self) -> None:
        topic, later, group, floe = "follow-orders", "follow-later", "follow-billing", self.floe.site
        self.kafka.create(topic, 2, {"max.message.bytes": "500000", "compression.type": "zstd"})
        self.kafka.write(topic, numbered("first", 100))
        self.kafka.commit(group, topic, 10)
        self.kafka.commit("unselected", topic, 10)
        self.mirror("follow-")
        self.assert_copied(topic)
        settings = {"max.message.bytes": "500000", "compression.type": "zstd", "retention.ms": str(RETENTION_HOURS * 3_600_000)}
        self.assertEqual({name: floe.configs(topic)[name] for name in settings}, settings)
        eventually(lambda: floe.committed(group) == {0: 10, 1: 10}, "the first offsets are copied")
        with self.assertRaisesRegex(KafkaException, "POLICY_VIOLATION"):
            send(floe.producer(), topic, [{"value": "refused"}])
        with self.assertRaisesRegex(KafkaException, "POLICY_VIOLATION"):
            floe.set_config(topic, "retention.ms", "1000")

        self.kafka.set_config(topic, "retention.ms", "123456789")
        finish(self.kafka.admin.create_partitions([NewPartitions(topic, 4)]))
        eventually(lambda: len(self.kafka.ends(topic)) == 4, "Kafka has added the partitions")
        for name in (later, "unselected"):
            self.kafka.create(name, 3)
        for name in (topic, later):
            self.kafka.write(name, numbered("second", 100))
        self.kafka.commit(group, topic, 20)
        finish(self.kafka.admin.delete_records([TopicPartition(topic, 0, 15)]))
        report("the new topic exists", eventually(lambda: later in floe.topics(), "the new topic exists"))
        report("then the offsets have followed", eventually(lambda: floe.committed(group) == dict.fromkeys(range(4), 20), "the offsets follow"))
        self.assert_log_start(topic, 15)
        report("then the setting has followed", eventually(lambda: floe.configs(topic)["retention.ms"] == "123456789", "the setting follows"))
        self.assert_copied(topic, later)
        self.assertNotIn("unselected", floe.topics())
        self.assertEqual(floe.committed("unselected"), {})
