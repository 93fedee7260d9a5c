"""Lets a mirror and Kafka's Java consumer read the same backlog at the same time, each under a quota of its own."""

import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import NamedTuple

from deploy.tools import run
from launcher.cluster import check, until

from .broker import PLAIN, SMALL_JVM, java
from .nodes import Floe
from .sites import LIMIT_S, MirrorSite

RECORD_BYTES = 10_000
# Kafka admits the bytes of 10 s at once, so a shorter backlog would mostly measure that burst.
BACKLOG_S = 35


class Rates(NamedTuple):
    """In bytes per second."""

    mirror: float
    consumer: float
    # All states that the mirrored topic was seen in.
    states: set[str]


@contextmanager
def _quota_of_each_client(bytes_per_s: int) -> Iterator[None]:
    alter = java(SMALL_JVM, "org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", PLAIN, "--alter", "--entity-type", "clients", "--entity-default")
    run(*alter, "--add-config", f"consumer_byte_rate={bytes_per_s}")
    try:
        yield
    finally:
        run(*alter, "--delete-config", "consumer_byte_rate")


def _consumer_s(topic: str, count: int) -> float:
    """Returns the time that the consumer has fetched for, which leaves out its start and joining its group."""
    options = ("--bootstrap-server", PLAIN, "--topic", topic, "--num-records", count, "--timeout", LIMIT_S * 1000)
    names, values = (line.split(", ") for line in run(*java(SMALL_JVM, "org.apache.kafka.tools.ConsumerPerformance", *options)).splitlines()[-2:])
    result = dict(zip(names, values))

    check(int(result["data.consumed.in.nMsg"]) == count, f"the consumer has not read all records: {result}")
    return int(result["fetch.time.ms"]) / 1000


def compare(kafka: MirrorSite, floe: Floe, topic: str, bytes_per_s: int, partitions: int) -> Rates:
    count = BACKLOG_S * bytes_per_s // RECORD_BYTES
    kafka.create(topic, partitions)
    producer = kafka.producer({"batch.size": 100_000, "linger.ms": 100})
    for number in range(count):
        producer.produce(topic, random.Random(number).randbytes(RECORD_BYTES), partition=number % partitions)
    producer.flush(LIMIT_S)

    states = set()

    def is_copied() -> bool:
        row = floe.mirrored()[topic]
        copied: int = sum(partition["end"] or 0 for partition in row["partitions"])
        if all(partition["end"] is not None for partition in row["partitions"]):
            states.add(row["state"])
        return copied == count

    with _quota_of_each_client(bytes_per_s), ThreadPoolExecutor(1) as pool:
        consuming = pool.submit(_consumer_s, topic, count)
        began = time.monotonic()
        floe.run("mirror", "add", "old", "--topics", topic, "--groups", "absent")
        until(is_copied, f"{topic} is copied", 4 * BACKLOG_S, pause_s=0.5)
        mirror_s = time.monotonic() - began

    return Rates(count * RECORD_BYTES / mirror_s, count * RECORD_BYTES / consuming.result(), states)
