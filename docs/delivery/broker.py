"""Reads and writes records with an ordinary Kafka client."""

import json
import signal
import sys
from collections.abc import Callable
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from position import Position, parse
from settings import BOOTSTRAP_SERVERS


def consume_positions(group: str, handle: Callable[[list[Position]], None]) -> None:
    """Passes each position to `handle` at least once, in the order of its partition. Runs until a signal stops it."""
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, lambda *_: sys.exit())

    settings = {
        "bootstrap.servers": BOOTSTRAP_SERVERS,
        "group.id": group,
        # A new group begins with the oldest record.
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        # After a crash, the member's partitions wait this long for another member.
        "session.timeout.ms": 10_000,
    }
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe(["positions"])
        while True:
            if records := next_records(consumer):
                handle(valid_positions(records))

                # The commit follows the work, so a crash repeats records instead of losing them.
                # It names each partition's last record, because it could otherwise include the next batch too.
                last_records = {record.partition(): record for record in records}
                for record in last_records.values():
                    consumer.commit(message=record, asynchronous=True)


def next_records(consumer: Consumer) -> list[Message]:
    records = []
    for message in consumer.consume(500, timeout=0.1):
        if error := message.error():
            print(error, file=sys.stderr)
        else:
            records.append(message)
    return records


def valid_positions(records: list[Message]) -> list[Position]:
    positions = []
    for record in records:
        try:
            positions.append(parse(record))
        except (KeyError, TypeError, ValueError, RecursionError) as error:
            # A crash would only meet the same record again, and block its partition.
            print(f"Skipped offset {record.offset()} of partition {record.partition()}: {error!r}", file=sys.stderr)
    return positions


class Publisher:
    def __init__(self, topic: str) -> None:
        settings = {
            "bootstrap.servers": BOOTSTRAP_SERVERS,
            # Retries neither duplicate nor reorder records.
            "enable.idempotence": True,
            # The app server looks for a key in the partition that this hash selects.
            "partitioner": "murmur2_random",
            "compression.type": "zstd",
        }
        self.topic = topic
        self.producer = Producer(settings)

    def send(self, key: str, value: object, headers: dict[str, str | bytes | None] | None = None) -> None:
        self.producer.produce(self.topic, json.dumps(value), key, headers=headers or {}, on_delivery=raise_failure)

    def flush(self) -> None:
        """Waits until the cluster has stored every record, or raises an error."""
        self.producer.flush()


def raise_failure(error: KafkaError | None, _record: Message) -> None:
    if error:
        raise KafkaException(error)
