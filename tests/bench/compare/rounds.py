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

from launcher import Unavailable, interruption
from launcher.kafka import kafka_version

from . import machine, plot, volumes
from .load_rounds import LoadRounds
from .load_workloads import COURIERS
from .options import JAVA_ROUNDS, NAME, PLANS, chosen, chosen_load, java_systems, runs_on
from .report import LoadTable, Report, Sample, rows
from .systems import in_turns
from .testbed import FAILURES, Testbed, say
from .tools import Tools
from .turn import QUEUE_SECONDS, WARM_RECORDS, Findings, Turn
from .workloads import QUEUE_WORKLOADS, Workload

# For one turn with all workloads: three replicas of each record, and Floe's journals.
JAVA_DISK_GB = 20
OPEN_FILES = COURIERS + 1000
RESULTS, PLOT = "results.json", "compare.svg"


@contextlib.contextmanager
def alone(home: Path) -> Iterator[None]:
    """Two measurements at a time would measure each other."""
    with open(home / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise Unavailable(f"another {NAME} is at work; wait for its end") from error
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
        self.rounds = 0

        self.tables: dict[LoadTable, LoadRounds] = {}
        for table, plan in PLANS.items():
            if workloads := chosen_load(options, table):
                seconds = options.seconds or plan.seconds
                warm_s = (options.warm_up or plan.warm_s) if plan.warm_s else None
                self.tables[table] = LoadRounds(self.testbed, workloads, seconds, self.findings, warm_s)

    def run(self) -> None:
        self._check_requirements()
        (self.home / RESULTS).unlink(missing_ok=True)

        for table, rounds in self.tables.items():
            rounds.run(self.options.rounds or PLANS[table].rounds, self.save)

        if chosen(self.options):
            for number in range(1, (self.options.rounds or JAVA_ROUNDS) + 1):
                self.rounds = number
                for system in in_turns(java_systems(self.options), number):
                    self._java_turn(system, f"round {number}, {system}")

    def _check_requirements(self) -> None:
        disk_gb = max([JAVA_DISK_GB, *(PLANS[table].disk_gb for table in self.tables)])
        if machine.free_gb(self.home) < disk_gb:
            raise Unavailable(f"{self.home} needs {disk_gb} GB of free space")
        if machine.raise_open_files_limit() < OPEN_FILES and "load" in self.tables:
            raise Unavailable(f"the hard limit of open files (ulimit -Hn) must be at least {OPEN_FILES}")
        if "disk" in self.tables:
            volumes.check_requirements()

        for rounds in self.tables.values():
            self.testbed.install(rounds.systems, [program for one in rounds.workloads for program in one.programs])
        if chosen(self.options):
            self.testbed.install([], ["classpath"])

    def _java_turn(self, system: str, title: str) -> None:
        workloads = [one for one in chosen(self.options) if runs_on(self.options, one.key, system)]
        if not workloads:
            return

        todo = steps(workloads, system == "kafka", not self.options.quick)
        try:
            with self.testbed.cluster(system) as cluster:
                tools = Tools(self.testbed.classpath, cluster.bootstrap)
                measure(Turn(cluster, tools, self.findings, self.options.seconds or QUEUE_SECONDS), todo, title)
        except FAILURES as error:
            self.findings.failures.append(f"{title}, start: {error}")
            say(self.findings.failures[-1])
        finally:
            self.save()

    def report(self) -> Report:
        versions = self.testbed.versions(self.options.systems)
        report: Report = {
            "rows": rows(self.findings.samples),
            "floe_version": versions.get("floe", ""),
            "kafka_version": kafka_version(),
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
        for table, rounds in self.tables.items():
            report[table] = rounds.report()
        return report

    def save(self) -> None:
        """After each turn, so that an interruption leaves what was measured."""
        with interruption.held_back():
            report = self.report()
            (self.home / RESULTS).write_text(json.dumps(report, indent=1) + "\n")
            (self.home / PLOT).write_text(plot.svg(report["rows"]))
