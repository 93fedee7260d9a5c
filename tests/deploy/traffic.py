"""A librdkafka client that writes until its input ends, reads everything back, and prints a report.

It is a program of its own, so that it can run inside or outside a container network."""

# mypy: disable-error-code="import-not-found"

import json
import select
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from confluent_kafka import Consumer, Producer

from .tools import LIMIT_S

INTERVAL_S = 0.005
# A quarter of the default of Kafka's Java client.
DELIVERY_TIMEOUT_MS = 30_000


@contextmanager
def writing(topic: str, settings: dict[str, str], prefix: Sequence[str] = ()) -> Iterator[set[str]]:
    """Writes during the `with` block, and fails unless every record was acknowledged and is in the topic exactly once.

    Afterwards, the yielded set contains the broker addresses that the client was given."""
    command = [*prefix, sys.executable, "-m", "deploy.traffic", topic, json.dumps(settings)]
    brokers: set[str] = set()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        try:
            assert client.stdout and client.stdout.readline() == "writing\n", f"the first write with {settings} failed"
            yield brokers
            report = json.loads(client.communicate(timeout=LIMIT_S)[0])
        finally:
            client.kill()
    assert report["acknowledged"] > 0 and not (report["failed"] or report["missing"] or report["duplicated"]), report
    brokers.update(report["brokers"])


def _read(topic: str, settings: dict[str, str], expected: set[bytes]) -> Counter[bytes]:
    """Reads in a consumer group until every expected value has arrived, or a minute has passed."""
    consumer = Consumer({**settings, "group.id": f"traffic-{uuid.uuid4()}", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    found: Counter[bytes] = Counter()
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        messages = consumer.consume(10_000, 0.5)
        found.update(message.value() for message in messages if not message.error() and message.value() in expected)
        if not messages and len(found) == len(expected):
            break
    consumer.close()
    return found


def main(topic: str, settings: dict[str, str]) -> None:
    producer = Producer({**settings, "enable.idempotence": True, "delivery.timeout.ms": DELIVERY_TIMEOUT_MS, "sticky.partitioning.linger.ms": 0})
    acknowledged: set[bytes] = set()
    failed: Counter[str] = Counter()

    def delivered(error: Any, message: Any) -> None:
        if error:
            failed[str(error)] += 1
        else:
            acknowledged.add(message.value())

    def write(count: int) -> None:
        for _ in range(count):
            producer.produce(topic, uuid.uuid4().hex.encode(), on_delivery=delivered)

    # With this many records, every partition very probably gets one.
    write(200)
    producer.flush()
    if failed:
        sys.exit(str(failed))
    print("writing", flush=True)
    while not select.select([sys.stdin], [], [], INTERVAL_S)[0]:
        write(1)
        producer.poll(0)
    producer.flush()
    found = _read(topic, settings, acknowledged)
    brokers = producer.list_topics(topic, timeout=30).brokers.values()
    report = {
        "acknowledged": len(acknowledged),
        "failed": failed,
        "missing": len(acknowledged) - len(found),
        "duplicated": found.total() - len(found),
        "brokers": [f"{broker.host}:{broker.port}" for broker in brokers],
    }
    print(json.dumps(report))


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
