"""A mirror stops and keeps its records if Kafka loses them, and a failover says what it loses."""

from . import segments
from .case import KafkaTest, report
from .sites import eventually, numbered


class SourceChanges(KafkaTest):
    def assert_stopped(self, topic: str, cause: str) -> None:
        self.floe.await_state("stopped", topic)
        eventually(lambda: cause in str(self.floe.mirrored()[topic]["detail"]), f"the status of {topic} says '{cause}'")

    def assert_writable_at(self, topic: str, offset: int) -> None:
        self.floe.site.write(topic, [b"own"])
        last = self.floe.site.records(topic)[-1]
        self.assertEqual((last.offset, last.value), (offset, b"own"))

    def test_deleted_and_recreated_topics_stop(self) -> None:
        topics = deleted, recreated, healthy = "gone-deleted", "gone-recreated", "gone-healthy"
        for topic in topics:
            self.kafka.create(topic)
            self.kafka.write(topic, numbered("first", 20))
        self.mirror("gone-")
        self.assert_copied(*topics)
        copied = {topic: self.floe.site.records(topic) for topic in (deleted, recreated)}
        # The mirror never sees the topic missing, and the new one is longer than the copy.
        with self.floe.paused():
            self.kafka.delete(recreated)
            self.kafka.create(recreated)
            self.kafka.write(recreated, numbered("second", 50))
        self.kafka.delete(deleted)
        self.assert_stopped(deleted, "deleted it")
        self.assert_stopped(recreated, "created it again")
        report("floe doctor reports the stop", self.floe.await_finding("mirror_stopped"))
        self.kafka.write(healthy, numbered("second", 20))
        self.assert_copied(healthy)
        self.assertEqual({topic: self.floe.site.records(topic) for topic in copied}, copied)
        self.assertNotIn(deleted, self.kafka.topics())

        self.floe.run("mirror", "failover", "old", deleted, "--accept-loss")
        self.assert_writable_at(deleted, 20)
        self.floe.run("mirror", "add", "old", "--replace", recreated)
        self.assert_copied(recreated)

    def test_truncated_topics_stop(self) -> None:
        topics = shorter, refilled = "cut-shorter", "cut-refilled"
        for topic in topics:
            self.kafka.create(topic)
            for label in ("kept", "lost"):
                self.kafka.write(topic, numbered(label, 20))
        self.mirror("cut-")
        self.assert_copied(*topics)
        copied = {topic: self.floe.site.records(topic) for topic in topics}
        # When the mirror returns, only the leader epochs reveal that the refilled topic has lost records.
        with self.floe.paused():
            with self.broker.stopped():
                for topic in topics:
                    segments.truncate(self.broker.segment(topic), 20)
            self.kafka.write(refilled, numbered("other", 50))
            self.assertEqual([self.kafka.ends(topic) for topic in topics], [[20], [70]])
        for topic in topics:
            with self.subTest(topic):
                self.assert_stopped(topic, "lost the records from offset 20")
                self.assert_same(self.floe.site.records(topic), copied[topic], topic)

    def test_a_failover_says_what_it_loses(self) -> None:
        topic = "loss-orders"
        self.kafka.create(topic)
        self.kafka.write(topic, numbered("copied", 20))
        self.mirror("loss-")
        self.assert_copied(topic)
        self.write_oversized(topic)
        self.kafka.write(topic, numbered("lost", 9))
        self.assert_stopped(topic, "the batch at offset 20 exceeds")
        eventually(lambda: self.floe.mirrored()[topic]["lag"] == 10, "the mirror knows its lag")
        with self.broker.stopped():
            loss = rf"{topic} +at least 10 .* ago +partition 0: 20-29"
            self.assertRegex(self.refusal(self.floe, "mirror", "failover", "old", "--all"), loss)
            self.assertEqual(self.floe.mirrored()[topic]["state"], "stopped")
            self.assertRegex(self.floe.run("mirror", "failover", "old", "--all", "--accept-loss"), loss)
            self.assert_writable_at(topic, 20)
