"""Judges the steps of a search, each of which measures one number of couriers, and chooses the next one."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from ..steal import STOLEN_SHARE_MAX

GOAL_MS = 250
# The search ends when it has failed with at most this many times the couriers that were served.
PRECISION = 1.25
COURIERS_MIN = 1000
# An overloaded step is short, and a system that misses the start can be far below it.
DESCENT = 4
CLIENT_CORES_SHARE = 0.5
CLIENT_LATENESS_MS = GOAL_MS / 2


class Limit(StrEnum):
    CLIENT = "client"
    CLUSTER = "cluster"
    # The hypervisor stole too much CPU time for a verdict.
    HOST = "host"


@dataclass(frozen=True)
class Step:
    """The number of couriers, and the fields of couriersResult in load/couriers.go."""

    couriers: int
    was_cut_short: bool
    p50_ms: float | None
    p99_ms: float | None
    node_cores: float
    client_cores: float
    cores: int
    stolen_share: float
    lateness_p99_ms: float
    was_buffer_full: bool
    positions: int
    unwritten: int
    unread: int
    repeated: int
    errors: dict[str, int]

    def failures(self) -> dict[str, int]:
        """A step that was cut short did not wait for its positions, so they are not missing."""
        counts = {**self.errors, "repeated or out of order": self.repeated}
        if not self.was_cut_short:
            counts |= {"never written": self.unwritten, "never read": self.unread}
        return {name: count for name, count in counts.items() if count}

    def is_served(self) -> bool:
        return self.p99_ms is not None and self.p99_ms < GOAL_MS and not self.failures()

    def limit(self) -> Limit | None:
        """Why the couriers were not served. A full buffer delays the client too, but then it waits for the cluster."""
        if self.is_served():
            return None
        if self.stolen_share > STOLEN_SHARE_MAX:
            return Limit.HOST
        if self.failures():
            return Limit.CLUSTER

        is_busy = self.client_cores >= CLIENT_CORES_SHARE * self.cores
        is_late = self.lateness_p99_ms >= CLIENT_LATENESS_MS and not self.was_buffer_full
        return Limit.CLIENT if is_busy or is_late else Limit.CLUSTER


def most_served(steps: Sequence[Step]) -> Step | None:
    return max((step for step in steps if step.is_served()), key=lambda step: step.couriers, default=None)


def fewest_unserved(steps: Sequence[Step]) -> Step | None:
    return min((step for step in steps if not step.is_served()), key=lambda step: step.couriers, default=None)


def next_couriers(steps: Sequence[Step], start: int) -> int | None:
    """Doubles or descends until the result lies between two steps, and then bisects. Returns None at the end."""
    served = most_served(steps)
    unserved = fewest_unserved(steps)

    if not unserved:
        return 2 * served.couriers if served else start
    if not served:
        return max(COURIERS_MIN, _rounded(unserved.couriers / DESCENT)) if unserved.couriers > COURIERS_MIN else None
    if unserved.couriers <= PRECISION * served.couriers:
        return None
    return _rounded(math.sqrt(served.couriers * unserved.couriers))


def _rounded(couriers: float) -> int:
    """Keeps two significant digits."""
    return int(float(f"{couriers:.2g}"))
