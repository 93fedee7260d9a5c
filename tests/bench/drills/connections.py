"""Connects 18,000 couriers to one node of three, restarts that node, and checks that all of them return.

The nodes have their default limits and failure timeouts. `FLOE_DRILL_COUNT` sets another number of couriers.
"""

import os
import resource
import subprocess
import time
from collections.abc import Callable

from launcher.cluster import Cluster, check, until

from . import couriers, figures
from .scale import ADMIN, PASSWORD

COUNT = int(os.environ.get("FLOE_DRILL_COUNT", "18000"))
TOPIC, STEADY_S = "positions", 3


def plain(cluster: Cluster) -> None:
    """18,000 couriers on one node reconnect after its restart (requires 20,000 open files)"""
    restart_under_load(cluster, [], limit_s=40)


def secured(cluster: Cluster) -> None:
    """the same with TLS and SCRAM, and a record every 5 s"""
    files = cluster.directory / "secrets"
    for what in (["ca"], ["node", "--id", "1,2,3", "--cluster", "drill"]):
        subprocess.run([cluster.binary, "cert", *what, "--dir", files], check=True, capture_output=True, timeout=60)
    (files / "user").write_text(f"{ADMIN}:{PASSWORD}")
    (files / "password").write_text(PASSWORD)
    cluster.settings += [f"tls.cert={files}/node-1-2-3.pem", f"tls.key={files}/node-1-2-3.key"]
    cluster.settings += [f"tls.ca={files}/ca.pem", "tls.peer=required", "tls.kafka=required", "tls.client=required"]
    cluster.settings += ["access.closed=true", f"access.first_user_file={files}/user"]
    cluster.client_options = ["--ca", f"{files}/ca.pem", "--user", ADMIN, "--password-file", f"{files}/password"]
    options = ["-interval=5s", f"-ca={files}/ca.pem", f"-user={ADMIN}", f"-password={PASSWORD}"]
    restart_under_load(cluster, options, limit_s=120)


def leaders(cluster: Cluster) -> list[tuple[int, int]]:
    """The leader and its epoch for each partition."""
    return [(row["leader"], row["leader_epoch"]) for row in cluster.ask("topic", "describe", TOPIC)["partitions"]]


def restart_under_load(cluster: Cluster, options: list[str], limit_s: float) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    check(files_max >= COUNT + 2000, f"this drill needs a hard limit of {COUNT + 2000:,} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    program = couriers.build(cluster.directory)
    cluster.start(1, 2, 3)
    until(lambda: cluster.try_ask("topic", "list") is not None, "the cluster accepts commands")
    cluster.run("topic", "create", TOPIC, "--partitions", 12)
    cluster.run("cluster", "elect")
    controller, before = cluster.status()["controller"], leaders(cluster)
    node = controller % 3 + 1
    own = [partition for partition, (leader, _) in enumerate(before) if leader == node]
    command = [str(program), f"-address={cluster.address(node, 'kafka')}", f"-count={COUNT}", *options]
    empty_bytes = figures.resident_bytes(cluster.nodes[node].pid)
    with couriers.running(command, TOPIC, own) as counters:
        await_all(counters, "after the start", limit_s)
        grown_bytes = figures.resident_bytes(cluster.nodes[node].pid) - empty_bytes
        figures.say(f"node {node} takes {grown_bytes / COUNT / 1000:.1f} KB per courier, including cached records")
        check(leaders(cluster) == before, "the arrival of the couriers caused an election")
        cluster.stop(node)
        until(lambda: counters().served == 0, "every courier has lost its connection", limit_s)
        cluster.launch(node)
        await_all(counters, "after the restart", limit_s)
        asked = [cluster.binary, "topic", "list", "--server", cluster.address(node), *cluster.client_options]
        done = subprocess.run(asked, capture_output=True, check=False, timeout=60)
        check(done.returncode == 0, f"node {node} does not serve the command line")
        returned, acknowledged = leaders(cluster), counters().acknowledged
    others = [partition for partition in range(len(before)) if partition not in own]
    check(all(returned[at] == before[at] for at in others), f"an election on another node: {before}, then {returned}")
    check(cluster.status()["controller"] == controller, "the controller has changed")
    epochs = max(returned[at][1] - before[at][1] for at in own)
    figures.say(f"no election on the other nodes; the leader epochs of node {node} rose by at most {epochs}")
    found = cluster.ask("bench", "consume", "--topic", TOPIC)["records"]
    check(found >= acknowledged, f"{found:,} records exist, but {acknowledged:,} were acknowledged")
    check(leaders(cluster) == returned, "the departure of the couriers caused an election")


def await_all(counters: Callable[[], couriers.Counters], when: str, limit_s: float) -> None:
    """Waits until every courier has written a record, and checks that they then stay connected."""
    begun = time.monotonic()
    try:
        until(lambda: counters().served == COUNT, f"all couriers have written a record {when}", limit_s)
    finally:
        first, reached = counters(), time.monotonic()
        figures.say(f"{first.served:,} couriers served {reached - begun:.1f} s {when}; {first.connects:,} connects")
    time.sleep(STEADY_S)
    last = counters()
    rate = (last.acknowledged - first.acknowledged) / (time.monotonic() - reached)
    figures.say(f"they then wrote {rate:,.0f} records/s")
    check((last.served, last.connects) == (COUNT, first.connects), "a courier lost its connection")
