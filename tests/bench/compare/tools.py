"""Kafka's own command line tools, and how to read what they print."""

import json
import re
import subprocess
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

LIMIT_S = 300
PROGRAM_LIMIT_S = 900
QUIET = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
# A tool that only asks is quicker without the JVM's second compiler.
SHORT_LIVED = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


class ToolFailed(Exception):
    """A tool of Kafka ended with an error."""


@dataclass(frozen=True)
class Produced:
    """What ProducerPerformance says of the records after its warm-up."""

    records_per_s: float
    p50_ms: float
    p99_ms: float
    max_ms: float


@dataclass(frozen=True)
class Transacted:
    """What TransactionLoad.java reports. The two counts of records include the warm-up."""

    transactions_per_s: float
    p50_ms: float
    p99_ms: float
    written: int
    read: int


def run(command: Sequence[str], limit_s: float = LIMIT_S) -> str:
    """Returns the command's output."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=limit_s)
    if done.returncode != 0:
        raise ToolFailed((done.stderr or done.stdout).strip()[-600:] or f"{command[0]} exited with {done.returncode}")
    return done.stdout


@cache
def _compiled(source: Path, classpath: str) -> Path:
    """Compiles the file once per run, into a directory beside the jars, and returns that directory."""
    classes = Path(classpath).with_name("classes")
    jvm = [f"-J{option}" for option in SHORT_LIVED]
    run(["javac", *jvm, "-proc:none", "-cp", classpath, "-d", str(classes), str(source)])
    return classes


def parse_figures(text: str) -> dict[str, float]:
    """Reads the JSON object of numbers in the last line of a program's output."""
    try:
        return {name: float(value) for name, value in json.loads(text.strip().splitlines()[-1]).items()}
    except (AttributeError, IndexError, TypeError, ValueError) as error:
        raise ToolFailed(f"the program ended with: {text.strip()[-600:]}") from error


def parse_transacted(text: str) -> Transacted:
    try:
        return Transacted(**json.loads(text.strip().splitlines()[-1]))
    except (IndexError, TypeError, ValueError) as error:
        raise ToolFailed(f"TransactionLoad ended with: {text.strip()[-600:]}") from error


def parse_produced(text: str) -> Produced:
    last = text.strip().splitlines()[-1]

    def figure(pattern: str) -> float:
        found = re.search(rf"([\d.]+) {pattern}", last)
        if not found:
            raise ToolFailed(f"ProducerPerformance ended with: {last}")
        return float(found[1])

    return Produced(figure("records/sec"), figure("ms 50th"), figure("ms 99th"), figure("ms max latency"))


def parse_consumed(text: str) -> tuple[int, float]:
    """Records read, and records a second without the time it took to join the group."""
    fields = text.strip().splitlines()[-1].split(", ")
    if len(fields) != 10:
        raise ToolFailed(f"ConsumerPerformance ended with: {fields}")
    return int(fields[4]), float(fields[9])


def parse_offsets(text: str) -> Counter[str]:
    """The sum of the offsets of each topic, from lines of topic:partition:offset."""
    sums: Counter[str] = Counter()
    for line in text.split():
        topic, _partition, offset = line.rsplit(":", 2)
        sums[topic] += int(offset)
    return sums


def parse_leader(text: str) -> int:
    found = re.search(r"Partition: 0\s+Leader: (\d+)", text)
    if not found:
        raise ToolFailed(f"the partition has no leader: {text.strip()}")
    return int(found[1])


class Tools:
    """The tools, against one cluster."""

    def __init__(self, classpath: str, bootstrap: str) -> None:
        self.classpath, self.bootstrap = classpath, bootstrap

    def _command(self, name: str, arguments: Sequence[object], jvm: Sequence[str] = ()) -> list[str]:
        return ["java", *jvm, QUIET, "-cp", self.classpath, f"org.apache.kafka.tools.{name}", *map(str, arguments)]

    def _topic_command(self, *arguments: object) -> list[str]:
        return self._command("TopicCommand", ["--bootstrap-server", self.bootstrap, *arguments], SHORT_LIVED)

    def create_topic(self, topic: str, partitions: int, settings: Sequence[str] = ()) -> None:
        what = ["--topic", topic, "--partitions", partitions, "--replication-factor", 3]
        configs = [word for setting in settings for word in ("--config", setting)]
        run(self._topic_command("--create", "--if-not-exists", *what, *configs))

    def leader(self, topic: str) -> int:
        """Of the only partition of a topic."""
        return parse_leader(run(self._topic_command("--describe", "--topic", topic)))

    def lagging_partitions(self) -> int:
        """How many lack a replica that is in sync."""
        return run(self._topic_command("--describe", "--under-replicated-partitions")).count("Partition: ")

    def led_partitions(self, topic: str) -> int:
        """How many have a leader that knows of it."""
        return len(self._offsets("--topic", topic).split())

    def end_offsets(self) -> Counter[str]:
        return parse_offsets(self._offsets())

    def _offsets(self, *arguments: object) -> str:
        return run(
            self._command("GetOffsetShell", ["--bootstrap-server", self.bootstrap, *arguments], SHORT_LIVED)
        )

    def producer(
        self,
        topic: str,
        records: int,
        size: int,
        *,
        rate: int = -1,
        warm: int = 0,
        settings: Sequence[str] = (),
        options: Sequence[object] = (),
    ) -> list[str]:
        """The command that writes records, `rate` a second or as many as it can, with acks=all."""
        arguments = [
            "--topic",
            topic,
            "--num-records",
            records,
            "--record-size",
            size,
            "--throughput",
            rate,
            "--warmup-records",
            warm,
            *options,
            "--command-property",
            f"bootstrap.servers={self.bootstrap}",
            "acks=all",
            *settings,
        ]
        return self._command("ProducerPerformance", arguments)

    def produce(self, command: list[str]) -> Produced:
        return parse_produced(run(command))

    def transact(self, topic: str, producers: int, warm_up_s: int, seconds: int) -> Transacted:
        """Kafka's tools report no latency of transactions, so this runs a program of its own, which needs a JDK."""
        source = Path(__file__).with_name("TransactionLoad.java")
        return parse_transacted(self.program(source, topic, producers, warm_up_s, seconds))

    def program(self, source: Path, *arguments: object, jvm: Sequence[str] = ()) -> str:
        """Runs a Java source file, whose first argument is the cluster's address, and returns its output."""
        classpath = f"{_compiled(source, self.classpath)}:{self.classpath}"
        command = ["java", *jvm, QUIET, "-cp", classpath, source.stem, self.bootstrap, *map(str, arguments)]
        return run(command, PROGRAM_LIMIT_S)

    def consume(self, topic: str, records: int) -> tuple[int, float]:
        arguments = ["--bootstrap-server", self.bootstrap, "--topic", topic, "--num-records", records, "--hide-header"]
        return parse_consumed(run(self._command("ConsumerPerformance", arguments)))
