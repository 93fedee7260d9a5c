"""Discards measurements during which the hypervisor gave the CPU to other virtual machines."""

from collections.abc import Callable
from dataclasses import dataclass

STOLEN_SHARE_MAX = 0.1
ATTEMPTS = 3


@dataclass
class Discards:
    """Counts the discarded attempts, and the measurements of which every attempt was discarded."""

    discarded: int = 0
    abandoned: int = 0

    def undisturbed[T](self, measure: Callable[[], tuple[T, float]], say: Callable[[str], None]) -> T | None:
        """Repeats `measure`, which returns its result and the stolen share of the CPU time."""
        for _ in range(ATTEMPTS):
            result, stolen = measure()
            if stolen <= STOLEN_SHARE_MAX:
                return result
            self.discarded += 1
            say(f"discarded, because the host stole {stolen:.0%} of the CPU time")
        self.abandoned += 1
        return None


def sentence() -> str:
    return f"A measurement counts only if the host stole at most {STOLEN_SHARE_MAX:.0%} of the CPU time."
