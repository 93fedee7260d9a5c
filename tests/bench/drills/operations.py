"""Drills for upgrades, node replacement and full disks. No produce request may fail, and no record may be lost."""

import itertools
import os
import subprocess
import time

from launcher.cluster import LIMIT_S, LIVE_TOPIC, Cluster, check, until

QUIET_S = 20


def upgrade(cluster: Cluster) -> None:
    """rolling upgrade from $FLOE_RELEASED_BIN to this build, rollback, and second upgrade"""
    released = os.environ.get("FLOE_RELEASED_BIN")
    check(bool(released), "FLOE_RELEASED_BIN must name an earlier build; scripts/test cluster builds one in target")
    cluster.start(1, 2, 3, binary=released)
    steps = itertools.count()
    with cluster.writing("nine restarts and a feature level upgrade"):
        for binary in (cluster.binary, released, cluster.binary):
            for node in (1, 2, 3):
                cluster.stop(node)
                cluster.start(node, binary=binary)
                # Nodes of both releases must apply these metadata changes identically.
                topic = f"step-{next(steps)}"
                cluster.run("topic", "create", topic, "--partitions", 2)
                cluster.run("topic", "alter", topic, "--partitions", 3)
                until(lambda: len(set(map(cluster.layout, cluster.nodes))) == 1, "all nodes return equal metadata")
        cluster.run("cluster", "upgrade")
    print("after each restart, all nodes returned identical Metadata responses")
    cluster.check_records()
    cluster.check_logs_are_equal()


def replace(cluster: Cluster) -> None:
    """grow from one node to five, replace the first three, then kill each remaining node"""
    cluster.start(1, seeds=[1])
    with cluster.writing("1, 3, 5 and 3 nodes"):
        cluster.start(2, 3, seeds=[1])
        cluster.run("topic", "alter", LIVE_TOPIC, "--replication", 3)
        cluster.start(4, 5)
        for node in (1, 2, 3):
            if node == 3:
                cluster.start(6, seeds=[4, 5])
            cluster.run("node", "remove", node)
            cluster.stop(node)
    with cluster.writing("three kills"):
        for node in (4, 5, 6):
            cluster.kill(node)
            # Creating a topic requires a controller, and 100 groups are enough to use every coordinator.
            cluster.run("topic", "create", f"without-{node}", "--replication", 2)
            for group in range(100):
                cluster.run("group", "seek", f"group-{group}", "--topic", LIVE_TOPIC, "--to", "end")
            cluster.start(node, seeds=list(cluster.nodes))
    cluster.check_records()


def leaders(cluster: Cluster) -> None:
    """preferred leader election after a restart, and leader transfer off a full disk (requires root)"""
    cluster.give_own_disk(3)
    cluster.start(1, 2, 3)
    cluster.fill("wide", 300, 3000)
    with cluster.writing("a restart and a full disk"):
        before = cluster.count(2, "leaders")
        cluster.stop(2)
        cluster.start(2)
        took_s = until(lambda: cluster.count(2, "leaders") >= before, "node 2 leads its partitions again")
        print(f"node 2 led {before} partitions again {took_s:.1f} s after it became ready")
        with cluster.full_disk(3):
            took_s = until(lambda: cluster.count(3, "leaders") == 0, "node 3 leads no partitions")
            print(f"node 3 transferred all its leaderships {took_s:.1f} s after its disk became full")
    cluster.check_records()


def drain(cluster: Cluster) -> None:
    """drain a node with 300 partitions and 5 GB (requires 30 GB of disk space)"""
    records = 5_000_000
    cluster.start(1, 2, 3)
    cluster.fill("large", 300, records)
    cluster.start(4)
    # Let the nodes finish writing and syncing these records in the background.
    time.sleep(QUIET_S)
    os.sync()
    with cluster.writing("before") as before:
        time.sleep(QUIET_S)
    with cluster.writing("the drain") as during:
        done = subprocess.run(cluster.command("node", "drain", 3), check=False, timeout=LIMIT_S)
    check(done.returncode == 0 and cluster.count(3, "copies") == 0, "the drain did not complete")
    with cluster.writing("after") as after:
        time.sleep(QUIET_S)
    ratio = 2 * during["p99_ms"] / (before["p99_ms"] + after["p99_ms"])
    print(f"p99 during the drain is {ratio:.2f} times the mean of the p99 before and after")
    cluster.check_records()
    cluster.check_records("large", records)


def recovery(cluster: Cluster) -> None:
    """replica recovery of a restarted node that is 2 GB behind, in an idle cluster"""
    records = 2_000_000
    cluster.start(1, 2, 3)
    cluster.fill("large", 12, 12)
    cluster.stop(3)
    cluster.fill("large", 12, records)
    time.sleep(QUIET_S)
    os.sync()
    begun = time.monotonic()
    # A restarted node is ready when it has caught up.
    cluster.start(3)
    took_s = time.monotonic() - begun
    stored_mb = sum(file.stat().st_size for file in (cluster.directory / "3/data/p").rglob("*.log")) / 1e6
    check(stored_mb > 0.8 * records / 1000, f"node 3 is ready with only {stored_mb:.0f} MB")
    print(f"ready after {took_s:.1f} s: {records * 1024 / 1e6 / took_s:.0f} MB/s")


def drain_faults(cluster: Cluster) -> None:
    """drain a node while a disk fills up, the target fails and the controller fails (requires root)"""
    records = 400_000
    cluster.give_own_disk(4)
    cluster.start(1, 2, 3)
    cluster.fill("large", 100, records)
    cluster.start(4)

    def await_progress() -> None:
        before = cluster.count(3, "copies")
        check(before > 0, "the drain finished before all faults were injected")
        until(lambda: cluster.count(3, "copies") < before, "the drain makes progress")

    with cluster.writing("the drain"):
        command = subprocess.Popen(cluster.command("node", "drain", 3))
        try:
            await_progress()
            with cluster.full_disk(4):
                time.sleep(5)
            for is_target in (True, False):
                await_progress()
                victim = 4 if is_target else cluster.status()["controller"]
                cluster.kill(victim)
                time.sleep(3)
                cluster.start(victim)
            check(command.wait(LIMIT_S) == 0 and cluster.count(3, "copies") == 0, "the drain did not complete")
        finally:
            command.kill()
    cluster.check_records()
    cluster.check_records("large", records)


def restart(cluster: Cluster) -> None:
    """restart all nodes of a cluster with 1,150 partitions"""
    partitions = 1150
    cluster.start(1, 2, 3)
    cluster.fill("wide", partitions, 100_000)
    for name, end in (("SIGKILL", cluster.kill), ("SIGTERM", cluster.stop)):
        for node in (1, 2, 3):
            end(node)
        begun = time.monotonic()
        cluster.start(1, 2, 3)
        ready_s = time.monotonic() - begun
        cluster.fill("wide", partitions, partitions)
        print(
            f"after {name}: ready in {ready_s:.1f} s, a record in every partition in {time.monotonic() - begun:.1f} s"
        )
