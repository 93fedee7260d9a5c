"""Measures a mirror with one Kafka broker and three Floe nodes on this machine. `scripts/bench mirror` runs it."""

# mypy: disable-error-code="import-not-found"

import argparse
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka.admin import NewTopic
from launcher import NODES
from mirror.broker import PLAIN, Broker
from mirror.install import LOGS
from mirror.nodes import Floe
from mirror.sites import eventually, finish, numbered
from mirror.traffic import Reader, Writer

from ..compare.clusters import Kafka
from ..compare.machine import raise_open_files_limit
from . import backlog

PARTS = ("copy", "mirrormaker", "rate", "latency", "neighbours", "promotion", "failover")
PER_SECOND, SIZE, PARTITIONS = 1000, 1024, 12
IDLE_S, PROMOTIONS = 2, 3
# The consumer finds a new leader quickly, so that the time after a kill is mostly that of the cluster.
EAGER: dict[str, object] = {"topic.metadata.refresh.interval.ms": 200, "fetch.error.backoff.ms": 50, "retry.backoff.max.ms": 100}


class Bench:
    def __init__(self, options: argparse.Namespace, directory: Path, broker: Broker) -> None:
        self.options, self.directory, self.broker, self.kafka = options, directory, broker, broker.site

    @contextmanager
    def cluster(self, name: str, *settings: str) -> Iterator[Floe]:
        with Floe.running(self.directory / name, LOGS / "bench", *settings) as floe:
            floe.define("old", PLAIN)
            yield floe

    @contextmanager
    def writing(self, topic: str) -> Iterator[Writer]:
        writer = Writer("writer", topic, PARTITIONS, PER_SECOND, SIZE)
        writer.start(self.kafka)
        try:
            yield writer
        finally:
            writer.stop()

    def backlog(self, parts: list[str]) -> None:
        backlog.write(self.kafka, self.options.megabytes)
        for part in parts:
            with self.cluster(part, f"limits.memory={backlog.MEMORY}") as floe:
                backlog.PARTS[part](self.broker, floe)
        self.kafka.delete(backlog.TOPIC)

    def latency(self) -> None:
        topic = "latency"
        self.kafka.create(topic, PARTITIONS)
        with self.cluster(topic) as floe, ExitStack() as stack:
            floe.run("mirror", "add", "old", "--topics", topic)
            floe.await_state("following", topic)
            reader = Reader(topic, topic, EAGER)
            reader.start(floe.site)
            stack.callback(reader.stop)
            writer = stack.enter_context(self.writing(topic))
            eventually(lambda: len(reader.seen) > 3 * PER_SECOND, "the consumer has warmed up")
            measured = range(writer.sent, writer.sent + self.options.seconds * PER_SECOND)
            eventually(lambda: len(reader.seen) > measured.stop + PER_SECOND, "the measurement has ended", 10 * self.options.seconds + 60)
            delays = [1000 * (at - writer.acknowledged_at[number]) for _, _, number, at in reader.seen[:] if number in measured]
            percentiles = statistics.quantiles(delays, n=100)
            print(f"latency: from Kafka's acknowledgement to a Floe consumer, p50 {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms, max {max(delays):.0f} ms ({len(delays):,} records)")
            for node in NODES:
                self._kill_leader(floe, node, writer, reader)

    def _kill_leader(self, floe: Floe, node: int, writer: Writer, reader: Reader) -> None:
        def led() -> set[int]:
            return {index for index, partition in floe.site.topics()[writer.topic].partitions.items() if partition.leader == node}

        eventually(lambda: floe.attempt("cluster", "elect").returncode == 0 and led(), f"node {node} leads partitions")
        partitions, known, killed_at = led(), len(reader.seen), time.monotonic()
        floe.kill(node)
        first = writer.sent

        def resumed() -> dict[int, float]:
            return {partition: at for partition, _, number, at in reversed(reader.seen[known:]) if number >= first and partition in partitions}

        eventually(lambda: resumed().keys() == partitions, "copying resumes")
        print(f"latency: {max(resumed().values()) - killed_at:.2f} s after node {node} was killed, a consumer has new records of its {len(partitions)} partitions")
        floe.start(node)
        eventually(lambda: floe.attempt("cluster", "status").returncode == 0, "the cluster is healthy")

    def neighbours(self) -> None:
        """Kafka and its producer use this machine too, so the busy mirror is compared with the same load without a mirror."""
        topic = "neighbour"
        self.kafka.create(topic, PARTITIONS)
        records = self.options.megabytes * 10**6 // SIZE // 5
        cases = {"no mirror": (False, False), "idle mirror": (True, False), "no mirror, busy Kafka": (False, True), "busy mirror": (True, True)}
        for name, (is_mirrored, is_busy) in cases.items():
            with self.cluster(topic) as floe, ExitStack() as stack:
                if is_busy:
                    stack.enter_context(self.writing(topic))
                if is_mirrored:
                    floe.run("mirror", "add", "old", "--topics", topic)
                    floe.await_state("following", topic)
                latency = floe.ask("bench", "latency", "--partitions", PARTITIONS, "--duration", f"{self.options.seconds}s")
                throughput = floe.ask("bench", "produce", "--partitions", PARTITIONS, "--records", records)
            print(f"neighbours: {name}: {records * SIZE / 1e6 / throughput['seconds']:.0f} MB/s; at 1,000 records/s, p50 {latency['p50_ms']:.1f} ms, p99 {latency['p99_ms']:.1f} ms")

    def promotion(self) -> None:
        with self.cluster("promotion") as floe:
            for topic in (f"promoted-{number}" for number in range(PROMOTIONS)):
                self.kafka.create(topic, PARTITIONS)
                self.kafka.commit(topic, topic, 0)
                with self.writing(topic):
                    floe.run("mirror", "add", "old", "--topics", topic)
                    floe.await_state("following", topic)
                began = time.monotonic()
                floe.run("mirror", "promote", "old", topic, "--idle", f"{IDLE_S}s")
                print(f"promotion: {time.monotonic() - began - IDLE_S:.2f} s beyond --idle, for {PARTITIONS} partitions")

    def failover(self) -> None:
        topics = [f"many-{number}" for number in range(self.options.topics)]
        finish(self.kafka.admin.create_topics([NewTopic(topic, 1) for topic in topics]))
        eventually(lambda: self.kafka.topics().keys() >= set(topics), "Kafka has the topics")
        producer = self.kafka.producer()
        for topic in topics:
            producer.produce(topic, b"copied")
        producer.flush()
        with self.cluster("failover") as floe:
            began = time.monotonic()
            floe.run("mirror", "add", "old", "--topics", "many-*")
            floe.await_state("following", *topics)
            following_s = time.monotonic() - began
            self.broker.process.kill()
            began = time.monotonic()
            floe.run("mirror", "failover", "old", "--all", "--accept-loss")
            print(f"failover: {time.monotonic() - began:.2f} s for {len(topics):,} topics, which were following {following_s:.1f} s after floe mirror add")
            floe.site.write(topics[-1], numbered("own", 1))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench mirror", description="Measures a mirror. It needs free disk space of about five times the backlog, and 3 GB more.")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (default: all)")
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of the backlog; the producer of neighbours writes a fifth of it (default: 2000)")
    parser.add_argument("--seconds", type=int, default=10, help="how long each latency is measured (default: 10)")
    parser.add_argument("--topics", type=int, default=1000, help="the number of topics that fail over (default: 1000)")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    # The failover is last, because it kills Kafka.
    parts = [part for part in PARTS if part in (options.parts or PARTS)]
    raise_open_files_limit()
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="floe-mirror-") as home, ExitStack() as stack:
        broker = Broker(Path(home) / "kafka", Kafka.JVM)
        stack.callback(broker.end)
        bench = Bench(options, Path(home), broker)
        if copies := [part for part in parts if part in backlog.PARTS]:
            bench.backlog(copies)
        for part in parts[len(copies) :]:
            getattr(bench, part)()
    print(f"the benchmark took {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
