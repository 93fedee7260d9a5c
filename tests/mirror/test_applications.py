"""Stream processors keep the state that they have built on Kafka, because the offsets in it are valid in Floe."""

# mypy: disable-error-code="import-not-found"

import re
from collections import Counter
from pathlib import Path
from typing import Any

from harness.transactions import flink

from .case import KafkaTest
from .install import CLIENTS, FIRST_PORT, FLINK_CLASSPATH, LAYOUT
from .sites import MirrorSite, eventually, numbered
from .traffic import Writer

LOGGER = LAYOUT.cached("java-logging", "*")


class ProcessorTest(KafkaTest):
    def create_input(self, topic: str, partitions: int) -> None:
        """The topic begins with aborted records, so a copy with other offsets would not do."""
        self.kafka.create(topic, partitions)
        self.kafka.write(topic, numbered("aborted", 50), "abort")

    def promote(self, *topics: str) -> None:
        self.floe.run("mirror", "promote", "old", *topics, "--idle", "1s")


class Flink(ProcessorTest):
    def prepare(self, prefix: str, guarantee: str) -> None:
        self.input, self.output, self.guarantee = f"{prefix}numbers", f"{prefix}sums", guarantee
        self.create_input(self.input, 1)
        self.kafka.create(self.output)
        self.writer = Writer("numbers", self.input, 1, 200)
        self.writer.start(self.kafka)
        self.addCleanup(self.writer.stop)
        self.mirror(prefix)

    def start_job(self, site: MirrorSite, restored: str | None = None) -> Any:
        settings = {**flink.SETTINGS, "execution.checkpointing.dir": (self.directory / "checkpoints").as_uri(), "rest.bind-port": f"{FIRST_PORT + 10}-{FIRST_PORT + 19}"}
        if restored:
            settings["execution.state-recovery.path"] = restored

        sink_uid = "sums"
        if restored and self.guarantee == "EXACTLY_ONCE":
            sink_uid = "sums-on-floe"
            settings["execution.state-recovery.ignore-unclaimed-state"] = "true"

        job = self.start_driver("flink-floe" if restored else "flink-kafka", (*flink.JAVA, "-cp", f"{FLINK_CLASSPATH}:{LOGGER}", "FlinkSums"), site)
        savepoints = (self.directory / "savepoints").as_uri()
        job.start("sum", input=self.input, output=self.output, guarantee=self.guarantee, sink_uid=sink_uid, settings=settings, savepoints=savepoints)
        return job

    def sums(self, site: MirrorSite) -> list[bytes | None]:
        return [record.value for record in site.records(self.output)]

    def await_sums(self, job: Any, site: MirrorSite, count: int) -> None:
        eventually(lambda: len(set(self.sums(site))) >= count or job.check_running(), f"Flink has written {count} sums")

    def checkpoints(self) -> dict[int, Path]:
        return {int(file.parent.name.removeprefix("chk-")): file.parent for file in self.directory.glob("checkpoints/*/chk-*/_metadata")}

    def resume_on_floe(self, restored: str) -> list[bytes]:
        """Moves the job and then its input, and returns the sums that the output must have."""
        self.promote(self.output)
        job = self.start_job(self.floe.site, restored)
        self.await_sums(job, self.floe.site, self.writer.sent + 100)
        self.writer.stop()
        self.promote(self.input)
        self.writer.start(self.floe.site)
        self.await_sums(job, self.floe.site, self.writer.sent + 100)
        self.writer.stop()
        self.await_sums(job, self.floe.site, self.writer.sent)
        return [b"%d %d" % (number, number * (number + 1) // 2) for number in range(self.writer.sent)]

    def test_a_job_resumes_from_a_checkpoint(self) -> None:
        self.prepare("checkpoint-", "AT_LEAST_ONCE")
        job = self.start_job(self.kafka)
        self.await_sums(job, self.kafka, 500)
        newest = max(self.checkpoints(), default=0)
        eventually(lambda: max(self.checkpoints(), default=0) > newest + 1, "Flink has taken a checkpoint after these sums")
        job.kill()
        expected = self.resume_on_floe(max(self.checkpoints().items())[1].as_uri())
        sums = self.sums(self.floe.site)
        # The job repeats only what followed its checkpoint.
        self.assert_same(list(dict.fromkeys(sums)), expected, self.output)
        self.assertEqual(sums.count(expected[499]), 1)

    def test_an_exactly_once_job_resumes_from_a_savepoint(self) -> None:
        """The sink gets a new uid, or it would commit the savepoint's transactions again, which only Kafka knows."""
        self.prepare("savepoint-", "EXACTLY_ONCE")
        job = self.start_job(self.kafka)
        self.await_sums(job, self.kafka, 500)
        savepoint = job.leave()["savepoint"]
        job.kill()
        expected = self.resume_on_floe(savepoint)
        self.assertNotIn("from state RUNNING to RESTARTING", (self.logs / "flink-floe.log").read_text())
        self.assert_same(self.sums(self.floe.site), expected, self.output)


class Streams(ProcessorTest):
    def count_words(self, side: str, site: MirrorSite, prefix: str, guarantee: str) -> None:
        """Writes more words, runs the application until it has counted them, and stops it cleanly."""
        *jvm, classpath, _ = CLIENTS["java"].command
        words = [f"word{number % 97}" for number in range(3000)]
        site.write(f"{prefix}words", [word.encode() for word in words])
        self.expected.update(words)
        application = self.start_driver(side, (*jvm, f"{classpath}:{LOGGER}", "WordCount"), site)
        names = {"application": f"{prefix}counter", "input": f"{prefix}words", "output": f"{prefix}counts", "state_dir": str(self.directory / "state")}
        application.start("count", **names, settings={"processing.guarantee": guarantee, "main.consumer.isolation.level": "read_committed"})

        def counts() -> Counter[str]:
            return Counter({(record.key or b"").decode(): int(record.value or b"") for record in site.records(f"{prefix}counts")})

        eventually(lambda: counts().total() >= self.expected.total() or application.check_running(), f"the words are counted on {side}")
        application.leave()
        application.kill()
        self.assertEqual(counts(), self.expected)

    def migrate(self, prefix: str, guarantee: str) -> None:
        self.expected: Counter[str] = Counter()
        self.create_input(f"{prefix}words", 2)
        self.kafka.create(f"{prefix}counts", 2)
        self.count_words("kafka", self.kafka, prefix, guarantee)
        self.mirror(prefix)
        self.floe.run("mirror", "wait", "old", "--group", f"{prefix}counter")
        self.promote("--all")
        self.assertTrue(self.floe.site.records(f"{prefix}counter-words-changelog"))
        self.count_words("floe", self.floe.site, prefix, guarantee)
        restored = re.findall(r"Finished restoring changelog .* with a total number of (\d+) records", (self.logs / "floe.log").read_text())
        self.assertEqual(set(restored), {"0"})

    def test_local_state_is_kept(self) -> None:
        self.migrate("streams-", "at_least_once")

    def test_local_state_is_kept_exactly_once(self) -> None:
        self.migrate("exactly-", "exactly_once_v2")
