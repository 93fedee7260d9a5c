"""Runs `floe lake run --once`, and measures it together with its schema parser, which is a child process."""

import contextlib
import ctypes
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from launcher import TIED
from launcher.cluster import LIMIT_S, Cluster, attempts, check

from ..compare.machine import peak_memory_mb
from .topics import Topic, check_table

PR_SET_CHILD_SUBREAPER = 36
SAMPLE_PAUSE_S = 0.01


@dataclass(frozen=True)
class Cost:
    rows: int
    seconds: float
    cpu_s: float
    peak_mib: float

    def rows_per_cpu_s(self) -> float:
        return self.rows / self.cpu_s


def peak_mib(process: int) -> float:
    """The most resident memory since the start of the process, or 0 if it has exited."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return peak_memory_mb(process) * 1e6 / 2**20
    return 0


def children_of(process: int) -> set[int]:
    children: set[int] = set()
    for file in Path(f"/proc/{process}/task").glob("*/children"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            children.update(map(int, file.read_text().split()))
    return children


def orphan_cpu_s(process: int) -> float:
    """The CPU time of a child that has outlived the exporter. That of any other is part of the exporter's."""
    try:
        _, _, usage = os.wait4(process, 0)
    except ChildProcessError:
        return 0
    return usage.ru_utime + usage.ru_stime


def measure(command: list[str], rows: int, log: Path) -> Cost:
    # This process inherits the exporter's orphans, and with them their CPU time.
    check(ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0, "cannot become the parent of orphans")
    parsers: set[int] = set()
    exporter_mib = parsers_mib = 0.0

    began = time.monotonic()
    with log.open("wb") as output:
        exporter = subprocess.Popen([*TIED, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    for _ in attempts(LIMIT_S, SAMPLE_PAUSE_S):
        running = children_of(exporter.pid)
        parsers |= running
        exporter_mib = max(exporter_mib, peak_mib(exporter.pid))
        parsers_mib = max(parsers_mib, sum(map(peak_mib, running)))

        has_exited, status, usage = os.wait4(exporter.pid, os.WNOHANG)
        if has_exited:
            exporter.returncode = os.waitstatus_to_exitcode(status)
            break
    seconds = time.monotonic() - began

    exporter.kill()
    check(exporter.wait() == 0, f"the exporter has failed or timed out:\n{log.read_text()[-2000:]}")
    cpu_s = usage.ru_utime + usage.ru_stime + sum(map(orphan_cpu_s, parsers))
    return Cost(rows, seconds, cpu_s, exporter_mib + parsers_mib)


def export(cluster: Cluster, topic: Topic, memory_mib: int) -> Cost:
    """Copies the topic into a new table, and checks the table."""
    lake = cluster.directory / "lake"
    command = cluster.command("lake", "run", "--once", "--topics", topic.name, "--to", lake, "--memory", f"{memory_mib}MiB")
    if topic.subject:
        command += ["--schema", f"{topic.name}={topic.subject}"]

    cost = measure(command, topic.records, cluster.directory / "exporter.log")
    check_table(lake / topic.name, topic, "floe_")
    return cost
