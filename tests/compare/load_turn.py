"""One system's turn under the load generator."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from . import generator, machine
from .clusters import Cluster, running_nodes
from .generator import Result
from .load_report import Requests
from .systems import NATS
from .threads import Costs
from .volumes import Volume

WARM_S = 2.0
# The floor has no caches, queues or JIT compiler, so it reaches its steady state at once.
FLOOR_TIME_SHARE = 0.5


@dataclass
class Attempt:
    """One attempt at a workload, which may run the load generator several times."""

    cluster: Cluster
    binary: Path
    seconds: float
    # By system. It is shared by all attempts, because a lost record counts even if its measurement is discarded.
    records_missing_or_double: Counter[str]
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
        system, nodes = self.cluster.name, running_nodes(self.cluster, stopped)
        machine.await_quiet(nodes)
        machine.settle(self.cluster.directory)
        share = FLOOR_TIME_SHARE if system == "floor" else 1
        warm = (self.warm or min(WARM_S, self.seconds)) * share if warm is None else warm
        seconds = self.seconds * share if seconds is None else seconds
        protocol = ["-floor"] if system == "floor" else ["-nats"] if system in NATS else []
        where = ["-boot", self.cluster.bootstrap, "-pids", ",".join(map(str, nodes)), *protocol]
        result = generator.run(self.binary, [*where, "-warm", str(warm), "-seconds", str(seconds), *options.split()])
        self.requests.add(result)
        self.records_missing_or_double[system] += result["records_missing"] + result["records_surplus"]
        if is_timed:
            self.stolen_share = max(self.stolen_share, result["stolen_share"])
        return result
