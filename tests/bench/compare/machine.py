"""Processor time, memory and disk, as the kernel counts them."""

import contextlib
import os
import re
import resource
import shutil
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
SYNC_LIMIT_S = 300
QUIET_CORES, QUIET_INTERVAL_S, QUIET_LIMIT_S = 0.3, 0.1, 3


def cpu_s(processes: Iterable[int]) -> float:
    ticks = 0
    for process in processes:
        fields = Path(f"/proc/{process}/stat").read_text().rsplit(") ", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / TICKS_PER_S


def _status_mb(process: int, field: str) -> float:
    found = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{process}/status").read_text())
    return int(found[1]) * 1024 / 1e6 if found else 0


def memory_mb(processes: Iterable[int]) -> float:
    """Resident memory, in 10^6 bytes."""
    return sum(_status_mb(process, "VmRSS") for process in processes)


def peak_memory_mb(process: int) -> float:
    """The most resident memory since the start of the process."""
    return _status_mb(process, "VmHWM")


def all_cpu_s() -> float:
    """Processor time of the whole machine."""
    user, nice, kernel, _idle, _iowait, irq, soft_irq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + kernel + irq + soft_irq + steal) / TICKS_PER_S


def stolen_s() -> float:
    """The time for which the hypervisor has run other virtual machines, summed over all cores."""
    return int(Path("/proc/stat").read_text().split()[8]) / TICKS_PER_S


def stolen_share(stolen_before_s: float, seconds: float) -> float:
    """The share of the last `seconds`. It counts at least one, in which a single stolen tick is negligible."""
    return (stolen_s() - stolen_before_s) / (max(1, seconds) * (os.cpu_count() or 1))


def children_cpu_s() -> float:
    """Processor time of the tools that this program has run to their end."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def settle(directory: Path) -> None:
    """Waits until the disk has what earlier work left in memory, and has freed what was deleted."""
    subprocess.run(["sync", "-f", str(directory)], check=True, timeout=SYNC_LIMIT_S)


def await_quiet(processes: Sequence[int], limit_s: float = QUIET_LIMIT_S) -> None:
    """Waits a limited time for the processes to finish the background work of an earlier workload."""
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        before = cpu_s(processes)
        time.sleep(QUIET_INTERVAL_S)
        if cpu_s(processes) - before < QUIET_CORES * QUIET_INTERVAL_S:
            return


def evict(directory: Path) -> None:
    """Removes the files below the directory from the page cache."""
    settle(directory)
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file():
                with open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def raise_open_files_limit() -> int:
    """Raises the soft limit, which the nodes inherit, to the hard limit, and returns it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def free_gb(directory: Path) -> float:
    return shutil.disk_usage(directory).free / 1e9


def processors() -> str:
    found = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    return f"{os.cpu_count()} processors" + (f" ({found[1].strip()})" if found else "")
