"""Grows every kind of state to its limit on one node, and checks that the node stays within `limits.memory`.

One node is the worst case, because it holds every replica and runs every coordinator. `FLOE_DRILL_DIVISOR=N` divides
the budgets and the loads by N, which can be up to 8, for a quick run.
"""

import asyncio
import itertools
import os
import re
import resource
import shutil
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from launcher.cluster import Cluster, check, until

from . import figures, kafka_records, kafka_wire, memory
from .kafka_records import PRODUCE, PRODUCE_VERSION
from .kafka_wire import Connection, Response, array, blob, string
from .scale import ADMIN, PASSWORD, create_admin

DIVISOR = int(os.environ.get("FLOE_DRILL_DIVISOR", "1"))
BOUND_MIB, NODE, MIB = 512, 1, 1 << 20
# The limit that the node derives from the bound.
REPLICAS = 2048
# The budgets that the node derives from the bound. A reduced run sets a part of each.
BUDGETS = {
    "topics_memory": 4 * MIB,
    "access_memory": 8 * MIB,
    "groups_memory": 16 * MIB,
    "offsets_memory": 16 * MIB,
    "transactions_memory": 8 * MIB,
    "producer_state_memory": 32 * MIB,
    "aborted_transactions_memory": 16 * MIB,
}
# The labels in the metrics of the budgets that the drill fills and that must still be full after a restart.
KINDS = (
    "replicas",
    "topics_bytes",
    "access_bytes",
    "groups_bytes",
    "offsets_bytes",
    "transactions_bytes",
    "producer_state_bytes",
    "aborted_transactions_bytes",
)
FULL = 0.85
# Most replicas are written to, because only then do they take their full memory.
PARTITIONS, SMALL_TOPICS, WRITES = 2000 // DIVISOR, 32 // DIVISOR, 200 // DIVISOR
LONG_KEYS, KEY_BYTES = 40_000 // DIVISOR, 8 << 10
# The node accepts 4,096.
CONNECTIONS = 4080 // DIVISOR
TOPIC, TABLE, GROUP = "records", "table", "existing"
CLIENTS, STEP_LIMIT_S = 8, 600
# So many refusals in a row show that each of the eight coordinators is full.
REFUSALS = 100
ALTER_CONFIGS = 33
INVALID_COMMIT_OFFSET_SIZE, INVALID_REQUEST, POLICY_VIOLATION, GROUP_MAX_SIZE_REACHED = 28, 42, 44, 81

# Sends the request with this number, and returns its error code.
Request = Callable[[Connection, int], int]


def fill_all(cluster: Cluster) -> None:
    """memory and socket buffers with a bound of 512 MiB while every budget is full, and after a crash"""
    check(shutil.which("ss") is not None, "this drill needs ss (apt-get install iproute2)")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    check(files_max >= 4 * CONNECTIONS, f"this drill needs a hard limit of {4 * CONNECTIONS} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    cluster.settings += [f"limits.memory={BOUND_MIB}MiB", "groups.initial_rebalance_delay=0s"]
    # Refused commits leave empty groups, which must be gone before the budget for groups is filled.
    cluster.settings.append("topics.retention_check=2s")
    if DIVISOR > 1:
        cluster.settings.append(f"limits.replicas_per_node={REPLICAS // DIVISOR}")
        cluster.settings += [f"limits.{name}={limit // DIVISOR}" for name, limit in BUDGETS.items()]
    goals = figures.Goals()
    with measured(cluster, goals, "before the crash"):
        cluster.run("topic", "create", TOPIC, "--partitions", PARTITIONS)
        cluster.run("topic", "create", TABLE, "--partitions", 1, "--set", "key.index.enable=true")
        create_admin(cluster)
        with closing(connect(cluster)) as link:
            check(join(link, GROUP, 0) == 0, "the first group was refused")
        steps = (topics, busy_replicas, access, aborts, producers, offsets, transactional_ids, long_keys, groups)
        for step in (*steps, waiting_sockets):
            timed(cluster, step)
        check_full(cluster)
    cluster.kill(NODE)
    with measured(cluster, goals, "after the crash"):
        check_full(cluster)
        until(lambda: cluster.try_ask("get", TABLE, long_key(LONG_KEYS - 1)) is not None, "the last long key is read")
        timed(cluster, waiting_sockets)
        with closing(connect(cluster)) as link:
            check(join(link, GROUP, 0) == 0, "an existing group cannot gain a member")
            check(commit(link, "offsets-0", 1) == 0, "an existing group cannot commit")
        cluster.run("topic", "delete", "small-0")
    goals.check()


def idle_replicas(cluster: Cluster) -> None:
    """memory with a bound of 512 MiB and as many idle replicas as the node accepts, and after a crash"""
    cluster.settings.append(f"limits.memory={BOUND_MIB}MiB")
    goals = figures.Goals()
    with measured(cluster, goals, "before the crash"):
        for number in range(8):
            cluster.run("topic", "create", f"idle-{number}", "--partitions", REPLICAS // 8)
        check(usage(cluster)["replicas"] == 1, f"the limit is not {REPLICAS} replicas")
        check(cluster.try_ask("topic", "create", "further") is None, "a topic beyond the limit was accepted")
    cluster.kill(NODE)
    with measured(cluster, goals, "after the crash"):
        until(lambda: cluster.count(NODE, "copies") >= REPLICAS, "every replica is open")
        cluster.run("topic", "delete", "idle-0")
    goals.check()


@contextmanager
def measured(cluster: Cluster, goals: figures.Goals, when: str) -> Iterator[None]:
    """Starts the node, and compares its peak memory until the end of the `with` block with the bound."""
    cluster.launch(NODE, seeds=[NODE])
    pid = cluster.nodes[NODE].pid
    with figures.sampling(lambda: (figures.resident_bytes(pid), socket_bytes(cluster)), 0.25) as samples:
        ready_s = until(lambda: cluster.is_ready(NODE), "the node is ready", 300)
        figures.say(f"the node was ready after {ready_s:.1f} s, with a peak of {memory.peak_mib(pid):.0f} MiB")
        yield
    figures.say(f"{when}, the sockets held up to {max(sockets for _, sockets in samples) / MIB:.0f} MiB")
    # The kernel records a peak of the process that falls between two samples.
    peak_mib = max(max(map(sum, samples)) / MIB, memory.peak_mib(pid))
    goals.at_most(f"peak of resident memory plus socket buffers {when}", peak_mib, BOUND_MIB, "MiB")


def socket_bytes(cluster: Cluster) -> int:
    """The kernel's memory for the receive and send queues of the node's client sockets."""
    ports = (cluster.address(NODE, listener).split(":")[1] for listener in ("kafka", "client"))
    wanted = " or ".join(f"sport = :{port}" for port in ports)
    listing = subprocess.run(["ss", "-tmnH", wanted], capture_output=True, text=True, check=True, timeout=60).stdout
    return sum(map(int, re.findall(r"(?:\(r|,w)(\d+)", listing)))


def timed(cluster: Cluster, step: Callable[[Cluster], None]) -> None:
    begun, pid = time.monotonic(), cluster.nodes[NODE].pid
    step(cluster)
    resident = f"{figures.resident_bytes(pid) / MIB:.0f} MiB resident, peak {memory.peak_mib(pid):.0f} MiB"
    figures.say(f"{step.__name__.replace('_', ' ')}: {time.monotonic() - begun:.0f} s, {resident}")


def usage(cluster: Cluster) -> dict[str, float]:
    """The used part of each budget."""
    rows = re.findall(r'floe_budget_(used|limit)\{kind="(\w+)"\} (\S+)', cluster.http(NODE, "metrics").decode())
    values = {(name, kind): float(value) for name, kind, value in rows}
    return {kind: value / max(values["limit", kind], 1) for (name, kind), value in values.items() if name == "used"}


def check_full(cluster: Cluster) -> None:
    try:
        until(lambda: all(usage(cluster).get(kind, 0) >= FULL for kind in KINDS), "every budget is full", 60, 1)
    finally:
        figures.say("budgets: " + ", ".join(f"{kind} {part:.0%}" for kind, part in usage(cluster).items()))

    def is_reported() -> bool:
        doctor = subprocess.run(cluster.command("doctor"), capture_output=True, text=True, check=False, timeout=60)
        return "limits.groups_memory" in doctor.stdout

    until(is_reported, "floe doctor reports the budgets", 60, 1)


def connect(cluster: Cluster) -> Connection:
    link = Connection(cluster.address(NODE, "kafka"))
    link.authenticate(ADMIN, PASSWORD)
    return link


def in_parallel(cluster: Cluster, work: Callable[[Connection, int], None]) -> None:
    def run(client: int) -> None:
        with closing(connect(cluster)) as link:
            work(link, client)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(run, range(CLIENTS)))


def until_refused(cluster: Cluster, request: Request, refusal: int) -> None:
    """Sends requests with ascending numbers until the node refuses all of them."""
    numbers, deadline = itertools.count(), time.monotonic() + STEP_LIMIT_S

    def work(link: Connection, _: int) -> None:
        refused = 0
        while refused < REFUSALS:
            code = request(link, next(numbers))
            check(code in (0, refusal), f"Kafka error {code}, but only {refusal} was expected")
            check(time.monotonic() < deadline, f"the node still accepts requests after {STEP_LIMIT_S} s")
            refused = refused + 1 if code else 0

    in_parallel(cluster, work)


def topics(cluster: Cluster) -> None:
    def create(link: Connection, name: str, partitions: int) -> int:
        topic = string(name) + struct.pack(">ih", partitions, 1) + array([]) + array([])
        response = link.call(kafka_wire.CREATE_TOPICS, 2, array([topic]) + struct.pack(">i?", 120_000, False))
        response.take(8 + len(string(name)))
        return response.integer(2)

    def lengthen_setting(link: Connection, number: int) -> int:
        replicas = ",".join(f"{partition}:1" for partition in range(4000))
        settings = [string(f"{of}.replication.throttled.replicas") + string(replicas) for of in ("leader", "follower")]
        topic = b"\2" + string(f"small-{number % SMALL_TOPICS}") + array(settings)
        response = link.call(ALTER_CONFIGS, 0, array([topic]) + b"\0")
        response.take(8)
        return response.integer(2)

    with closing(connect(cluster)) as link:
        check(all(create(link, f"small-{number}", 1) == 0 for number in range(SMALL_TOPICS)), "a topic was refused")
        until_refused(cluster, lambda link, number: create(link, f"filler-{number}", 1), INVALID_REQUEST)
        codes = {lengthen_setting(link, number) for number in range(SMALL_TOPICS)}
    check(codes == {0, INVALID_REQUEST}, f"the long settings got the Kafka errors {codes}")


def access(cluster: Cluster) -> None:
    def create_acls(link: Connection, number: int) -> int:
        topic, literal, read, allow = b"\2", b"\3", b"\3", b"\3"
        names = (f"name-{number}-{index}".ljust(100, "x") for index in range(4))
        acls = [topic + string(name) + literal + string(f"User:{name}") + string("*") + read + allow for name in names]
        response = link.call(kafka_wire.CREATE_ACLS, 1, array(acls))
        response.take(8)
        return response.integer(2)

    until_refused(cluster, create_acls, INVALID_REQUEST)


def all_partitions(of_partition: bytes, count: int = PARTITIONS) -> bytes:
    """A list of one topic, in which each partition's index is followed by the same bytes."""
    return array([string(TOPIC) + array([struct.pack(">i", index) + of_partition for index in range(count)])])


def init_producer(link: Connection, transactional_id: bytes) -> Response:
    return link.retried(kafka_wire.INIT_PRODUCER_ID, 0, transactional_id + struct.pack(">i", 600_000), 4)


def produce_everywhere(link: Connection, transactional_id: bytes, batch: bytes) -> bool:
    """Returns whether every partition has accepted the batch."""
    body = transactional_id + struct.pack(">hi", -1, 10_000) + all_partitions(blob(batch))
    response = link.call(PRODUCE, PRODUCE_VERSION, body)
    response.take(8 + len(string(TOPIC)))
    return all(response.take(22)[4:6] == b"\0\0" for _ in range(PARTITIONS))


def busy_replicas(cluster: Cluster) -> None:
    """Each write is a Raft entry of its own, because it waits for the previous one."""
    no_id = struct.pack(">h", -1)
    with closing(connect(cluster)) as link:
        for _ in range(WRITES):
            check(produce_everywhere(link, no_id, kafka_records.batch(b"x")), "a write was refused")


def is_filled(cluster: Cluster, kind: str, deadline: float) -> bool:
    """Whether a refused write is due to the budget. Otherwise the caller tries again."""
    check(time.monotonic() < deadline, f"{kind} is not full after {STEP_LIMIT_S} s")
    return usage(cluster)[kind] >= FULL


def aborts(cluster: Cluster) -> None:
    deadline = time.monotonic() + STEP_LIMIT_S

    def abort_until_refused(link: Connection, name: bytes) -> None:
        initialized = init_producer(link, name)
        initialized.check("initialize a transactional id")
        producer, partitions = initialized.take(10), all_partitions(b"")
        for sequence in itertools.count():
            body = name + producer + partitions
            link.retried(kafka_wire.ADD_PARTITIONS_TO_TXN, 0, body, 16 + len(string(TOPIC))).check("add partitions")
            is_written = produce_everywhere(link, name, kafka_records.batch(b"x", producer, sequence, True))
            link.retried(kafka_wire.END_TXN, 0, name + producer + b"\0", 4).check("abort")
            if not is_written or time.monotonic() > deadline:
                return

    def work(link: Connection, client: int) -> None:
        while not is_filled(cluster, "aborted_transactions_bytes", deadline):
            abort_until_refused(link, string(f"aborting-{client}"))

    in_parallel(cluster, work)


def producers(cluster: Cluster) -> None:
    deadline, no_id = time.monotonic() + STEP_LIMIT_S, struct.pack(">h", -1)

    def work(link: Connection, _: int) -> None:
        while True:
            initialized = init_producer(link, no_id)
            initialized.check("initialize a producer")
            is_written = produce_everywhere(link, no_id, kafka_records.batch(b"x", initialized.take(10), 0))
            if (not is_written or time.monotonic() > deadline) and is_filled(cluster, "producer_state_bytes", deadline):
                return

    in_parallel(cluster, work)


def transactional_ids(cluster: Cluster) -> None:
    def create(link: Connection, number: int) -> int:
        return init_producer(link, string(f"id-{number}".ljust(100, "x"))).integer(2)

    until_refused(cluster, create, POLICY_VIOLATION)


def commit(link: Connection, group: str, partitions: int) -> int:
    """Commits offsets without joining the group."""
    committed = all_partitions(struct.pack(">q", 0) + string("m" * 100), partitions)
    body = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">q", -1) + committed
    return link.retried(kafka_wire.OFFSET_COMMIT, 2, body, 12 + len(string(TOPIC))).integer(2)


def offsets(cluster: Cluster) -> None:
    def commit_new(link: Connection, number: int) -> int:
        # Even a refused commit creates its group, so the last groups may find the budget for groups full.
        code = commit(link, f"offsets-{number}", 100 // DIVISOR)
        return INVALID_COMMIT_OFFSET_SIZE if code == GROUP_MAX_SIZE_REACHED else code

    until_refused(cluster, commit_new, INVALID_COMMIT_OFFSET_SIZE)


def join_body(group: str, user_data_bytes: int) -> bytes:
    subscription = blob(struct.pack(">h", 0) + array([string(TOPIC)]) + blob(b"u" * user_data_bytes))
    protocols = string("consumer") + array([string("range") + subscription])
    # With a short rebalance timeout, a group does not wait long for its earlier members.
    return string(group) + struct.pack(">ii", kafka_wire.SESSION_MS, 1000) + string("") + protocols


def join(link: Connection, group: str, user_data_bytes: int) -> int:
    """Joins a group, and stays in it until the session expires."""
    joined = link.retried(kafka_wire.JOIN_GROUP, 1, join_body(group, user_data_bytes), 0)
    if code := joined.integer(2):
        return code
    generation, _protocol, _leader, member = joined.take(4), joined.string(), joined.string(), joined.string()
    assignments = array([string(member) + blob(b"")])
    return link.call(kafka_wire.SYNC_GROUP, 0, string(group) + generation + string(member) + assignments).integer(2)


def groups(cluster: Cluster) -> None:
    sizes = (0, 0, 0, 20_000 // DIVISOR)
    until_refused(cluster, lambda link, n: join(link, f"group-{n}", sizes[n % len(sizes)]), GROUP_MAX_SIZE_REACHED)


def long_key(number: int) -> str:
    return f"{number:08}".rjust(KEY_BYTES, "k")


def long_keys(cluster: Cluster) -> None:
    command = cluster.command("produce", TABLE, "--key-separator", "=", "--compression", "lz4")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as producer:
        assert producer.stdin is not None
        producer.stdin.writelines(f"{long_key(number)}=v\n" for number in range(LONG_KEYS))
    check(producer.returncode == 0, "the long keys were not written")
    until(lambda: cluster.try_ask("get", TABLE, long_key(LONG_KEYS - 1)) is not None, "the long keys are indexed")


def waiting_sockets(cluster: Cluster) -> None:
    """All connections send their requests at once, so most of them wait in their sockets."""
    batch = kafka_records.batch(os.urandom(memory.BATCH_BYTES))

    async def produce(client: memory.Client, partition: int) -> int:
        for _ in range(memory.REQUESTS_PER_CONNECTION):
            head = kafka_records.produce_head(TOPIC, partition, len(batch))
            await client.send(PRODUCE, PRODUCE_VERSION, head + batch)
        responses = [await client.receive() for _ in range(memory.REQUESTS_PER_CONNECTION)]
        return sum(kafka_records.produced(response)[0] != 0 for response in responses)

    async def flood() -> int:
        async with memory.connections(cluster.address(NODE, "kafka"), CONNECTIONS) as clients:
            return sum(await asyncio.gather(*(produce(one, at % PARTITIONS) for at, one in enumerate(clients))))

    failed = asyncio.run(asyncio.wait_for(flood(), STEP_LIMIT_S))
    check(failed == 0, f"{failed} produce requests failed")
