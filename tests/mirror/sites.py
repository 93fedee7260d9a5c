"""Extends the deployment tests' view of a cluster by what matters to a mirror, above all the offsets of records."""

# mypy: disable-error-code="import-not-found"

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclBindingFilter, NewTopic, OffsetSpec
from deploy.kafka_site import NOT_YET_KNOWN, Site
from launcher.cluster import check, until

LIMIT_S = 90
# The resource's type, name and pattern type, and the principal, host, operation and permission.
Acl = tuple[str, str, str, str, str, str, str]


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: tuple[int, int]
    key: bytes | None
    value: bytes | None
    headers: Any


def eventually(condition: Callable[[], object], what: str, limit_s: float = LIMIT_S) -> float:
    """Waits for a condition whose topics or groups may not exist yet, and returns the elapsed seconds."""
    return until(condition, what, limit_s, ignoring=NOT_YET_KNOWN)


def finish(futures: dict[Any, Any]) -> None:
    """Waits for the results of an administrative request."""
    for future in futures.values():
        future.result(LIMIT_S)


def numbered(label: str, count: int) -> list[bytes | None]:
    return [f"{label}-{number}".encode() for number in range(count)]


class MirrorSite(Site):
    def __init__(self, settings: dict[str, str]) -> None:
        # The tests stop servers on purpose, and the client would log every connection attempt.
        super().__init__({**settings, "log_level": "2", "reconnect.backoff.max.ms": "500"})
        self.bootstrap = settings["bootstrap.servers"]

    def create(self, topic: str, partitions: int = 1, configs: dict[str, str] | None = None) -> None:
        finish(self.admin.create_topics([NewTopic(topic, partitions, config=configs or {})]))
        eventually(lambda: len(self.ends(topic)) == partitions, f"{topic} has leaders")

    def delete(self, topic: str) -> None:
        finish(self.admin.delete_topics([topic]))

        def is_deleted() -> bool:
            # With ZooKeeper, the name stays taken for a while after the topic is no longer listed.
            finish(self.admin.create_topics([NewTopic(topic, 1)], validate_only=True))
            return topic not in self.topics()

        eventually(is_deleted, f"{topic} is deleted")

    def add_acls(self, acls: Sequence[Acl]) -> None:
        finish(self.admin.create_acls([AclBinding(*acl) for acl in acls]))
        eventually(lambda: {repr(AclBinding(*acl)) for acl in acls} <= self.acls(), "the ACLs exist")

    def remove_acls(self, acls: Sequence[Acl]) -> None:
        finish(self.admin.delete_acls([AclBindingFilter(*acl) for acl in acls]))
        eventually(lambda: not {repr(AclBinding(*acl)) for acl in acls} & self.acls(), "the ACLs are deleted")

    def _offsets(self, topic: str, which: Any) -> list[int]:
        places = [TopicPartition(topic, partition) for partition in sorted(self.admin.list_topics(topic, LIMIT_S).topics[topic].partitions)]
        answers = self.admin.list_offsets(dict.fromkeys(places, which)) if places else {}
        return [answers[place].result(LIMIT_S).offset for place in places]

    def starts(self, topic: str) -> list[int]:
        return self._offsets(topic, OffsetSpec.earliest())

    def ends(self, topic: str) -> list[int]:
        return self._offsets(topic, OffsetSpec.latest())

    def producer(self, settings: dict[str, object] | None = None) -> Any:
        return Producer({**self.settings, "enable.idempotence": True, **(settings or {})})

    def consumer(self, group: str, settings: dict[str, object] | None = None) -> Any:
        return Consumer({**self.settings, "group.id": group, "auto.offset.reset": "earliest", "isolation.level": "read_committed", **(settings or {})})

    def records(self, topic: str, wait_ms: int = 20) -> list[Record]:
        """Reads the committed records up to the end, ordered by partition and offset."""
        consumer = self.consumer("inspector", {"enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": wait_ms})
        unfinished, records = set(self.partitions(topic)), []
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])
        try:
            while unfinished:
                message = consumer.poll(LIMIT_S)
                check(message is not None, f"partitions {unfinished} of {topic} were not read to their ends")
                if not message.error():
                    records.append(Record(message.partition(), message.offset(), message.timestamp(), message.key(), message.value(), message.headers()))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    raise KafkaException(message.error())
        finally:
            consumer.close()
        return sorted(records)


def send(producer: Any, topic: str, records: Iterable[dict[str, Any]]) -> None:
    """Writes records, which are arguments of `Producer.produce`, to the first partition, and waits for their acknowledgements."""
    errors: list[Any] = []
    for record in records:
        producer.produce(topic, partition=0, on_delivery=lambda error, _: errors.append(error), **record)
    check(producer.flush(LIMIT_S) == 0, f"records for {topic} were not acknowledged")
    if any(errors):
        raise KafkaException(next(filter(None, errors)))
