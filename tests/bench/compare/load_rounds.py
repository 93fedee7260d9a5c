"""The rounds of the load generator's workloads."""

import time
from collections.abc import Callable, Sequence
from functools import partial

from . import cells, threads
from .clusters import NODES, Cluster
from .load_report import LoadReport, Measurement, rows
from .load_turn import Attempt
from .load_workloads import LoadWorkload, schedule, warm_up_kafka
from .steal import Discards
from .systems import FLOES, in_turns
from .testbed import FAILURES, Testbed, say
from .turn import Findings
from .volumes import Storage, Volume


class LoadRounds:
    def __init__(
        self,
        testbed: Testbed,
        workloads: Sequence[LoadWorkload],
        seconds: float,
        findings: Findings,
        warm: float | None = None,
        warm_up_kafka: Callable[[Attempt], None] = warm_up_kafka,
    ) -> None:
        self.testbed, self.workloads, self.seconds, self.findings = testbed, workloads, seconds, findings
        self.warm = warm
        self.warm_up_kafka = warm_up_kafka
        self.systems = [system for system in testbed.systems if any(system in one.systems for one in workloads)]
        # Kafka is first, because the production workload depends on its result.
        self.order = sorted(self.systems, key=lambda system: system != "kafka")
        self.measurements: list[Measurement] = []
        self.discards = Discards()
        self.rounds = 0

    def run(self, rounds: int, save: Callable[[], None]) -> None:
        for number in range(1, rounds + 1):
            self.rounds = number
            for system in in_turns(self.order, number):
                try:
                    self._turn(system, f"round {number}, {system}")
                finally:
                    save()

    def _turn(self, system: str, title: str) -> None:
        shared, separate = schedule(self.workloads, system)
        try:
            while shared:
                self._share_cluster(shared, system, title)
        except FAILURES as error:
            self._fail(f"{title}, start", error)

        for workload in separate:
            self._record(f"{title}, {workload.key}", partial(self._measure_on_new_cluster, workload, system))

    def _share_cluster(self, pending: list[LoadWorkload], system: str, title: str) -> None:
        """Takes workloads from the list and measures them on one new cluster, until it loses a node."""
        say(f"{title}: start")
        with self.testbed.started(system) as cluster:
            if system == "kafka":
                self.warm_up_kafka(self._attempt(cluster))

            while pending:
                workload = pending.pop(0)
                self._record(f"{title}, {workload.key}", partial(self._measure, workload, cluster))
                if len(cluster.processes()) < len(NODES):
                    return

    def _attempt(self, cluster: Cluster) -> Attempt:
        return Attempt(cluster, self.testbed, self.seconds, self.findings, self.warm)

    def _measure(
        self, workload: LoadWorkload, cluster: Cluster, volumes: dict[int, Volume] | None = None
    ) -> tuple[Measurement, float]:
        attempt = self._attempt(cluster)
        attempt.volumes = volumes or {}
        figures = workload.measure(attempt)
        found = Measurement(workload.key, workload.title, cluster.name, figures, attempt.requests, attempt.threads)
        return found, attempt.stolen_share

    def _measure_on_new_cluster(self, workload: LoadWorkload, system: str) -> tuple[Measurement, float]:
        if workload.network:
            with self.testbed.started_apart(system, workload.network, workload.storage is Storage.MEMORY) as cluster:
                return self._measure(workload, cluster)
        if workload.storage:
            with self.testbed.started_on(system, workload.storage) as (cluster, volumes):
                return self._measure(workload, cluster, volumes)
        with self.testbed.started(system, workload.variant) as cluster:
            return self._measure(workload, cluster)

    def _record(self, title: str, measure: Callable[[], tuple[Measurement, float]]) -> None:
        began = time.monotonic()
        try:
            found = self.discards.undisturbed(measure, lambda text: say(f"{title}: {text}"))
        except FAILURES as error:
            self._fail(title, error)
            return
        if found:
            self.measurements.append(found)
            parts = [f"{one.name} {cells.number(one.value)} {one.unit}" for one in found.figures]
            if found.requests.failed:
                parts.append(f"{found.requests.failed:,} FAILED requests")
            say(f"{title}: {', '.join(parts)} ({time.monotonic() - began:.0f} s)")

    def _fail(self, title: str, error: Exception) -> None:
        self.findings.failures.append(f"{title}: {error}")
        say(self.findings.failures[-1])

    def _threads(self, workload: LoadWorkload, system: str) -> list[threads.ThreadRow]:
        rounds = [one.threads for one in self.measurements if (one.key, one.system) == (workload.key, system)]
        return threads.rows(workload.title, system, rounds)

    def report(self) -> LoadReport:
        planned = {one.key: [system for system in self.systems if system in one.systems] for one in self.workloads}
        return {
            "rows": rows(self.measurements, planned),
            "versions": self.testbed.versions(self.systems),
            "rounds": self.rounds,
            "seconds": self.seconds,
            "discarded": self.discards.discarded,
            "abandoned": self.discards.abandoned,
            "warm_seconds": self.warm,
            "threads": [row for one in self.workloads for system in FLOES for row in self._threads(one, system)],
        }
