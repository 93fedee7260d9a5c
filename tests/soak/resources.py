"""Checks that the memory and the descriptors of a node's process stay bounded.

The absolute limits are those of the manual. A slow leak would take hours to reach them, so a process that lives long enough is
also compared with its own past, at the audits, when the cluster is healthy and idle.
"""

import contextlib
import os
import re
import stat
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from launcher.cluster import check

# The manual's sizing rule gives about 380 MiB for 1,000 replicas.
MEMORY_MIB_MAX = 512
# Growth is judged after this time and this many audits.
GROWTH_AFTER_S, GROWTH_SAMPLES_MIN = 600, 6
GROWTH_FACTOR_MAX = 1.5


@dataclass(frozen=True)
class Usage:
    memory_mib: int = 0
    peak_memory_mib: int = 0
    descriptors: int = 0
    # Open segments fill a cache of fixed size, so only the other descriptors show a leak early.
    other_descriptors: int = 0


@dataclass(frozen=True)
class Sample:
    at_s: float
    usage: Usage


def usage_of(process: int, counts_other_descriptors: bool = False) -> Usage:
    """A process that has just exited uses nothing."""
    try:
        sizes_kib = dict(re.findall(r"(VmRSS|VmHWM):\s*(\d+)", Path(f"/proc/{process}/status").read_text()))
        descriptors = os.listdir(f"/proc/{process}/fd")
    except (FileNotFoundError, ProcessLookupError):
        return Usage()

    others = 0
    for descriptor in descriptors if counts_other_descriptors else ():
        with contextlib.suppress(FileNotFoundError):
            status = os.stat(f"/proc/{process}/fd/{descriptor}")
            others += not stat.S_ISREG(status.st_mode) or status.st_nlink == 0

    return Usage(int(sizes_kib.get("VmRSS", 0)) >> 10, int(sizes_kib.get("VmHWM", 0)) >> 10, len(descriptors), others)


def check_limits(node: int, usage: Usage, descriptors_max: int) -> None:
    check(usage.peak_memory_mib <= MEMORY_MIB_MAX, f"node {node} has used {usage.peak_memory_mib} MiB, and its limits.memory is {MEMORY_MIB_MAX} MiB")
    check(usage.descriptors <= descriptors_max, f"node {node} has {usage.descriptors} descriptors, and may have {descriptors_max}")


def check_growth(node: int, samples: Sequence[Sample]) -> bool:
    """Compares the least use in the last third of a process's samples with the most in the first. Returns whether there were enough."""
    if len(samples) < GROWTH_SAMPLES_MIN or samples[-1].at_s - samples[0].at_s < GROWTH_AFTER_S:
        return False

    third = len(samples) // 3
    for figure in ("memory_mib", "other_descriptors"):
        early = max(getattr(sample.usage, figure) for sample in samples[:third])
        late = min(getattr(sample.usage, figure) for sample in samples[-third:])
        check(late <= GROWTH_FACTOR_MAX * early, f"{figure} of node {node} has grown from at most {early} to at least {late}")
    return True
