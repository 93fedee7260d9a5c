"""One system's turn under the load generator."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from . import generator, machine
from .clusters import Cluster, DefaultFloe, running_nodes
from .generator import Result
from .load_report import Requests
from .systems import FLOES, NATS
from .testbed import Testbed
from .threads import Costs
from .tools import ToolFailed
from .turn import Findings
from .volumes import Volume

WARM_S = 2.0
# The floor has no caches, queues or JIT compiler, so it reaches its steady state at once.
FLOOR_TIME_SHARE = 0.5
# Floe creates a partition's first segment this long after its first record, which would be during a short measurement.
FLOE_SEGMENT_DELAY_S = 5.0


@dataclass
class Attempt:
    """One attempt at a workload, which may run the load generator several times."""

    cluster: Cluster
    testbed: Testbed
    seconds: float
    # They are shared by all attempts, because a lost record counts even if its measurement is discarded.
    findings: Findings
    # The length of the warm-up, if it is not the usual one.
    warm: float | None = None
    volumes: dict[int, Volume] = field(default_factory=dict)
    threads: Costs = field(default_factory=dict)
    requests: Requests = field(default_factory=Requests)
    stolen_share: float = 0.0

    def load(
        self,
        options: str,
        *,
        warm: float | None = None,
        seconds: float | None = None,
        is_timed: bool = True,
        stopped: int = 0,
    ) -> Result:
        """Runs the load generator on a quiet cluster. Stolen CPU time is relevant only if the run `is_timed`."""
        result = generator.run(self.testbed.load, [*self.prepare(warm, seconds, stopped), *options.split()])
        self._count([result], is_timed)
        return result

    def create_topic(self, options: str, stopped: int = 0) -> None:
        """Creates a topic in a separate run, so that the nodes can finish that work before the measurement."""
        seconds = FLOE_SEGMENT_DELAY_S if self.cluster.name in FLOES else 0.1
        self.load(f"{options} -conns 1 -rate 1", warm=0, seconds=seconds, is_timed=False, stopped=stopped)

    def load_together(self, loads: Sequence[str], *, is_timed: bool = True) -> list[Result]:
        """Runs several load generators, and measures them in the same interval."""
        shared = self.prepare()
        with generator.started(self.testbed.load, [[*shared, *options.split()] for options in loads]) as generators:
            results = generator.results(generators)

        self._count(results, is_timed)
        return results

    @contextlib.contextmanager
    def background(self, options: str, limit_s: float) -> Iterator[None]:
        """Keeps the cluster under a load that has warmed up."""
        arguments = [*self.prepare(warm=0, seconds=limit_s), *options.split()]
        with generator.started(self.testbed.load, [arguments]) as generators:
            time.sleep(WARM_S)
            yield
            generators[0].end_load()
            results = generator.results(generators)

        self._count(results, is_timed=True)
        if not results[0]["was_ended"]:
            raise ToolFailed("the background load reached its limit before the measurement had ended")

    @contextlib.contextmanager
    def killed_under_load(self, options: str, seconds: float) -> Iterator[None]:
        """Kills all nodes after `seconds` of load. The caller restarts them, and their logs are then verified."""
        assert isinstance(self.cluster, DefaultFloe)
        # The generator cannot read the usage of killed processes.
        arguments = [*self.prepare(warm=0, seconds=seconds + generator.LIMIT_S), *options.split(), "-pids", ""]
        with generator.started(self.testbed.load, [arguments]) as generators:
            time.sleep(seconds)
            self.cluster.kill()
            generators[0].end_load()
            yield
            (result,) = generator.results(generators)

        # The requests that the kill has left unanswered are no failure.
        self.findings.records_missing_or_double[self.cluster.name] += generator.missing_or_double([result])
        self.requests.add({**result, "unanswered": 0, "lost_connections": 0})
        if not result["records_acknowledged"]:
            raise ToolFailed("no record was acknowledged before the nodes were killed")

    def prepare(self, warm: float | None = None, seconds: float | None = None, stopped: int = 0) -> list[str]:
        """Waits until the cluster is quiet, and returns the arguments that all runs have."""
        system = self.cluster.name
        nodes = running_nodes(self.cluster, stopped)
        machine.await_quiet(nodes)
        machine.settle(self.cluster.directory)

        share = FLOOR_TIME_SHARE if system == "floor" else 1
        warm = (self.warm or min(WARM_S, self.seconds)) * share if warm is None else warm
        seconds = self.seconds * share if seconds is None else seconds
        protocol = ["-floor"] if system == "floor" else ["-nats"] if system in NATS else []
        where = ["-boot", self.cluster.bootstrap, "-pids", ",".join(map(str, nodes)), *protocol]
        return [*where, "-warm", str(warm), "-seconds", str(seconds)]

    def _count(self, results: Sequence[Result], is_timed: bool) -> None:
        self.findings.records_missing_or_double[self.cluster.name] += generator.missing_or_double(results)
        for result in results:
            self.requests.add(result)
            if is_timed:
                self.stolen_share = max(self.stolen_share, result["stolen_share"])
