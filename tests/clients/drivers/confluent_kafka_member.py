"""A group member of the confluent-kafka driver, which runs on its own thread between `member_start` and `member_stop`."""

import threading
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from protocol import event

POLL_S, BATCH_MAX, TRANSACTION_LIMIT_S = 0.1, 500, 60
# librdkafka reports these while a subscribed topic is being restored, and then continues.
MISSING_TOPIC = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_PARTITION)


@dataclass
class Member:
    where: dict[str, object]
    name: str
    group: str
    topic: str
    protocol: str
    cooperative: bool
    instance_id: str
    transactional_id: str
    output: str
    heartbeat_ms: int
    session_ms: int

    def start(self) -> None:
        self._stopping = threading.Event()
        self._batch: list[Message] = []
        threading.Thread(target=self._run, daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def _report(self, kind: str, detail: object = None) -> None:
        event(member=self.name, kind=kind, detail=detail)

    def _run(self) -> None:
        try:
            self._consume()
            self._report("closed")
        except Exception as error:  # The harness reports whatever the client raises.
            self._report("failed", f"{type(error).__name__}: {error}")

    def _settings(self) -> dict[str, object]:
        settings = self.where | {"group.id": self.group, "group.protocol": self.protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        # A new partition waits for the running fetch of its leader.
        settings["fetch.wait.max.ms"] = 100
        if self.instance_id:
            settings["group.instance.id"] = self.instance_id

        if self.protocol == "classic":
            settings["partition.assignment.strategy"] = "cooperative-sticky" if self.cooperative else "range"
            settings |= {"heartbeat.interval.ms": self.heartbeat_ms, "session.timeout.ms": self.session_ms}
        return settings

    def _consume(self) -> None:
        producer = None
        if self.transactional_id:
            # If the group's coordinator disappears from the metadata, send_offsets_to_transaction hangs until any connection changes
            # its state (https://github.com/confluentinc/librdkafka/issues/5511). Closing idle connections causes that.
            producer = Producer(self.where | {"transactional.id": self.transactional_id, "connections.max.idle.ms": 3000})
            _retried(lambda: producer.init_transactions(TRANSACTION_LIMIT_S))

        consumer = Consumer(self._settings())
        consumer.subscribe([self.topic], on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._revoked)
        while not self._stopping.is_set():
            batch = self._poll(consumer)
            if not batch:
                continue

            records = [[message.partition(), message.offset()] for message in batch]
            self._report("read", records)
            refusal = self._copy(consumer, producer, batch) if producer is not None else _commit(consumer, batch)
            if refusal is None:
                self._report("committed", records)
            else:
                self._report("refused", {"code": refusal.code(), "message": refusal.str()})
        consumer.close()

    def _assigned(self, _consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self._report("assigned", [one.partition for one in partitions])

    def _revoked(self, _consumer: Consumer, partitions: list[TopicPartition]) -> None:
        revoked = [one.partition for one in partitions]
        self._batch = [message for message in self._batch if message.partition() not in revoked]
        self._report("revoked", revoked)

    def _poll(self, consumer: Consumer) -> list[Message]:
        """Returns the records that have arrived, without those of partitions that were revoked meanwhile."""
        self._batch = []
        while len(self._batch) < BATCH_MAX:
            message = consumer.poll(0 if self._batch else POLL_S)
            if message is None:
                break

            if not message.error():
                self._batch.append(message)
            elif message.error().code() in MISSING_TOPIC:
                self._report("topic_missing", message.error().str())
            elif message.error().code() != KafkaError.REBALANCE_IN_PROGRESS:
                raise KafkaException(message.error())
        return self._batch

    def _copy(self, consumer: Consumer, producer: Producer, batch: list[Message]) -> KafkaError | None:
        """Runs one transaction. If it must be aborted, returns the reason and rewinds the consumer."""
        producer.begin_transaction()
        try:
            for message in batch:
                producer.produce(self.output, f"{message.partition()}:{message.offset()}", partition=0)
            _retried(lambda: producer.send_offsets_to_transaction(_ends(batch), consumer.consumer_group_metadata(), TRANSACTION_LIMIT_S))
            _retried(lambda: producer.commit_transaction(TRANSACTION_LIMIT_S))
            return None
        except KafkaException as error:
            refusal = error.args[0]
            if not refusal.txn_requires_abort():
                raise

        _retried(lambda: producer.abort_transaction(TRANSACTION_LIMIT_S))
        starts = {message.partition(): message.offset() for message in reversed(batch)}
        for partition, offset in starts.items():
            consumer.seek(TopicPartition(self.topic, partition, offset))
        return refusal


def _ends(batch: list[Message]) -> list[TopicPartition]:
    last = {message.partition(): message for message in batch}
    return [TopicPartition(message.topic(), message.partition(), message.offset() + 1) for message in last.values()]


def _commit(consumer: Consumer, batch: list[Message]) -> KafkaError | None:
    try:
        partitions = consumer.commit(offsets=_ends(batch), asynchronous=False)
    except KafkaException as error:
        return error.args[0]
    return next((partition.error for partition in partitions if partition.error), None)


def _retried(call: Callable[[], None]) -> None:
    """Repeats a call of the transactional API while its error asks for that. The harness limits the time."""
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
