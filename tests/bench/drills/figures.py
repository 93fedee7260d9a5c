"""Reads resource usage from /proc, samples it in the background, and prints figures next to their goals."""

import math
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from launcher.cluster import check

MB = 1e6


def say(text: str) -> None:
    print(text, flush=True)


class Goals:
    """Collects the missed goals, so that a drill prints all of its figures before it fails."""

    def __init__(self) -> None:
        self.missed: list[str] = []

    def at_most(self, what: str, figure: float, goal: float, unit: str) -> None:
        self._judge(what, figure, goal, unit, figure <= goal)

    def at_least(self, what: str, figure: float, goal: float, unit: str) -> None:
        self._judge(what, figure, goal, unit, figure >= goal)

    def _judge(self, what: str, figure: float, goal: float, unit: str, is_met: bool) -> None:
        say(f"{what}: {figure:,.2f} {unit}; goal {goal:,.2f} {unit}: {'met' if is_met else 'MISSED'}")
        if not is_met:
            self.missed.append(what)

    def check(self) -> None:
        check(not self.missed, f"missed goals: {'; '.join(self.missed)}")


class Steal:
    """Formats as the share of the CPU time that the hypervisor has given to other machines since its creation."""

    def __init__(self) -> None:
        self.before = self._ticks()

    @staticmethod
    def _ticks() -> list[int]:
        """The fields user, nice, system, idle, iowait, irq, softirq and steal."""
        return [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]

    def __str__(self) -> str:
        ticks = [now - before for now, before in zip(self._ticks(), self.before, strict=True)]
        return f"steal {ticks[-1] / max(sum(ticks), 1):.1%}"


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def percentile(values: Sequence[float], percent: float) -> float:
    return sorted(values)[math.ceil(percent * len(values) / 100) - 1]


@contextmanager
def sampling[T](sample: Callable[[], T], pause_s: float) -> Iterator[list[T]]:
    """Fills the yielded list with samples from before, during and after the `with` block."""
    samples, ended = [sample()], threading.Event()

    def repeat() -> None:
        while not ended.wait(pause_s):
            samples.append(sample())

    with ThreadPoolExecutor(1) as pool:
        repeating = pool.submit(repeat)
        try:
            yield samples
        finally:
            ended.set()
        repeating.result()
    samples.append(sample())
