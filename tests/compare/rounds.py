"""The rounds: each system in turn has the machine to itself."""

import contextlib
import datetime
import fcntl
import json
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from . import install, interruption, machine, plot, volumes
from .load_rounds import LoadRounds
from .load_workloads import COURIERS
from .options import (
    DISK_ROUNDS,
    DISK_SECONDS,
    JAVA_ROUNDS,
    LOAD_ROUNDS,
    NAME,
    SECONDS,
    chosen,
    chosen_disk,
    chosen_load,
    java_systems,
)
from .report import Report, Sample, rows
from .systems import in_turns
from .testbed import FAILURES, Testbed, say
from .tools import Tools
from .turn import QUEUE_SECONDS, WARM_RECORDS, Findings, Turn
from .workloads import QUEUE_WORKLOADS, Workload

# For one turn with all workloads: three replicas of each record, and Floe's journals.
JAVA_DISK_GB, LOAD_DISK_GB = 20, 40
OPEN_FILES = COURIERS + 1000
RESULTS, PLOT = "results.json", "compare.svg"


@contextlib.contextmanager
def alone(home: Path) -> Iterator[None]:
    """Two measurements at a time would measure each other."""
    with open(home / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise install.Unavailable(f"another {NAME} is at work; wait for its end") from error
        yield


def steps(workloads: Sequence[Workload], is_kafka: bool, with_synced: bool) -> list[tuple[Workload, bool]]:
    """Each workload, and whether it is synced Kafka's. The topics of that one come after the idle ones are measured."""
    lasting = [(one, False) for one in workloads if not one.ends_nodes]
    synced = [(one, True) for one in workloads if one.has_synced and is_kafka and with_synced]
    return lasting + synced + [(one, False) for one in workloads if one.ends_nodes]


def attempt(turn: Turn, title: str, action: Callable[[Turn], None]) -> None:
    """What fails is noted; the rest goes on."""
    try:
        action(turn)
    except FAILURES as error:
        turn.findings.failures.append(f"{title}: {error}")
        say(turn.findings.failures[-1])


def measure_once(turn: Turn, workload: Workload, title: str) -> tuple[list[Sample], float]:
    """Returns the samples of a workload, without keeping them, and the share of the CPU time that the host stole."""
    samples = turn.findings.samples
    known, began, stolen = len(samples), time.monotonic(), machine.stolen_s()
    attempt(turn, f"{title}, {workload.key}", workload.measure)
    new, samples[known:] = samples[known:], []
    return new, machine.stolen_share(stolen, time.monotonic() - began)


def measure(turn: Turn, todo: Sequence[tuple[Workload, bool]], title: str) -> None:
    say(f"{title}: start and warm-up")
    turn.start()
    if any(workload not in QUEUE_WORKLOADS for workload, _ in todo):
        turn.warm_up(WARM_RECORDS)
    for workload, turn.is_synced in todo:
        began, once = time.monotonic(), partial(measure_once, turn, workload, title)
        for sample in turn.findings.discards.undisturbed(once, lambda text: say(f"{title}: {text}")) or []:
            turn.findings.samples.append(sample)
            synced = " (synced)" if turn.is_synced else ""
            say(
                f"{title}: {sample.workload}{synced}: {sample.value:,.4g} {sample.unit} ({time.monotonic() - began:.0f} s)"
            )
    attempt(turn, f"{title}, check of the offsets", Turn.check)


class Comparison:
    """The rounds of all tables, in a directory that only one run uses at a time."""

    def __init__(self, root: Path, home: Path, options: Namespace) -> None:
        self.home, self.options, self.findings = home, options, Findings()
        self.testbed = Testbed(root, home, options)
        self.load = LoadRounds(self.testbed, chosen_load(options), options.seconds or SECONDS, self.findings)
        self.disk = LoadRounds(
            self.testbed, chosen_disk(options), options.seconds or DISK_SECONDS, self.findings, options.warm_up
        )
        self.rounds = 0

    def run(self) -> None:
        workloads = chosen(self.options)
        disk_gb = LOAD_DISK_GB if self.load.workloads else JAVA_DISK_GB
        if machine.free_gb(self.home) < disk_gb:
            raise install.Unavailable(f"{self.home} needs {disk_gb} GB of free space")
        if machine.raise_open_files_limit() < OPEN_FILES and self.load.workloads:
            raise install.Unavailable(f"the hard limit of open files (ulimit -Hn) must be at least {OPEN_FILES}")
        if self.disk.workloads:
            volumes.check_requirements()
            self.testbed.install(self.disk.systems, with_load=True, with_java=False)
        self.testbed.install(self.load.systems, with_load=bool(self.load.workloads), with_java=bool(workloads))
        (self.home / RESULTS).unlink(missing_ok=True)
        if self.load.workloads:
            self.load.run(self.options.rounds or LOAD_ROUNDS, self.save)
        if self.disk.workloads:
            self.disk.run(self.options.rounds or DISK_ROUNDS, self.save)
        if workloads:
            self._run_java(workloads)

    def _run_java(self, workloads: Sequence[Workload]) -> None:
        for number in range(1, (self.options.rounds or JAVA_ROUNDS) + 1):
            self.rounds = number
            for name in in_turns(java_systems(self.options), number):
                todo, title = steps(workloads, name == "kafka", not self.options.quick), f"round {number}, {name}"
                try:
                    with self.testbed.cluster(name) as cluster:
                        tools = Tools(self.testbed.classpath, cluster.bootstrap)
                        measure(Turn(cluster, tools, self.findings, self.options.seconds or QUEUE_SECONDS), todo, title)
                finally:
                    self.save()

    def report(self) -> Report:
        versions = self.testbed.versions(self.options.systems)
        report: Report = {
            "rows": rows(self.findings.samples),
            "floe_version": versions.get("floe", ""),
            "kafka_version": install.kafka_version(),
            "date": datetime.date.today().isoformat(),
            "machine": machine.processors(),
            "rounds": self.rounds,
            "others_percent": self.findings.others_percent,
            "records_missing_or_double": self.findings.records_missing_or_double,
            "failures": self.findings.failures,
            "versions": {system: versions[system] for system in versions if system in java_systems(self.options)},
            "discarded": self.findings.discards.discarded,
            "abandoned": self.findings.discards.abandoned,
        }
        if self.load.workloads:
            report["load"] = self.load.report()
        if self.disk.workloads:
            report["disk"] = self.disk.report()
        return report

    def save(self) -> None:
        """After each turn, so that an interruption leaves what was measured."""
        with interruption.held_back():
            report = self.report()
            (self.home / RESULTS).write_text(json.dumps(report, indent=1) + "\n")
            (self.home / PLOT).write_text(plot.svg(report["rows"]))
