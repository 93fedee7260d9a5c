"""The workloads of scripts/bench couriers: a search or a fixed load, for each kind of topic."""

import itertools
import json
from argparse import Namespace
from collections import Counter
from dataclasses import dataclass
from functools import partial

from .. import cells, generator, machine, tools
from ..clusters import running_nodes
from ..load_report import Figure
from ..load_turn import Attempt
from ..load_workloads import LoadWorkload
from ..steal import ATTEMPTS
from ..systems import BROKERS, FLOES, KAFKA_WARM_UP_FACTOR, LABELS
from ..testbed import say
from .steps import GOAL_MS, Limit, Step, fewest_unserved, most_served, next_couriers

GROUPS = 3
KAFKA_WARM_UP_COURIERS, KAFKA_WARM_UP_PARTITIONS = 50_000, 100
DELETION_LIMIT_S = 15
VERDICTS = {
    Limit.CLIENT: "the client was the limit, so the cluster may serve more",
    Limit.CLUSTER: "the cluster was the limit",
    Limit.HOST: "the host stole too much CPU time for a verdict",
}


@dataclass(frozen=True)
class Topic:
    partitions: int
    is_indexed: bool

    @property
    def key(self) -> str:
        return f"couriers-{self.partitions}" + ("-key-index" if self.is_indexed else "")

    @property
    def title(self) -> str:
        return f"{self.partitions:,} partitions" + (", key index" if self.is_indexed else "")


@dataclass(frozen=True)
class Entry:
    """A step in the log of a run."""

    system: str
    topic: Topic
    step: Step

    def __str__(self) -> str:
        step = self.step
        evidence = [
            "cut short" if step.was_cut_short else f"p50 {cells.number(step.p50_ms)} ms, p99 {cells.number(step.p99_ms)} ms",
            f"nodes {step.node_cores:.2f} and client {step.client_cores:.2f} of {step.cores} cores",
            f"client {cells.number(step.lateness_p99_ms)} ms late" + (" with a full buffer" if step.was_buffer_full else ""),
            f"{step.stolen_share:.0%} stolen",
            *(f"{count:,} × {name}" for name, count in step.failures().items()),
        ]
        limit = step.limit()
        verdict = VERDICTS[limit] if limit else "served"
        return f"{LABELS[self.system]}, {self.topic.title}, {step.couriers:,} couriers: {verdict} ({'; '.join(evidence)})."


class Couriers:
    """Measures the steps, and keeps all of them except Kafka's warm-up."""

    def __init__(self, options: Namespace) -> None:
        self.options = options
        self.log: list[Entry] = []
        # The steps that have ended a search or missed the goal at a fixed load.
        self.limits: list[Entry] = []
        self._topic_numbers = itertools.count(1)

    def workloads(self) -> list[LoadWorkload]:
        """Only Floe has a key index."""
        measure = self._measure_fixed if self.options.couriers else self._search
        prefix = f"{self.options.couriers:,} couriers, " if self.options.couriers else ""

        found = []
        for topic in itertools.starmap(Topic, itertools.product(self.options.partitions, self.options.indexes)):
            systems = [name for name in (FLOES if topic.is_indexed else BROKERS) if name in self.options.systems]
            if systems:
                found.append(LoadWorkload(topic.key, prefix + topic.title, partial(measure, topic), systems, topic.partitions))

        return found

    def warm_up_kafka(self, attempt: Attempt) -> None:
        """A second topic makes the JIT compiler compile again, but later ones do not."""
        couriers = min(self.options.couriers or self.options.start, KAFKA_WARM_UP_COURIERS)
        topic = Topic(min(*self.options.partitions, KAFKA_WARM_UP_PARTITIONS), is_indexed=False)
        for _ in range(2):
            self._run(attempt, topic, couriers, seconds=KAFKA_WARM_UP_FACTOR * attempt.seconds)

    def _measure_fixed(self, topic: Topic, attempt: Attempt) -> list[Figure]:
        entry = self._step(attempt, topic, self.options.couriers, may_cut_short=False)
        attempt.stolen_share = entry.step.stolen_share
        if entry.step.limit() in (Limit.CLIENT, Limit.CLUSTER):
            self.limits.append(entry)

        return _figures(entry.step)

    def _search(self, topic: Topic, attempt: Attempt) -> list[Figure]:
        steps: list[Step] = []
        while couriers := next_couriers(steps, self.options.start):
            steps.append(self._undisturbed_step(attempt, topic, couriers))

        unserved = fewest_unserved(steps)
        assert unserved
        self.limits.append(Entry(attempt.cluster.name, topic, unserved))

        served = most_served(steps)
        return [Figure("most served", "couriers", served.couriers if served else 0), *_figures(served)]

    def _undisturbed_step(self, attempt: Attempt, topic: Topic, couriers: int) -> Step:
        """Stolen CPU time can only make a step fail, so one that succeeds despite it counts."""
        for _ in range(ATTEMPTS):
            step = self._step(attempt, topic, couriers, may_cut_short=True).step
            if step.limit() is not Limit.HOST:
                break
        return step

    def _step(self, attempt: Attempt, topic: Topic, couriers: int, may_cut_short: bool) -> Entry:
        step = self._run(attempt, topic, couriers, may_cut_short=may_cut_short)
        attempt.requests.sent += step.positions
        attempt.requests.failed += sum(step.failures().values())
        attempt.requests.errors += Counter(step.failures())

        entry = Entry(attempt.cluster.name, topic, step)
        self.log.append(entry)
        say(str(entry))
        return entry

    def _run(
        self, attempt: Attempt, topic: Topic, couriers: int, seconds: float | None = None, may_cut_short: bool = False
    ) -> Step:
        """Uses a new topic and deletes it, so that no step pays for the records or the backlog of another."""
        options = ["-topic", f"couriers-{next(self._topic_numbers)}", "-partitions", str(topic.partitions)]
        load = ["-couriers", str(couriers), "-readers", str(GROUPS), "-goal", f"{GOAL_MS}ms"]
        load += [f"-indexed={topic.is_indexed}", f"-cut-short={may_cut_short}"]
        program = str(attempt.testbed.load)

        try:
            output = tools.run([program, *attempt.prepare(seconds=seconds), *options, *load], generator.LIMIT_S)
        except tools.ToolFailed:
            # The next workload shares the cluster.
            _delete_topic(attempt, options)
            raise

        _delete_topic(attempt, options)
        return Step(couriers, **json.loads(output))


def _delete_topic(attempt: Attempt, options: list[str]) -> None:
    tools.run([str(attempt.testbed.load), *attempt.prepare(), *options, "-delete"])
    machine.await_quiet(running_nodes(attempt.cluster), DELETION_LIMIT_S)


def _figures(step: Step | None) -> list[Figure]:
    return [
        Figure("p50", "ms", step.p50_ms if step else None),
        Figure("p99", "ms", step.p99_ms if step else None),
        Figure("CPU of the nodes", "cores", step.node_cores if step else None),
        Figure("CPU of the client", "cores", step.client_cores if step else None),
    ]
