"""Destroys the disks of two nodes in different zones, and continues their partitions with `floe cluster recover`.

The ledger excuses only what such a recovery can lose: the end of a partition that had replicas on both disks, and of that only
records that were sent after all replicas were last seen to be equal. A node of the third zone is off while those records are
written, so some are really lost. The groups and the transactions pause from that moment on, and may therefore lose nothing.
"""

import itertools
import random
import subprocess
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass

from launcher.cluster import check

from .drive import PowerCut
from .ledger import Place
from .machines import NODES, zone_of
from .output import say
from .soak import Soak
from .topics import WRITTEN

RETRY_S = 5


@dataclass(frozen=True)
class Victims:
    lost: tuple[int, int]
    lagging: int


def can_recover(binary: str) -> bool:
    return subprocess.run([binary, "cluster", "recover", "--help"], stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=60).returncode == 0


def choose_victims(placements: Collection[set[int]], voters: set[int], rng: random.Random) -> Victims:
    """The three nodes have all replicas of some partition, and the metadata keeps its majority."""
    choices = []
    for lost in itertools.combinations(NODES, 2):
        if zone_of(lost[0]) != zone_of(lost[1]) and 2 * len(voters.difference(lost)) > len(voters):
            choices += [Victims(lost, lagging) for lagging in NODES if lagging not in lost and {*lost, lagging} in placements]

    check(bool(choices), f"no two nodes can be lost without the majority of the metadata voters {sorted(voters)}")
    return rng.choice(choices)


def lose_two_disks(soak: Soak, rng: random.Random) -> Counter[str]:
    machines = soak.machines
    soak.settle()
    soak.stop_clients()
    soak.heal()
    soak.wait(machines.is_fully_replicated, "all replicas are equal")

    replicas = {Place(row["topic"], row["partition"]): set(row["replicas"]) for row in soak.ask("cluster", "partitions")}
    voters = {row["id"] for row in soak.ask("node", "list") if row["votes"]}
    victims = choose_victims(list(replicas.values()), voters, rng)
    loss_floors = {place: account.acknowledged for place, account in soak.ledger.accounts.items() if replicas[place].issuperset(victims.lost)}
    say(f"  node {victims.lagging} falls behind, and then the nodes {victims.lost} lose their disks, and {len(loss_floors)} partitions their majority")

    doomed = [place for place in loss_floors if place.topic in WRITTEN and victims.lagging in replicas[place]]
    destroy(soak, victims, doomed)
    soak.wait(lambda: are_offline(soak, loss_floors, victims), "the partitions that have lost their majority are offline")
    recover(soak)

    soak.wait(machines.is_fully_replicated, "all replicas are equal")
    audit = soak.read_back(loss_floors)
    check(audit.excused_records >= len(doomed), f"{len(doomed)} partitions had records only on the lost disks, but only {audit.excused_records} records are gone")

    soak.start_clients()
    return Counter({"recovered partitions": len(loss_floors), "records that a recovery was allowed to lose, and lost": audit.excused_records})


def destroy(soak: Soak, victims: Victims, doomed: Collection[Place]) -> None:
    """Each doomed partition first acknowledges a record that only the two disks have."""
    machines = soak.machines
    soak.start_clients(with_groups=False)
    soak.run_for(RETRY_S)
    machines.cut_power([victims.lagging], PowerCut())

    accounts = soak.ledger.accounts
    sent = {place: accounts[place].sent for place in doomed}
    soak.wait(lambda: all(accounts[place].acknowledged > sent[place] for place in doomed), "the lagging node has missed a record of each partition")

    machines.cut_power(victims.lost, PowerCut())
    soak.stop_clients()
    for node in victims.lost:
        machines.disks[node].format()
    machines.power_on([victims.lagging, *victims.lost])


def are_offline(soak: Soak, places: Collection[Place], victims: Victims) -> bool:
    """Also waits until the cluster reaches all survivors, so that the recovery can use their replicas."""
    nodes = soak.machines.try_ask("node", "list") or []
    if not {row["id"] for row in nodes if row["alive"]}.issuperset(set(NODES).difference(victims.lost)):
        return False

    rows = soak.machines.try_ask("cluster", "partitions") or []
    return {Place(row["topic"], row["partition"]) for row in rows if row["leader"] is None} == set(places)


def recover(soak: Soak) -> None:
    """The command can be repeated, and has nothing to do until the cluster has learned of the new disks."""

    def has_recovered() -> bool:
        done = soak.machines.attempt("cluster", "recover", "--accept-loss")
        with (soak.directory / "recover.log").open("a") as log:
            log.write(f"{done.stdout}{done.stderr}exit code {done.returncode}\n")

        check(done.returncode != 2, f"floe cluster recover has refused its arguments: {done.stderr.strip()}")
        status = soak.machines.try_status()
        return done.returncode == 0 and bool(status) and not status["without_leader"]

    soak.wait(has_recovered, "floe cluster recover has given every partition a leader", pause_s=RETRY_S)
    soak.heal()
