"""The course of a soak and of its self-test. Each returns normally only if all its checks have passed."""

import os
import random
import time
from collections import Counter
from collections.abc import Iterator, Sequence

from launcher.cluster import CheckFailure, check

from . import resources
from .clients import ROUND_S
from .drive import Behavior
from .faults import TWO_DISKS, Fault, Scope
from .ledger import LostRecords
from .machines import NODES
from .output import conclude, listing, say
from .recovery import can_recover
from .soak import Soak
from .topics import WRITTEN

# About every fourth power cut of a single node loses nothing, and a long run has dozens.
ATTEMPTS = 10
EVENTS = ("commits with the classic protocol", "commits with the consumer protocol", "committed transactions", "aborted transactions")


def turns(faults: Sequence[Fault], seconds: float, rng: random.Random) -> Iterator[Fault]:
    """Yields each fault once per cycle. In the second half of a run, faults of all nodes are left out once each has had a
    turn, so that one process lives long enough to show a leak."""
    begun = time.monotonic()
    is_first_cycle = True

    while True:
        for fault in rng.sample(faults, len(faults)):
            elapsed_s = time.monotonic() - begun
            if elapsed_s >= seconds:
                return

            spares_a_node = not is_first_cycle and elapsed_s > seconds / 2 and any(other.scope is not Scope.ALL for other in faults)
            if fault.scope is not Scope.ALL or not spares_a_node:
                yield fault
        is_first_cycle = False


def strike(soak: Soak, fault: Fault, spared: int, rng: random.Random) -> Counter[str]:
    """Injects the fault until it takes effect, and audits the cluster after each attempt."""
    for _ in range(ATTEMPTS):
        soak.resume()
        soak.run_for(rng.uniform(ROUND_S / 2, 1.5 * ROUND_S))
        soak.heal()

        nodes = fault.scope.choose(spared, rng)
        say(fault.name if fault.scope is Scope.ALL else f"{fault.name}: " + ", ".join(f"node {node} ({soak.machines.disks[node].file_system.name})" for node in nodes))
        effects = fault.inject(soak, nodes, rng)
        say(f"  {listing(effects) or 'no effect'}")
        say(f"  healthy after another {soak.heal():.0f} s")

        soak.audit()
        if effects:
            return effects

    raise CheckFailure(f"the run is inconclusive, because the fault {fault.name} had no effect in {ATTEMPTS} attempts")


def warm_up(soak: Soak) -> None:
    soak.form_cluster()
    say(f"{len(NODES)} nodes serve {soak.partitions:,} partitions")

    soak.start_clients()
    written = [account for place, account in soak.ledger.accounts.items() if place.topic in WRITTEN]
    soak.wait(lambda: all(account.consumed for account in written), "a record of every partition is consumed")
    soak.wait(lambda: has_all_events(soak), "all kinds of clients work")
    soak.audit()


def has_all_events(soak: Soak) -> bool:
    return soak.clients is not None and all(soak.clients.counts[event] for event in EVENTS)


def run(soak: Soak, faults: Sequence[Fault], minutes: int, seed: int) -> None:
    if TWO_DISKS in faults and not can_recover(soak.machines.binary):
        conclude(f"SKIPPED the fault {TWO_DISKS.name}: it was not run, because this binary has no `floe cluster recover`")
        faults = [fault for fault in faults if fault is not TWO_DISKS]
    check(bool(faults), "none of the chosen faults can run")

    rng = random.Random(seed)
    spared = rng.choice(NODES)
    warm_up(soak)

    injected: Counter[str] = Counter()
    effects: Counter[str] = Counter()
    for fault in turns(faults, 60 * minutes, rng):
        # Each fault has its own generator, so that a repeated attempt does not change the later faults.
        effects += strike(soak, fault, spared, random.Random(rng.random()))
        injected[fault.name] += 1

    say("the last audit")
    soak.resume()
    soak.run_for(ROUND_S / 2)
    soak.audit_after_last_write()
    soak.verify_disks()
    summarize(soak, injected, effects)

    for fault in faults:
        if not injected[fault.name]:
            conclude(f"SKIPPED the fault {fault.name}: the time was over before its turn")


def summarize(soak: Soak, injected: Counter[str], effects: Counter[str]) -> None:
    peak = soak.machines.peak
    acknowledged = sum(account.acknowledged for account in soak.ledger.accounts.values())

    conclude(f"Faults: {listing(injected)}")
    conclude(f"Effects: {listing(effects)}")
    conclude(f"Work: {listing({**soak.counts, 'acknowledged records': acknowledged})}")
    conclude(f"Peaks: {peak.peak_memory_mib} MiB and {peak.descriptors:,} descriptors in a node, {resources.usage_of(os.getpid()).peak_memory_mib} MiB in the test")
    if not soak.machines.has_judged_growth:
        conclude(f"SKIPPED the check for slow leaks: no node ran for {resources.GROWTH_AFTER_S // 60} minutes, which takes a soak of about 25")


def self_test(soak: Soak) -> LostRecords | None:
    """Runs the last step of a soak twice: it must pass with honest drives. Returns what it finds with drives that ignore flushes."""
    warm_up(soak)
    say("with drives that honor flushes")
    soak.resume()
    soak.run_for(ROUND_S / 2)
    soak.audit_after_last_write()

    say("with drives that ignore flushes")
    for disk in soak.machines.disks.values():
        disk.behave(Behavior(ignores_flushes=True))
    soak.start_clients()
    soak.run_for(ROUND_S / 2)

    try:
        soak.audit_after_last_write()
    except LostRecords as loss:
        return loss
    return None
