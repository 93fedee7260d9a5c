"""The cutover of docs/deploy/migration.md under load loses, duplicates and reorders nothing."""

# mypy: disable-error-code="import-not-found"

import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaException

from .case import KafkaTest, report
from .install import CLIENTS, KAFKA
from .sites import LIMIT_S, eventually, numbered, send
from .traffic import Reader, Writer

PARTITIONS = 3
JAVA_RECORDS = 600


class Cutover(KafkaTest):
    def await_more(self, reader: Reader) -> None:
        count = len(reader.seen) + 500
        eventually(lambda: len(reader.seen) >= count, f"{reader.group} reads on")

    def test_producers_and_groups_move_under_load(self) -> None:
        topics = orders, clicks = "load-orders", "load-clicks"
        floe = self.floe
        writers = [Writer(f"writer-{number}", orders, PARTITIONS, 300) for number in range(3)]
        early, late = Reader("load-early", orders), Reader("load-late", orders, {"group.protocol": "consumer" if KAFKA >= (4, 0) else "classic"})
        for topic in topics:
            self.kafka.create(topic, PARTITIONS)
        applications: list[Writer | Reader] = [*writers, early, late]
        for application in applications:
            application.start(self.kafka)
            self.addCleanup(application.stop)
        java_before, java_after = (self.start_driver("java", CLIENTS["java"].command, site) for site in (self.kafka, floe.site))
        stream = {"topic": clicks, "partitions": PARTITIONS, "count": JAVA_RECORDS, "interval_ms": 2}
        java_before.call("stream", **stream)
        self.await_more(early)
        self.mirror("load-")
        floe.await_state("following", *topics)
        floe.run("mirror", "verify", "old", "--all")

        self.assertIn("member", self.refusal(floe, "mirror", "wait", "old", "--group", early.group, "--within", "1s"))
        early.stop()
        floe.run("mirror", "wait", "old", "--group", early.group)
        early.start(floe.site)
        self.await_more(early)

        with ThreadPoolExecutor(1) as pool:
            promotion = pool.submit(floe.run, "mirror", "promote", "old", "--all")
            floe.await_state("promoting", *topics)
            java_after.start("stream", **stream)
            for writer in writers:
                self.await_more(early)
                writer.stop()
                writer.start(floe.site)
            moved_at = time.monotonic()
            promotion.result()
        report("from the last producer's move to the promotion, with 10 s of idle time", time.monotonic() - moved_at)
        java_after.finish(LIMIT_S)

        # This group moves only after the promotion.
        late.stop()
        floe.run("mirror", "wait", "old", "--group", late.group)
        late.start(floe.site)
        for writer in writers:
            sent = writer.sent
            eventually(lambda: len(writer.acknowledged_at) > sent, f"Floe acknowledges the records of {writer.name}")
            writer.stop()
        total = sum(writer.sent for writer in writers)
        for reader in (early, late):
            eventually(lambda: len(reader.seen) >= total, f"{reader.group} has read everything")
            reader.stop()

        views = {reader.group: [seen[:3] for seen in reader.seen] for reader in (early, late)}
        views["Floe"] = [(record.partition, record.key or b"", int(record.value or b"")) for record in floe.site.records(orders)]
        for name, found in views.items():
            for writer in writers:
                for partition in range(PARTITIONS):
                    numbers = [number for place, key, number in found if (place, key) == (partition, writer.name.encode())]
                    self.assert_same(numbers, range(partition, writer.sent, PARTITIONS), f"{name}, {writer.name}, partition {partition}")
        self.assertEqual([event for event in java_after.snapshot() if "failed" in event], [])
        expected = [number for partition in range(PARTITIONS) for number in 2 * list(range(partition, JAVA_RECORDS, PARTITIONS))]
        self.assert_same([int(record.value or b"") for record in floe.site.records(clicks)], expected, clicks)

        self.assertNotIn("mirror_", floe.attempt("doctor", "-o", "json").stdout)
        cutover = self.kafka.ends(orders)[0]
        send(self.kafka.producer(), orders, [{"value": value} for value in numbered("forgotten", 7)])
        report("a later write to Kafka is reported", floe.await_finding(f"offsets {cutover} to {cutover + 6} of {orders}/0"))
        self.assertEqual(floe.mirrored()[orders]["detail"], f"stranded at the source: partition 0: {cutover}-{cutover + 6}")
        floe.run("mirror", "delete", "old")
        eventually(lambda: "mirror_" not in floe.attempt("doctor", "-o", "json").stdout, "the finding is gone")

    def test_a_promotion_fails_while_kafka_is_written_to(self) -> None:
        topic = "busy-orders"
        self.kafka.create(topic)
        writer = Writer("writer", topic, 1, 100)
        writer.start(self.kafka)
        self.addCleanup(writer.stop)
        self.mirror("busy-")
        self.floe.await_state("following", topic)
        self.assertIn(topic, self.refusal(self.floe, "mirror", "promote", "old", topic, "--idle", "3s", "--within", "6s"))
        with self.assertRaisesRegex(KafkaException, "POLICY_VIOLATION"):
            send(self.floe.site.producer(), topic, [{"value": "refused"}])
        writer.stop()
        self.assert_copied(topic)
