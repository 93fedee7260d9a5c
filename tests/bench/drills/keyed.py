"""The options of the table drills, and their topic, which the load generator (tests/bench/compare/load) fills."""

import argparse
import functools
import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from launcher import Unavailable
from launcher.cluster import LIMIT_S, CheckFailure, Cluster, check

from ..compare import install

KEY_BYTES = 16
IN_FLIGHT_BYTES = 8 << 20


@dataclass(frozen=True)
class Options:
    """`None` stands for the default of the drill."""

    keys: int | None
    gigabytes: float
    watchers: int | None
    seconds: int
    minutes: int
    partitions: int
    batch_kib: int | None
    topic_set: list[str]
    no_baseline: bool
    scale: float


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be positive")
    return int(text)


def factor(text: str) -> float:
    if not 0.01 <= float(text) <= 10:
        raise argparse.ArgumentTypeError("must be from 0.01 to 10")
    return float(text)


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("options of the drills from compaction-disk on").add_argument
    add("--keys", type=positive, metavar="N", help="default: 10,000,000 for keys, and 100,000 for compaction")
    add("--gigabytes", type=float, default=10, metavar="GB", help="what compaction-disk writes (default: 10)")
    add("--watchers", type=positive, metavar="N", help="default: 10,000, and 1,000 for stalled-watchers")
    add("--seconds", type=positive, default=20, metavar="S", help="length of one measurement (default: 20)")
    add("--minutes", type=positive, default=60, metavar="M", help="length of churn (default: 60)")
    add("--partitions", type=positive, default=1, metavar="N", help="for compaction-disk and keys (default: 1)")
    add("--batch-kib", type=positive, metavar="N", help="batch size (default: 16 for keys, and 512 for compaction)")
    add("--topic-set", action="append", default=[], metavar="KEY=VALUE", help="an additional topic setting")
    add("--no-baseline", action="store_true", help="keys: do not write the same records without an index first")
    add("--scale", type=factor, default=1, metavar="F", help="tiered-*: multiplies the sizes and rates (default: 1)")


def read_options(arguments: argparse.Namespace) -> Options:
    return Options(**{field.name: getattr(arguments, field.name) for field in fields(Options)})


@functools.cache
def generator() -> Path:
    try:
        return install.load_generator(Path(__file__).parents[3] / "target" / "drills" / "bin")
    except Unavailable as error:
        raise CheckFailure(str(error)) from error


def start(cluster: Cluster) -> None:
    """Starts three nodes that serve records over HTTP. Builds the generator first, so that it disturbs nothing."""
    generator()
    cluster.settings.append("http.records=true")
    cluster.start(1, 2, 3)


def key_of(number: int) -> str:
    """The same key as in the generator and in `floe bench get`."""
    return f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}"


@dataclass
class KeyedTopic:
    """The writes are numbered, and a value begins with the number of its write in 16 hexadecimal digits."""

    cluster: Cluster
    name: str
    keys: int
    value_bytes: int
    partitions: int = 1
    # After every key was written once, the keys are overwritten either at random or in turn.
    is_random: bool = False
    written: int = 0

    def create(self, *settings: str) -> None:
        options = (f"--set={setting}" for setting in settings)
        self.cluster.run("topic", "create", self.name, "--partitions", self.partitions, *options)

    def leaders(self) -> list[int]:
        return [row["leader"] for row in self.cluster.ask("topic", "describe", self.name)["partitions"]]

    def write(self, count: int, batch_kib: int) -> Any:
        """Writes at full speed, and returns the generator's `writeResult`."""
        records = max((batch_kib << 10) // (KEY_BYTES + self.value_bytes), 1)
        window = max(IN_FLIGHT_BYTES // (batch_kib << 10) // self.partitions, 1)
        with self._writing(count, f"-records={records}", f"-window={window}") as result:
            pass
        return result

    @contextmanager
    def paced(self, seconds: int, requests_per_s: int, records: int = 1) -> Iterator[dict[str, Any]]:
        """Writes during the `with` block, waits for the last write, and then fills the yielded `writeResult`."""
        count = seconds * requests_per_s * records
        with self._writing(count, f"-records={records}", f"-rate={requests_per_s}") as result:
            yield result

    @contextmanager
    def _writing(self, count: int, *arguments: str) -> Iterator[dict[str, Any]]:
        result: dict[str, Any] = {}
        numbers = [f"-from={self.written}", f"-writes={self.written + count}"]
        with self._running(self._brokers(), *numbers, *arguments) as load:
            yield result
            result.update(_result_of(load))
        self.written += count

    def verify(self) -> int:
        """Checks that a consumer finds the last value of every key, and returns the number of records that it read."""
        with self._running(self._brokers(), "-verify", f"-writes={self.written}") as load:
            found = _result_of(load)
        records = int(found.pop("records"))
        check(not any(found.values()), f"{self.name} does not have the last value of every key: {found}")
        return records

    @contextmanager
    def watched(self, node: int, watchers: int, stalled: bool = False) -> Iterator[Watchers]:
        """Spreads the watchers evenly over the keys."""
        with self._running(self.cluster.address(node, "http"), f"-watchers={watchers}", f"-stalled={stalled}") as load:
            yield Watchers(load)

    def _brokers(self) -> str:
        return ",".join(self.cluster.address(node, "kafka") for node in self.cluster.nodes)

    @contextmanager
    def _running(self, boot: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        topic = [f"-boot={boot}", f"-topic={self.name}", f"-partitions={self.partitions}"]
        workload = [f"-keys={self.keys}", f"-size={self.value_bytes}", f"-random={self.is_random}"]
        command = [str(generator()), *topic, *workload, *arguments]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
            try:
                yield load
            finally:
                load.kill()


def _result_of(load: subprocess.Popen[str]) -> Any:
    output, _ = load.communicate(timeout=LIMIT_S)
    check(load.returncode == 0, "the load generator failed")
    return json.loads(output)


class Watchers:
    """Watchers that have received their first event."""

    def __init__(self, load: subprocess.Popen[str]) -> None:
        self.load = load
        self._read()

    def counts(self) -> Any:
        """Returns the generator's `watchResult`."""
        print(file=self.load.stdin, flush=True)
        return self._read()

    def _read(self) -> Any:
        assert self.load.stdout
        line = self.load.stdout.readline()
        check(bool(line), "the watchers failed")
        return json.loads(line)
