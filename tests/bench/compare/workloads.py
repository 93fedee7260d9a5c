"""What is measured, in this order, on a cluster that has the machine to itself and is warm."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from . import queues
from .machine import cpu_s, memory_mb, settle
from .tools import ToolFailed, Transacted, parse_produced
from .turn import KIB, WARM_TOPIC, Turn

LARGE_BATCHES = ("batch.size=131072", "linger.ms=20")
# Synced acknowledgements are slower.
SYNCED_DIVISOR = 5
IDLE_BEFORE_S, IDLE_S = 15, 20
# The general warm-up does not run the code of Kafka's transaction coordinator.
TRANSACTIONS_WARM_UP_S, TRANSACTIONS_S = 20, 10


@dataclass(frozen=True)
class Workload:
    key: str
    measure: Callable[[Turn], None]
    # Whether Kafka is measured with synced acknowledgements too.
    has_synced: bool = False
    # It ends nodes, and new ones are cold: nothing else is measured after it.
    ends_nodes: bool = False


def produce(partitions: int, records: int, size: int = KIB, settings: Sequence[str] = ()) -> Callable[[Turn], None]:
    """As fast as the client can."""
    name = f"produce {'1 KiB' if size == KIB else f'{size} B'}, {partitions:,} partition{'s' if partitions > 1 else ''}"

    def measure(turn: Turn) -> None:
        count = records // SYNCED_DIVISOR if turn.is_synced else records
        topic = turn.create_topic(f"produce-{size}-{partitions}" + ("-large" if settings else ""), partitions)
        written = turn.produce(topic, count, size, warm=count // 4, settings=settings)
        turn.record(
            name + (", batches of 128 KiB" if settings else ""), "records/s", written.said.records_per_s, written
        )

    return measure


def _latency(turn: Turn, name: str, rate: int, settings: Sequence[str] = ()) -> None:
    """14 seconds, of which the first 3 do not count."""
    topic = turn.create_topic(f"latency-{rate}", 12)
    written = turn.produce(topic, 14 * rate, KIB, rate=rate, warm=3 * rate, settings=settings)
    turn.record(f"{name}, p50", "ms", written.said.p50_ms, written)
    turn.record(f"{name}, p99", "ms", written.said.p99_ms, written)


def latency(turn: Turn) -> None:
    _latency(turn, "latency at 1,000 records/s", 1000, ["linger.ms=0"])


def latency_at_half(turn: Turn) -> None:
    _latency(turn, "latency at half of Kafka's maximum", turn.findings.half_of_kafkas_maximum())


def _transact(turn: Turn, producers: int) -> Transacted:
    """Each transaction writes one record to each of three partitions. A read_committed consumer counts them."""
    topic = turn.create_topic(f"transactions-{producers}", 3)
    settle(turn.cluster.directory)
    said = turn.tools.transact(topic, producers, TRANSACTIONS_WARM_UP_S, TRANSACTIONS_S)
    turn.findings.records_missing_or_double[turn.cluster.name] += abs(said.written - said.read)
    return said


def transaction_latency(turn: Turn) -> None:
    said = _transact(turn, 1)
    turn.record("transaction over 3 partitions, p50", "ms", said.p50_ms)
    turn.record("transaction over 3 partitions, p99", "ms", said.p99_ms)


def transaction_rate(turn: Turn) -> None:
    turn.record("16 transactional producers", "transactions/s", _transact(turn, 16).transactions_per_s)


def start(turn: Turn) -> None:
    turn.record("cold start to the first acknowledgement", "s", turn.cold_start_s)


def memory(turn: Turn) -> None:
    turn.record(f"memory after {turn.sent.total():,} records of 1 KiB", "MB", memory_mb(turn.nodes()))


def consume(turn: Turn) -> None:
    """Reads what the warm-up has written, the first time to warm up."""
    records = turn.sent[WARM_TOPIC]
    turn.tools.consume(WARM_TOPIC, records)
    before = cpu_s(turn.nodes())
    read, records_per_s = turn.tools.consume(WARM_TOPIC, records)
    used = cpu_s(turn.nodes()) - before
    if read < records:
        raise ToolFailed(f"{read:,} of {records:,} records were read")
    turn.record("consume 1 KiB, 12 partitions", "records/s", records_per_s, cpu_s_per_gb=used / (read * KIB / 1e9))


def idle(turn: Turn) -> None:
    if f"produce-{KIB}-1000" not in turn.sent:
        topic = turn.create_topic("idle", 1000)
        turn.produce(topic, 20_000, KIB, options=["--key-distribution", "random", "--record-key-range", 100_000])
    time.sleep(IDLE_BEFORE_S)
    nodes = turn.nodes()
    before = cpu_s(nodes)
    time.sleep(IDLE_S)
    turn.record("idle, 1,000 partitions: CPU", "% of a core", (cpu_s(nodes) - before) / IDLE_S * 100)
    turn.record("idle, 1,000 partitions: memory", "MB", memory_mb(nodes))


def failover(turn: Turn) -> None:
    """A record each 5 ms to one partition while its leader is killed: the longest wait is that for the next leader."""
    topic = turn.create_topic("failover", 1)
    # The tool writes a line a second. Its warm-up covers the question who leads.
    options = ["--reporting-interval", 1000]
    command = turn.tools.producer(topic, 3000, 100, rate=200, warm=1000, options=options)
    turn.sent[topic] += 3000
    lines, killed = [], 0
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, text=True
    ) as tool:
        assert tool.stdout
        try:
            for line in tool.stdout:
                lines.append(line)
                if len(lines) == 2:
                    killed = turn.tools.leader(topic)
                if len(lines) == 8:
                    os.kill(turn.cluster.processes()[killed], signal.SIGKILL)
        finally:
            tool.kill()
    said = parse_produced("".join(lines))
    if turn.tools.leader(topic) == killed:
        raise ToolFailed("the leader was not killed")
    turn.record("kill -9 of a leader to the next acknowledgement", "ms", said.max_ms)
    turn.cluster.start()
    turn.await_replicas()


WORKLOADS = (
    Workload("start", start),
    Workload("memory", memory),
    Workload("produce-1", produce(1, 120_000), has_synced=True),
    Workload("produce-12", produce(12, 300_000), has_synced=True),
    Workload("produce-100", produce(100, 300_000), has_synced=True),
    Workload("produce-1000", produce(1000, 200_000), has_synced=True),
    Workload("produce-100-bytes", produce(12, 1_000_000, size=100)),
    Workload("large-batches-1", produce(1, 400_000, settings=LARGE_BATCHES)),
    Workload("large-batches-12", produce(12, 400_000, settings=LARGE_BATCHES)),
    Workload("latency", latency, has_synced=True),
    Workload("latency-half", latency_at_half),
    Workload("consume", consume),
    Workload("idle", idle),
    Workload("transaction-latency", transaction_latency),
    Workload("transaction-rate", transaction_rate),
    Workload("failover", failover, ends_nodes=True),
)
QUEUE_WORKLOADS = (
    Workload("queue-drain", queues.drain),
    Workload("queue-single", queues.single),
    Workload("queue-latency", queues.latency),
    Workload("queue-slow", queues.slow),
    Workload("queue-ordered-drain", queues.ordered_drain),
    Workload("queue-ordered-slow", queues.ordered_slow),
    Workload("queue-failover", queues.failover, ends_nodes=True),
)
# Kafka is overloaded at this rate on a small machine, so the ratio would mislead. It runs only with --only.
ON_REQUEST = ("latency-half",)
QUICK = ("produce-12", "produce-100", "produce-1000")
