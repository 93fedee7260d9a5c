"""Clients that write while a test changes the cluster, and then read everything back in a consumer group.

They are separate programs, so that they can run inside or outside a container network. The native client is the `floe` command.
The Kafka client is this module, which writes with librdkafka until its input ends, and prints a report.

A group delivers at least once: a member that loses its session resumes at the committed offsets. A value that is read twice is
therefore a duplicate write only if it is at two positions."""

# mypy: disable-error-code="import-not-found"

import json
import select
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Producer
from launcher.cluster import until

from .tools import LIMIT_S, floe_binary, run

INTERVAL_S = 0.005
# With this many records, every partition very probably gets one.
FIRST_RECORDS = 200
# A quarter of the default of Kafka's Java client.
DELIVERY_TIMEOUT_MS = 30_000
# How much of librdkafka's log a failed test shows.
LOG_LINES = 20
# How many faulty records of each kind a failed test shows.
EXAMPLES_MAX = 5


class Delivery(NamedTuple):
    """A record as a consumer received it."""

    partition: int
    offset: int
    value: str


def _faults(written: set[str], deliveries: Sequence[Delivery]) -> list[str]:
    """Returns nothing if the deliveries show every written value at exactly one position of its own, and no other value."""
    positions: defaultdict[str, list[str]] = defaultdict(list)
    values: defaultdict[str, list[str]] = defaultdict(list)
    for delivery in sorted(set(deliveries)):
        position = f"partition {delivery.partition} offset {delivery.offset}"
        positions[delivery.value].append(position)
        values[position].append(delivery.value)

    kinds = {
        "missing records": sorted(written - positions.keys()),
        "records that nobody wrote": sorted(positions.keys() - written),
        "duplicate writes": [f"{value} at {' and '.join(found)}" for value, found in positions.items() if len(found) > 1],
        "changed records": [f"{' and '.join(found)} at {position}" for position, found in values.items() if len(found) > 1],
    }
    return [f"{kind}: {len(cases)} of {len(written)}, such as {cases[:EXAMPLES_MAX]}" for kind, cases in kinds.items() if cases]


def _count_redelivered(deliveries: Sequence[Delivery]) -> int:
    return len(deliveries) - len(set(deliveries))


@contextmanager
def writing(topic: str, settings: dict[str, str], prefix: Sequence[str] = ()) -> Iterator[set[str]]:
    """Writes during the `with` block, and fails unless every record was acknowledged and is in the topic exactly once.

    Afterwards, the yielded set contains the broker addresses that the client was given."""
    command = [*prefix, sys.executable, "-m", "deploy.traffic", topic, json.dumps(settings)]
    brokers: set[str] = set()
    with tempfile.TemporaryFile("w+") as log, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as client:
        try:
            assert client.stdout and client.stdout.readline() == "writing\n", f"the first write with {settings} failed"
            yield brokers
            report = json.loads(client.communicate(timeout=LIMIT_S)[0])
            assert report["acknowledged"] > 0 and not (report["failed"] or report["faults"]), report
        except BaseException:
            log.seek(0)
            sys.stderr.writelines(log.readlines()[-LOG_LINES:])
            raise
        finally:
            client.kill()

    summary = f"{report['acknowledged']} records, the slowest after {report['slowest_s']:.1f} s, {report['redelivered']} redelivered"
    print(f"\n  {settings['bootstrap.servers']}: {summary}", file=sys.stderr)
    brokers.update(report["brokers"])


@contextmanager
def writing_natively(topic: str, options: Sequence[str], prefix: Sequence[str] = ()) -> Iterator[None]:
    """Like `writing`, with `floe produce` and `floe consume`. `options` are their connection flags."""
    floe, name, ended = [*prefix, str(floe_binary())], uuid.uuid4().hex, threading.Event()
    produce = [*floe, "produce", topic, "--delivery-timeout", f"{DELIVERY_TIMEOUT_MS}ms", *options]
    # The group's only member reads every partition, so it needs the addresses of the coordinator and of all leaders.
    consume = [*floe, "consume", topic, "--group", name, "--until-end", "--grep", name, "--format", r"%p %o %v\n", *options]
    written: list[str] = []

    def write(client: subprocess.Popen[bytes]) -> None:
        assert client.stdin
        while client.poll() is None and (len(written) < FIRST_RECORDS or not ended.wait(INTERVAL_S)):
            written.append(f"{name}-{len(written)}")
            client.stdin.write(f"{written[-1]}\n".encode())

    with subprocess.Popen(produce, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as client, ThreadPoolExecutor(1) as pool:
        try:
            writer = pool.submit(write, client)
            with subprocess.Popen([*floe, "consume", topic, "--grep", name, "--number", "1", *options], stdout=subprocess.DEVNULL) as reader:
                try:
                    until(lambda: reader.poll() is not None or client.poll() is not None, "the first record is read")
                finally:
                    reader.kill()
            assert client.poll() is None, f"{produce} failed: {client.communicate()[1].decode()}"
            assert reader.returncode == 0, "the first record was not read"
            yield
            ended.set()
            writer.exception(LIMIT_S)
            errors = client.communicate(timeout=LIMIT_S)[1].decode()
        finally:
            client.kill()
    assert client.returncode == 0, f"{produce} failed: {errors}"

    rows = [line.split(" ", 2) for line in run(*consume).splitlines()]
    deliveries = [Delivery(int(partition), int(offset), value) for partition, offset, value in rows]
    faults = _faults(set(written), deliveries)
    assert not faults, f"after {produce}: {faults}"
    print(f"\n  native client: {len(written)} records, {_count_redelivered(deliveries)} redelivered", file=sys.stderr)


def _read(topic: str, settings: dict[str, str], expected: set[bytes]) -> list[Delivery]:
    """Reads in a consumer group until it has reached the end of every partition once, or a minute has passed."""
    consumer = Consumer({**settings, "group.id": f"traffic-{uuid.uuid4()}", "auto.offset.reset": "earliest", "enable.partition.eof": True})
    unfinished = set(consumer.list_topics(topic, timeout=30).topics[topic].partitions)
    consumer.subscribe([topic])
    deliveries: list[Delivery] = []
    deadline = time.monotonic() + 60
    while unfinished and time.monotonic() < deadline:
        for message in consumer.consume(10_000, 0.2):
            if not message.error():
                if message.value() in expected:
                    deliveries.append(Delivery(message.partition(), message.offset(), message.value().decode()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
    consumer.close()
    return deliveries


def main(topic: str, settings: dict[str, str]) -> None:
    producer = Producer({**settings, "enable.idempotence": True, "delivery.timeout.ms": DELIVERY_TIMEOUT_MS, "sticky.partitioning.linger.ms": 0})
    acknowledged: set[bytes] = set()
    failed: Counter[str] = Counter()
    latencies_s: list[float] = []

    def delivered(error: Any, message: Any) -> None:
        if error:
            failed[str(error)] += 1
        else:
            acknowledged.add(message.value())
            latencies_s.append(message.latency())

    def write(count: int) -> None:
        for _ in range(count):
            producer.produce(topic, uuid.uuid4().hex.encode(), on_delivery=delivered)

    write(FIRST_RECORDS)
    producer.flush()
    if failed:
        sys.exit(str(failed))
    print("writing", flush=True)
    while not select.select([sys.stdin], [], [], INTERVAL_S)[0]:
        write(1)
        producer.poll(0)
    producer.flush()
    deliveries = _read(topic, settings, acknowledged)
    brokers = producer.list_topics(topic, timeout=30).brokers.values()
    report = {
        "acknowledged": len(acknowledged),
        "slowest_s": max(latencies_s),
        "failed": failed,
        "faults": _faults({value.decode() for value in acknowledged}, deliveries),
        "redelivered": _count_redelivered(deliveries),
        "brokers": [f"{broker.host}:{broker.port}" for broker in brokers],
    }
    print(json.dumps(report))


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
