"""The memory that idle transactional ids take, and their expiry."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

from launcher.cluster import Cluster, check, until

from .figures import MB, Goals, resident_bytes, say
from .kafka_wire import Connection
from .scale import Client, is_idle

COUNT = int(os.environ.get("FLOE_DRILL_COUNT", "100000"))
CLIENTS, MEMORY_MB_MAX = 32, 100
TOPIC = "transactions"
# The second part of the drill restarts the nodes with this expiry.
EXPIRY_S, EXPIRY_LIMIT_S = 10, 300


def idle_ids(cluster: Cluster) -> None:
    """the memory of 100,000 idle transactional ids, each with one committed transaction, and their expiry"""
    cluster.start(1, 2, 3)
    cluster.run("topic", "create", TOPIC, "--partitions", 1)
    until(lambda: is_idle(cluster), "the nodes are idle")
    before = {node: resident_bytes(process.pid) for node, process in cluster.nodes.items()}
    begun = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda first: use_ids(cluster, range(first, COUNT, CLIENTS)), range(CLIENTS)))
    say(f"{COUNT:,} transactional ids were used in {time.monotonic() - begun:.0f} s")
    until(lambda: total(cluster, "floe_transactions_open") == 0, "all transactions are complete")
    until(lambda: total(cluster, "floe_transaction_ids") == COUNT, f"the coordinators have {COUNT:,} ids")
    until(lambda: is_idle(cluster), "the nodes are idle")
    goals = Goals()
    for node, process in cluster.nodes.items():
        grown_mb = (resident_bytes(process.pid) - before[node]) / MB
        goals.at_most(f"node {node}: additional resident memory", grown_mb, MEMORY_MB_MAX, "MB")
    expire(cluster)
    goals.check()


def use_ids(cluster: Cluster, numbers: range) -> None:
    client: Client = {node: Connection(cluster.address(node, "kafka")) for node in cluster.nodes}
    try:
        for number in numbers:
            transactional_id = f"application-{number:06}-0123456789abcdef"
            coordinator = client[1 + number % len(client)].find_transaction_coordinator(transactional_id)
            client[coordinator].commit_transaction(transactional_id, TOPIC)
    finally:
        for connection in client.values():
            connection.close()


def total(cluster: Cluster, metric: str) -> int:
    return int(sum(cluster.metrics(node)[metric] for node in cluster.nodes))


def expire(cluster: Cluster) -> None:
    """The ids must survive a restart, and must be gone soon after a restart with a short expiry."""
    restart(cluster)
    until(lambda: total(cluster, "floe_transaction_ids") == COUNT, f"the restarted nodes have {COUNT:,} ids")
    cluster.settings += [f"transactions.id_expiry={EXPIRY_S}s", "topics.retention_check=1s"]
    restart(cluster)

    def have_expired() -> bool:
        # The metric is also 0 while the coordinators are being elected, but then the list is incomplete.
        return total(cluster, "floe_transaction_ids") == 0 and cluster.try_ask("transaction", "list", "--all") == []

    seconds = until(have_expired, "all transactional ids have expired", EXPIRY_LIMIT_S, pause_s=1)
    say(f"all ids had expired {seconds:.0f} s after a restart with transactions.id_expiry={EXPIRY_S}s")
    use_ids(cluster, range(1))
    check(total(cluster, "floe_transaction_ids") == 1, "an expired id cannot be used again")


def restart(cluster: Cluster) -> None:
    for node in list(cluster.nodes):
        cluster.stop(node)
    cluster.start(1, 2, 3)
