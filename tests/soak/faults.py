"""The faults of a soak.

Invariants:
- A fault begins on a healthy cluster whose clients run, and ends with all nodes started and the clients running.
- It returns its effects, as the drives or the cluster have reported them. Without any, it has not taken effect.
- No fault but the loss of two disks may lose an acknowledged record.
"""

import contextlib
import errno
import itertools
import os
import random
import signal
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from launcher.cluster import check

from .drive import Behavior, PowerCut
from .ledger import MARKER
from .machines import CHECKPOINT_INTERVAL_S, NODES, ZONES, zone_of
from .output import say
from .recovery import lose_two_disks
from .soak import Soak

# Longer than the time after which the other nodes elect new leaders.
DOWNTIME_S_MAX = 10
# The longest uptime before a second power cut, which is meant to interrupt the crash recovery.
UPTIME_S_MAX = 1.5
FAILED_SEGMENTS = 50


class Scope(Enum):
    NODE = auto()
    ZONE = auto()
    ALL = auto()

    def choose(self, spared: int, rng: random.Random) -> Sequence[int]:
        if self is Scope.NODE:
            return [rng.choice([node for node in NODES if node != spared])]
        if self is Scope.ZONE:
            zone = rng.choice([zone for zone in ZONES if zone != zone_of(spared)])
            return [node for node in NODES if zone_of(node) == zone]
        return NODES


@dataclass(frozen=True)
class Fault:
    name: str
    scope: Scope
    inject: Callable[[Soak, Sequence[int], random.Random], Counter[str]]


def cut_power(soak: Soak, nodes: Sequence[int], rng: random.Random) -> Counter[str]:
    """A single node may wait for a checkpoint, which fills the cache. Several nodes fail together."""
    writes_min = rng.choice((1, 4, 16)) if len(nodes) == 1 else 1
    downtime_s = rng.uniform(0, DOWNTIME_S_MAX)
    uptime_s = rng.uniform(0, 2 * UPTIME_S_MAX)

    effects = soak.machines.cut_power(nodes, PowerCut(writes_min, patience_s=CHECKPOINT_INTERVAL_S if writes_min > 1 else 0))
    soak.run_for(downtime_s)
    soak.machines.power_on(nodes)

    if uptime_s < UPTIME_S_MAX:
        say(f"  cutting the power again, {uptime_s:.1f} s after the start")
        soak.run_for(uptime_s)
        effects += soak.machines.cut_power(nodes, PowerCut())
        soak.machines.power_on(nodes)
    return effects


def fail_requests(soak: Soak, nodes: Sequence[int], rng: random.Random) -> Counter[str]:
    """The file system may have shut down afterwards, so the machines are power-cycled."""
    machines = soak.machines
    behavior = Behavior(error_rate=rng.choice((0.02, 0.1, 0.5)))
    say(f"  {behavior.error_rate:.0%} of the reads, writes and flushes fail")

    machines.may_exit.update(nodes)
    for node in nodes:
        machines.disks[node].behave(behavior)
    soak.run_for(CHECKPOINT_INTERVAL_S, unless=lambda: machines.nodes.keys().isdisjoint(nodes))

    effects: Counter[str] = Counter()
    for node in nodes:
        errors = machines.disks[node].behave(Behavior())
        check(bool(errors) or node in machines.nodes, f"node {node} has exited, although its drive has returned no error")
        effects += errors + Counter({"nodes that exited": int(node not in machines.nodes)})

    losses = machines.cut_power(nodes, PowerCut())
    machines.power_on(nodes)
    return effects + losses if effects else effects


def fail_writeback(soak: Soak, nodes: Sequence[int], rng: random.Random) -> Counter[str]:
    """The kernel's writes of some segments fail, and another program consumes the errors. The journal still has the records."""
    machines = soak.machines
    evicts = {node: rng.random() < 0.5 for node in nodes}
    keeps_power = {node for node in nodes if rng.random() < 0.5}

    effects: Counter[str] = Counter()

    def has_failed() -> bool:
        effects.update(fail_recent_segments(soak, evicts))
        return bool(effects)

    # Only a segment with unsynced writes can fail, and at times there is none.
    soak.wait(has_failed, "a write of a segment has failed", pause_s=2)

    # A node that has not noticed the errors gets the time to checkpoint the segments, and then loses its page cache.
    soak.run_for(2 * CHECKPOINT_INTERVAL_S, unless=lambda: machines.may_exit.isdisjoint(machines.nodes))
    exited = {node for node in nodes if node not in machines.nodes}
    rebooted = [node for node in nodes if node not in exited & keeps_power]
    say(f"  the nodes {sorted(exited)} have exited; {rebooted} are power-cycled, and the others restart with their page cache")

    losses = machines.cut_power(rebooted, PowerCut())
    machines.power_on(rebooted)
    for node in exited & keeps_power:
        machines.start_node(node)
    return effects + losses if effects["segments whose sync failed"] else Counter()


def fail_recent_segments(soak: Soak, evicts: Mapping[int, bool]) -> Counter[str]:
    """Hits all replicas of the most recently written partitions, as far as they are on the nodes in `evicts`."""
    segments = {node: recent_segments(soak.machines.data_directory(node)) for node in evicts}
    newest_first = itertools.chain.from_iterable(itertools.zip_longest(*segments.values()))
    groups = list(dict.fromkeys(segment.parent.name for segment in newest_first if segment))[:FAILED_SEGMENTS]

    effects: Counter[str] = Counter()
    for node, candidates in segments.items():
        chosen = [segment for segment in candidates if segment.parent.name in groups]
        effects += fail_segments(soak, node, chosen, evicts[node])
    return effects


def recent_segments(data_directory: Path) -> list[Path]:
    """Returns the node's segments, the most recently written first."""
    times = {}
    for group in (data_directory / "p").iterdir():
        for segment in group.glob("*.log"):
            with contextlib.suppress(FileNotFoundError):
                times[segment] = segment.stat().st_mtime
    return sorted(times, key=times.__getitem__, reverse=True)


def fail_segments(soak: Soak, node: int, segments: Sequence[Path], evicts: bool) -> Counter[str]:
    """The node is suspended meanwhile, because it would exit at once if a write to its journal failed."""
    process = soak.machines.nodes[node]
    disk = soak.machines.disks[node]

    process.send_signal(signal.SIGSTOP)
    disk.behave(Behavior(refused_content=MARKER))
    failures = sum(does_sync_fail(segment, evicts) for segment in segments)
    effects = disk.behave(Behavior())
    process.send_signal(signal.SIGCONT)

    if effects:
        soak.machines.may_exit.add(node)
    return effects + Counter({"segments whose sync failed": failures})


def does_sync_fail(segment: Path, evicts: bool) -> bool:
    try:
        file = segment.open("rb")
    except FileNotFoundError:
        return False

    with file:
        try:
            os.fdatasync(file.fileno())
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            if evicts:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return True
    return False


def replace_disk(soak: Soak, nodes: Sequence[int], _rng: random.Random) -> Counter[str]:
    machines = soak.machines
    [node] = nodes
    machines.cut_power(nodes, PowerCut())
    machines.disks[node].format()
    machines.power_on(nodes)

    soak.heal()
    return +Counter({"rebuilt replicas": sum(1 for _ in (machines.data_directory(node) / "p").iterdir())})


TWO_DISKS = Fault("lose-two-disks", Scope.ALL, lambda soak, _nodes, rng: lose_two_disks(soak, rng))
FAULTS = (
    Fault("power-cut", Scope.NODE, cut_power),
    Fault("power-cut-zone", Scope.ZONE, cut_power),
    Fault("power-cut-all", Scope.ALL, cut_power),
    Fault("io-errors-zone", Scope.ZONE, fail_requests),
    Fault("writeback-fails-zone", Scope.ZONE, fail_writeback),
    Fault("writeback-fails-all", Scope.ALL, fail_writeback),
    Fault("replace-disk", Scope.NODE, replace_disk),
    TWO_DISKS,
)
