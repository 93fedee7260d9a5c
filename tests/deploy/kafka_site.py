"""What applications and operators do with a cluster through Kafka's protocol, whether it is Kafka or Floe."""

# mypy: disable-error-code="import-not-found"

import time
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AclBindingFilter, AclOperation, AclPermissionType, AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourcePatternType, ResourceType

LIMIT_S = 60
# What a query raises while its topics or groups do not exist yet.
NOT_YET_KNOWN = (KafkaException, KeyError)
# The partition, key, value, headers and timestamp. Offsets differ between the clusters.
Record = tuple[int, bytes, bytes | None, Any, int]


class Site:
    def __init__(self, settings: dict[str, str]) -> None:
        self.settings = settings
        # The client would log every connection attempt while the brokers start.
        self.admin = AdminClient({**settings, "log_level": 2})

    def topics(self) -> dict[str, Any]:
        return dict(self.admin.list_topics(timeout=LIMIT_S).topics)

    def partitions(self, topic: str) -> list[int]:
        """Waits for the topic, because each request may reach a broker that has not learned of it yet."""
        deadline = time.monotonic() + LIMIT_S
        while topic not in (topics := self.topics()):
            assert time.monotonic() < deadline, f"no broker lists the topic {topic}"
            time.sleep(0.1)
        return list(topics[topic].partitions)

    def configs(self, topic: str) -> dict[str, str]:
        [entries] = self.admin.describe_configs([ConfigResource("topic", topic)]).values()
        return {name: entry.value for name, entry in entries.result(LIMIT_S).items()}

    def acls(self) -> set[str]:
        every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
        return {repr(acl) for acl in self.admin.describe_acls(every).result(LIMIT_S)}

    def committed(self, group: str) -> dict[int, int]:
        [answer] = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]).values()
        return {one.partition: one.offset for one in answer.result(LIMIT_S).topic_partitions}

    def commit(self, group: str, topic: str, offset: int) -> None:
        offsets = [TopicPartition(topic, partition, offset) for partition in self.partitions(topic)]
        [answer] = self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)]).values()
        assert not any(one.error for one in answer.result(LIMIT_S).topic_partitions)

    def set_config(self, topic: str, name: str, value: str) -> None:
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        [answer] = self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]).values()
        answer.result(LIMIT_S)

    def end_offsets(self, topic: str) -> dict[int, int]:
        consumer = Consumer({**self.settings, "group.id": "inspector"})
        ends = {partition: consumer.get_watermark_offsets(TopicPartition(topic, partition), LIMIT_S)[1] for partition in self.partitions(topic)}
        consumer.close()
        return ends

    def write(self, topic: str, values: list[bytes | None], outcome: str | None = None) -> None:
        """Spreads the values over the partitions. With the outcome "commit" or "abort", they form a transaction."""
        producer = Producer({**self.settings, "enable.idempotence": True, "message.max.bytes": 8 << 20, "queue.buffering.max.messages": 0, **({"transactional.id": "till"} if outcome else {})})
        partitions = len(self.partitions(topic))
        errors: list[Any] = []
        if outcome:
            producer.init_transactions(LIMIT_S)
            producer.begin_transaction()
        for number, value in enumerate(values):
            headers = [("number", str(number).encode())]
            producer.produce(topic, value, f"key-{number}", partition=number % partitions, headers=headers, on_delivery=lambda error, _: errors.append(error))
        producer.flush(LIMIT_S)
        assert errors == [None] * len(values), errors
        if outcome:
            (producer.commit_transaction if outcome == "commit" else producer.abort_transaction)(LIMIT_S)

    def read(self, topic: str, group: str | None = None) -> list[Record]:
        """Reads the committed records up to the end, ordered by partition and offset.

        A group starts at its committed offsets, or at the beginning if it has none, and commits afterwards."""
        settings = {"group.id": group or "inspector", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "earliest"}
        consumer = Consumer({**self.settings, **settings, "isolation.level": "read_committed"})
        unfinished = set(self.partitions(topic))
        if group:
            consumer.subscribe([topic])
        else:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])
        records: list[Record] = []
        deadline = time.monotonic() + LIMIT_S
        while unfinished:
            assert time.monotonic() < deadline, f"partitions {unfinished} of {topic} were not read to their ends"
            if (message := consumer.poll(0.5)) is None:
                continue
            if not message.error():
                records.append((message.partition(), message.key(), message.value(), message.headers(), message.timestamp()[1]))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise KafkaException(message.error())
        if group and records:
            consumer.commit(asynchronous=False)
        consumer.close()
        return sorted(records, key=lambda record: record[0])
