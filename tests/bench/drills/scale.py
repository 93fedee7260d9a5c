"""The cost of creating topics, consumer groups, users and ACLs as their number grows."""

import os
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from launcher.cluster import Cluster, check, until

from . import figures
from .kafka_wire import Connection

COUNT = int(os.environ.get("FLOE_DRILL_COUNT", "10000"))
ROUNDS, CLIENTS = 10, 32
LIMIT_S, GROWTH_MAX = 60, 2
IDLE_CPU_S = 0.1
EXISTING_TOPIC = "existing"
ADMIN, PASSWORD = "admin", "only-for-this-drill"

# A client has a connection to every node, by node id.
Client = dict[int, Connection]


def topics(cluster: Cluster) -> None:
    """creating 10,000 topics, one per request"""
    measure(cluster, "topics", lambda client, number: any_node(client, number).create_topic(f"topic-{number}"))


def groups(cluster: Cluster) -> None:
    """creating 10,000 consumer groups, each with a member and a committed offset"""

    def create(client: Client, number: int) -> None:
        coordinator = any_node(client, number).find_coordinator(f"group-{number}")
        client[coordinator].create_group(f"group-{number}", EXISTING_TOPIC)

    cluster.settings.append("groups.initial_rebalance_delay=0s")
    measure(cluster, "groups", create)


def users(cluster: Cluster) -> None:
    """creating 10,000 users, one per request"""
    measure(cluster, "users", lambda client, number: any_node(client, number).create_user(f"user-{number}"), True)


def acls(cluster: Cluster) -> None:
    """creating 10,000 ACLs, one per request"""
    measure(cluster, "ACLs", lambda client, number: any_node(client, number).create_acl(f"name-{number}"), True)


def any_node(client: Client, number: int) -> Connection:
    return client[number % len(client) + 1]


def cpu_s(cluster: Cluster) -> float:
    """The CPU time that all nodes have used."""
    return sum(figures.cpu_s(node.pid) for node in cluster.nodes.values())


def is_idle(cluster: Cluster) -> bool:
    before = cpu_s(cluster)
    time.sleep(1)
    return cpu_s(cluster) - before < IDLE_CPU_S


def leader_epochs(cluster: Cluster) -> list[int]:
    return [row["leader_epoch"] for row in cluster.ask("topic", "describe", EXISTING_TOPIC)["partitions"]]


def connect(cluster: Cluster, as_admin: bool) -> Client:
    client = {node: Connection(cluster.address(node, "kafka")) for node in cluster.nodes}
    if as_admin:
        for connection in client.values():
            connection.authenticate(ADMIN, PASSWORD)
    return client


def create_admin(cluster: Cluster) -> None:
    password = cluster.directory / "password"
    password.write_text(PASSWORD)
    local = ["--local", f"{cluster.directory}/1/data", "--new-password-file", str(password)]
    command = [cluster.binary, "user", "create", ADMIN, "--superuser", *local]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    check(done.returncode == 0, f"floe user create: {done.stderr.strip()}")


def measure(cluster: Cluster, what: str, create: Callable[[Client, int], None], as_admin: bool = False) -> None:
    cluster.start(1, 2, 3)
    cluster.run("topic", "create", EXISTING_TOPIC, "--partitions", 12)
    if as_admin:
        create_admin(cluster)
    # New nodes still preallocate their journals, which would make the first round look expensive.
    until(lambda: is_idle(cluster), "the nodes are idle")
    clients = [connect(cluster, as_admin) for _ in range(CLIENTS)]
    epochs, size = leader_epochs(cluster), COUNT // ROUNDS

    def work(index: int, first: int) -> None:
        for number in range(first + index, first + size, CLIENTS):
            create(clients[index], number)

    elapsed, cpu = [], []
    with ThreadPoolExecutor(CLIENTS) as pool:
        for first in range(0, size * ROUNDS, size):
            begun, cpu_before = time.monotonic(), cpu_s(cluster)
            list(pool.map(work, range(CLIENTS), [first] * CLIENTS))
            elapsed.append(time.monotonic() - begun)
            cpu.append(cpu_s(cluster) - cpu_before)
            print(f"up to {first + size:,} {what}: {elapsed[-1]:.2f} s, {cpu[-1]:.2f} s of CPU time", flush=True)
    for client in clients:
        for connection in client.values():
            connection.close()
    growth, cpu_growth = elapsed[-1] / elapsed[0], cpu[-1] / cpu[0]
    print(
        f"{size * ROUNDS:,} {what} in {sum(elapsed):.1f} s; the last {size:,} took {growth:.2f} times as long as "
        f"the first and {cpu_growth:.2f} times the CPU time",
        flush=True,
    )
    check(leader_epochs(cluster) == epochs, "an existing partition had an election")
    check(sum(elapsed) <= LIMIT_S, f"creating the {what} took more than {LIMIT_S} s")
    check(max(growth, cpu_growth) <= GROWTH_MAX, f"the last round cost more than {GROWTH_MAX} times the first")
