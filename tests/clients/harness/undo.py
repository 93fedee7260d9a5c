"""Undoes the mistakes with topics and groups that docs/recovery.md lists, while an application of each client keeps running.

An application is a steady producer, a consumer with its client's defaults, and a consumer that commits after each poll. Each
consumer has its own group. All use one partition, so they pass through the steps together.

Invariants:
- After an undo, a consumer reads every record from the restored offset on. It may read a record again.
- After an undo, a consumer commits its offsets again.
- An application is restarted only if the command has asked for that.
"""

import base64
import json
import tempfile
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

from .clients import Client
from .driver import Failed, Silent
from .scenarios import check, eventually

if TYPE_CHECKING:
    from .run import Run

# An offset and a value. The value tells a topic's records from those of another topic with the same name.
type Record = tuple[int, bytes]
type Document = dict[str, Any]

CLIENTS = ("java", "confluent-kafka", "franz-go", "sarama", "kafka-go", "kafkajs", "kafka-python", "aiokafka")
# These commit after each poll by default, so they need no second consumer.
COMMIT_EACH_POLL = ("kafka-go", "kafkajs")
# Without the first setting, the running clients would create a deleted topic again at once.
SETTINGS = {"topics.auto_create": "false", "remote.new_topics": "true"}
RESTART_ADVICE = "restart the franz-go clients"

LIMIT_S = 60
STREAM = {"partitions": 1, "count": 1_000_000, "interval_ms": 1000}
# The position in the re-created topic lies among the unread records of the original, so nothing looks out of range.
RESTORED_OFFSET, NAMESAKE_RECORDS, ORIGINAL_RECORDS = 10, 20, 600
STEP_RECORDS = 20


class Consumer:
    def __init__(self, run: Run, client: Client, topic: str, commits_each_poll: bool) -> None:
        self.open_driver = partial(run.open, client)
        self.group = f"{client.name}-{'each-poll' if commits_each_poll else 'default'}"
        self.request = {"group": self.group, "topic": topic, "commits_each_poll": commits_each_poll}
        # The consumer must read the records from this offset on. Only its events from `mark` on count.
        self.first, self.mark = 0, 0
        self.earlier_events: list[Document] = []

    def start(self) -> None:
        self.driver = self.open_driver()
        self.driver.start("follow", **self.request)

    def stop(self) -> None:
        """Closes the client in good order, which lets it commit its positions."""
        self.driver.leave()
        self.driver.close()
        self.earlier_events += self.driver.snapshot()

    def restart(self) -> None:
        self.stop()
        self.start()

    def events(self) -> list[Document]:
        return (self.earlier_events + self.driver.snapshot())[self.mark :]

    def forget_events(self) -> None:
        self.mark += len(self.events())

    def forget_earlier_events(self) -> None:
        self.mark = len(self.earlier_events)

    def errors(self) -> list[str]:
        return list(dict.fromkeys(event["error"] for event in self.events() if "error" in event))

    def check_read(self, records: list[Record]) -> None:
        self.driver.check_running()
        read = {(offset, base64.b64decode(value)) for event in self.events() for _, offset, value in event.get("records", ())}
        due = [record for record in records if record[0] >= self.first]
        check(due, f"no record is due for {self.group} from offset {self.first} on")

        if missing := [record[0] for record in due if record not in read]:
            last = max((offset for offset, _ in read), default=None)
            details = f"its highest offset: {last}; its errors: {self.errors()}"
            raise AssertionError(f"{self.group} has not read {len(missing)} of {len(due)} records, from {missing[0]} to {missing[-1]}; {details}")


class Application:
    def __init__(self, run: Run, client: Client, topic: str) -> None:
        self.client, self.topic = client, topic
        self.open_driver = partial(run.open, client)
        kinds = (False,) if client.name in COMMIT_EACH_POLL else (False, True)
        self.consumers = [Consumer(run, client, topic, commits_each_poll) for commits_each_poll in kinds]
        # The first failure in the current check.
        self.failure: Exception | None = None

    def start(self) -> None:
        self._start_producer()
        for consumer in self.consumers:
            consumer.start()

    def restart(self) -> None:
        self.producer.kill()
        self._start_producer()
        for consumer in self.consumers:
            consumer.restart()

    def _start_producer(self) -> None:
        # KafkaJS keeps its default here. With idempotence, it can wait for 65 seconds at a restored partition (ADR 11).
        settings = {"idempotent": False} if self.client.name == "kafkajs" else {}
        self.producer = self.open_driver()
        self.producer.start("stream", topic=self.topic, **STREAM, **settings)

    def check_written(self, since: float) -> None:
        self.producer.check_running()
        events = self.producer.snapshot()
        check(any(event.get("at", 0) > since for event in events), f"the producer has stopped; its last event: {events[-1:]}")

    def check_read(self, records: list[Record]) -> None:
        for consumer in self.consumers:
            consumer.check_read(records)

    def verify(self) -> None:
        if failure := self.failure:
            self.failure = None
            raise failure


class Drill:
    """The topic, its applications, and a method for each mistake."""

    def __init__(self, run: Run) -> None:
        self.cluster, self.topics, self.wire = run.cluster, run.topics, run.topics.wire
        self.topic = run.topics.create("orders", 1, {})
        self.applications = [Application(run, client, self.topic) for client in run.clients]
        self.consumers = [consumer for application in self.applications for consumer in application.consumers]
        self.franz_go = [application for application in self.applications if application.client.name == "franz-go"]
        self.has_started = False

    def start_applications(self) -> None:
        """Starts the applications unless they are running."""
        if self.has_started:
            return
        self.has_started = True

        for application in self.applications:
            application.start()
        self._await_progress()

    def await_commits(self) -> None:
        """Shows that the consumers are members. One that reads without committing would miss the next change of its offsets."""
        self._await(self.applications, partial(self._check_committed, self._end()))

    # --- the mistakes

    def replace_topic_with_unread_records(self) -> None:
        """This starts the applications, because only groups that were stopped at the deletion have unread records."""
        self._write(ORIGINAL_RECORDS)
        self._in_each_group("reset", "--topic", self.topic, "--to", str(RESTORED_OFFSET))
        self._delete_and_create_topic()
        self.start_applications()

        self._expect_from(RESTORED_OFFSET)
        self._replace_topic()

    def restore_groups(self) -> None:
        self.await_commits()
        backup_time = self._floe("remote", "backup")["time"]
        end_at_backup = self._end()
        self._reset_groups_by_mistake()

        self._expect_from(end_at_backup)
        for consumer, report in zip(self.consumers, self._rewind_groups("restore", "--at", backup_time), strict=True):
            consumer.first = report["offsets"][0]["offset"]
            check(consumer.first <= end_at_backup, f"{consumer.group} was restored to {consumer.first}, but the topic ended at {end_at_backup}")
        self._await_progress()

    def reset_groups_from_file(self) -> None:
        offset = self._end()
        self._reset_groups_by_mistake()

        self._expect_from(offset)
        with tempfile.NamedTemporaryFile("w", suffix=".csv") as file:
            print(f"{self.topic},0,{offset}", file=file, flush=True)
            self._rewind_groups("reset", "--from-file", file.name, "--remove-members")
        self._await_progress()

    def restore_deleted_topic(self) -> None:
        self._expect_new_records()
        self._write(STEP_RECORDS)
        saved = self._records(self.topic)
        self._floe("topic", "delete", self.topic)

        report, remarks = self._restore_topic()
        self._await_progress()

        self._check_restored(self.topic, saved)
        check(report.get("keeps_kafka_id") and RESTART_ADVICE not in remarks, f"the topic has not kept its id: {remarks}")

    def copy_trimmed_records(self) -> None:
        self._expect_new_records()
        saved = self._await_progress()
        end = saved[-1][0] + 1
        self._floe("topic", "delete-records", self.topic, "--before", str(end))
        check(self.wire.start_offset(self.topic, 0) == end, "the topic was not trimmed")

        copy = self.topics.fresh("copy")
        plan, _ = self._restore_topic("--as", copy, "--dry-run")
        backup_at_ms = (plan["earlier_records"] or plan)["backup_at_ms"]
        self._restore_topic("--as", copy, "--at", str(backup_at_ms))

        self._check_restored(copy, saved)
        self._await_progress()

    def replace_topic(self) -> None:
        saved = self._records(self.topic)
        self._expect_new_records()
        self._delete_and_create_topic()

        # A producer that has written to the new topic returns to the original with later sequence numbers.
        created_at = time.time()
        others = [application for application in self.applications if application not in self.franz_go]
        self._await(others, lambda application: application.check_written(created_at))

        self._replace_topic()
        self._check_restored(self.topic, saved)

    # --- their steps

    def _delete_and_create_topic(self) -> None:
        self._floe("topic", "delete", self.topic)
        self.topics.create_named(self.topic, 1)
        self._write(NAMESAKE_RECORDS)

    def _replace_topic(self) -> None:
        """Restores the topic, and restarts the clients that the command names. All others must continue by themselves."""
        report, remarks = self._restore_topic("--replace", "--accept-loss")

        if RESTART_ADVICE in remarks:
            for application in self.franz_go:
                application.restart()
        self._await_progress()

        check(report.get("keeps_kafka_id"), f"the topic has not kept its id: {remarks}")

    def _reset_groups_by_mistake(self) -> None:
        """Returns when all consumers are members again, and have read beyond the offsets that will be restored."""
        self._write(STEP_RECORDS)
        self._in_each_group("reset", "--topic", self.topic, "--to", "end", "--remove-members")
        self._expect_new_records()
        self._await_progress()

    def _check_committed(self, offset: int, application: Application) -> None:
        for consumer in application.consumers:
            committed = [row["committed_offset"] or 0 for row in self._floe("group", "describe", consumer.group)["partitions"]]
            check(max(committed, default=0) >= offset, f"{consumer.group} has committed {committed} instead of {offset}; its errors: {consumer.errors()}")

    def _check_restored(self, topic: str, saved: list[Record]) -> None:
        lost = set(saved) - set(self._records(topic))
        check(not lost, f"{topic} lacks {len(lost)} of {len(saved)} records")

    def _expect_from(self, offset: int) -> None:
        for consumer in self.consumers:
            consumer.forget_events()
            consumer.first = offset

    def _expect_new_records(self) -> None:
        # The end is read last, so that no consumer has a due record among its forgotten events.
        self._expect_from(0)
        end = self._end()
        for consumer in self.consumers:
            consumer.first = end

    def _await_progress(self) -> list[Record]:
        """Waits until each producer has written again and each consumer has read what is due. Returns the topic's records."""
        began = time.time()
        self._await(self.applications, lambda application: application.check_written(began))

        self._write(STEP_RECORDS)
        records = self._records(self.topic)
        self._await(self.applications, lambda application: application.check_read(records))
        return records

    @staticmethod
    def _await(applications: list[Application], probe: Callable[[Application], None]) -> None:
        """Notes a failure in its application, so that the others can go on."""

        def wait(application: Application) -> None:
            try:
                eventually(partial(probe, application), LIMIT_S)
            except (AssertionError, Failed, Silent) as failure:
                application.failure = failure

        with ThreadPoolExecutor(len(CLIENTS)) as pool:
            list(pool.map(wait, (application for application in applications if not application.failure)))

    # --- the cluster

    def _floe(self, *arguments: str) -> Document:
        document: Document = json.loads(self.cluster.floe(*arguments, "-o", "json"))
        return document

    def _in_each_group(self, command: str, *arguments: str) -> list[Document]:
        return [self._floe("group", command, consumer.group, *arguments) for consumer in self.consumers]

    def _rewind_groups(self, command: str, *arguments: str) -> list[Document]:
        """For kafka-go, the command must fail and name it. The test then follows the command's advice."""
        reports = []
        for consumer in self.consumers:
            rewind = partial(self._floe, "group", command, consumer.group, *arguments)
            if not consumer.group.startswith("kafka-go"):
                reports.append(rewind())
                continue

            try:
                rewind()
                refusal = ""
            except RuntimeError as error:
                refusal = str(error)
            check("kafka-go readers" in refusal, f"the rewind has not named kafka-go: {refusal}")

            consumer.stop()
            reports.append(rewind())
            consumer.start()
            consumer.forget_earlier_events()
        return reports

    def _restore_topic(self, *arguments: str) -> tuple[Document, str]:
        output, remarks = self.cluster.floe_with_remarks("topic", "restore", self.topic, *arguments, "-o", "json")
        return json.loads(output), remarks

    def _write(self, count: int) -> None:
        self.wire.produce(self.topic, 0, [uuid.uuid4().hex.encode() for _ in range(count)])

    def _records(self, topic: str) -> list[Record]:
        batches = self.wire.read(topic, 0, self.wire.start_offset(topic, 0))
        return [record for batch in batches for record in batch.values]

    def _end(self) -> int:
        return int(self.wire.end_offset(self.topic, 0))


CELLS: dict[str, Callable[[Drill], None]] = {
    "undo: re-created topic, with unread records": Drill.replace_topic_with_unread_records,
    "undo: reset group, from a backup": Drill.restore_groups,
    "undo: reset group, from a file": Drill.reset_groups_from_file,
    "undo: deleted topic": Drill.restore_deleted_topic,
    "undo: trimmed topic": Drill.copy_trimmed_records,
    "undo: re-created topic": Drill.replace_topic,
}


def run(run: Run, wanted: Callable[[str], bool]) -> None:
    run.introduce()
    drill = Drill(run)

    for cell, undo in CELLS.items():
        if not wanted(cell):
            continue

        try:
            if undo is not Drill.replace_topic_with_unread_records:
                drill.start_applications()
            undo(drill)
            drill.await_commits()
        except Exception as error:  # Every client reports it, unless it has a failure of its own.
            for application in drill.applications:
                application.failure = application.failure or error

        for application in drill.applications:
            run.attempt(application.client, cell, application.verify)

    run.kill_drivers()
