"""Times single offset queries and the start of a librdkafka consumer, and prints one JSON line with both.

Usage: consumer_start.py BOOTSTRAP TOPIC PARTITIONS

It is a separate program, because it needs confluent-kafka.
"""

# mypy: disable-error-code="import-not-found"

import json
import sys
import time
from statistics import median

from confluent_kafka import OFFSET_END, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

QUERIES = 15
LIMIT_S = 60


def await_leaders(admin: AdminClient, topic: str) -> None:
    """librdkafka fails a query at once if it knows no leader, as just after the topic's creation."""
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        partitions = admin.list_topics(topic, timeout=LIMIT_S).topics[topic].partitions.values()
        if partitions and all(partition.leader >= 0 for partition in partitions):
            return
        time.sleep(0.1)

    sys.exit(f"some partitions have no leader after {LIMIT_S} s")


def median_query_s(bootstrap: str, topic: str) -> float:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    await_leaders(admin, topic)

    times_s = []
    for partition in range(QUERIES):
        began = time.monotonic()
        for answer in admin.list_offsets({TopicPartition(topic, partition): OffsetSpec.latest()}).values():
            answer.result()
        times_s.append(time.monotonic() - began)

    return median(times_s)


def start_s(bootstrap: str, topic: str, partitions: int) -> float:
    """The time from the assignment until the consumer has reached the end of every partition."""
    settings = {"group.id": "start", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
    consumer.list_topics(topic, timeout=LIMIT_S)

    began = time.monotonic()
    waiting = set(range(partitions))
    consumer.assign([TopicPartition(topic, partition, OFFSET_END) for partition in waiting])
    while waiting:
        if time.monotonic() - began > LIMIT_S:
            sys.exit(f"{len(waiting)} partitions have no position after {LIMIT_S} s")

        event = consumer.poll(0.1)
        if event is not None and event.error() and event.error().code() == KafkaError._PARTITION_EOF:
            waiting.discard(event.partition())

    return time.monotonic() - began


def main(bootstrap: str, topic: str, partitions: str) -> None:
    query_s = median_query_s(bootstrap, topic)
    print(json.dumps({"query_s": query_s, "start_s": start_s(bootstrap, topic, int(partitions))}))


if __name__ == "__main__":
    main(*sys.argv[1:])
