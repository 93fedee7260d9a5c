"""The workloads of share groups. QueueLoad.java describes and runs them; each one warms up by itself."""

from pathlib import Path

from ..machine import settle
from ..tools import ToolFailed, parse_figures
from ..turn import Turn

SOURCE = Path(__file__).with_name("QueueLoad.java")
PARTITIONS = 12
# It begins the name of each row, and separates them from the rows of the table 'java'.
ROW = "queue: "


def _run(turn: Turn, workload: str) -> dict[str, float]:
    # A measurement that is repeated needs a new topic.
    topic = turn.create_topic(f"queue-{workload}-{len(turn.sent)}", PARTITIONS)
    settle(turn.cluster.directory)
    figures = parse_figures(turn.tools.program(SOURCE, topic, workload, turn.queue_seconds, *turn.nodes()))
    turn.sent[topic] += int(figures["written"])
    turn.findings.records_missing_or_double[turn.cluster.name] += int(figures["missing"] + figures["doubled"])
    if workload.startswith("ordered-") and figures["overtaken"]:
        raise ToolFailed(f"{figures['overtaken']:.0f} records of an ordered queue came after a later one with their key")
    return figures


def _rate(turn: Turn, workload: str, name: str) -> None:
    figures = _run(turn, workload)
    turn.record(ROW + name, "records/s", figures["records_per_s"], cpu_s_per_gb=figures["cpu_s_per_gb"])


def drain(turn: Turn) -> None:
    _rate(turn, "drain", "4 consumers drain a backlog")


def single(turn: Turn) -> None:
    _rate(turn, "single", "32 consumers accept single records")


def latency(turn: Turn) -> None:
    for workload, group in (("latency", "share group"), ("group-latency", "consumer group")):
        figures = _run(turn, workload)
        for percentile in ("p50", "p99"):
            turn.record(f"{ROW}delivery at 1,000 records/s, {group}, {percentile}", "ms", figures[f"{percentile}_ms"])


def slow(turn: Turn) -> None:
    figures = _run(turn, "slow")
    name = f"{ROW}the others, if one record in 1,000 takes {2 * turn.queue_seconds} s"
    # A machine that cannot sustain the offered rate shows here, and makes the percentage meaningless.
    turn.record(f"{ROW}96 consumers at 3,000 records/s, none slow", "records/s", figures["undisturbed_per_s"])
    turn.record(name, "records/s", figures["records_per_s"])
    turn.record(name, "% of their rate", 100 * figures["records_per_s"] / max(figures["undisturbed_per_s"], 1))


def _has_ordered_queues(turn: Turn) -> bool:
    """Kafka lacks the setting, and a baseline may."""
    return turn.cluster.name == "floe"


def ordered_drain(turn: Turn) -> None:
    if not _has_ordered_queues(turn):
        return

    figures = _run(turn, "ordered-drain")
    name = f"{ROW}4 consumers drain 10,000 keys"
    turn.record(f"{name}, unordered", "records/s", figures["unordered_records_per_s"], cpu_s_per_gb=figures["unordered_cpu_s_per_gb"])
    turn.record(f"{name}, ordered", "records/s", figures["records_per_s"], cpu_s_per_gb=figures["cpu_s_per_gb"])


def ordered_slow(turn: Turn) -> None:
    """Both keep the order of each key, and are offered 3,000 records/s."""
    workloads = {"group-slow": "consumer group"}
    if _has_ordered_queues(turn):
        workloads["ordered-slow"] = "ordered queue"

    for workload, readers in workloads.items():
        figures = _run(turn, workload)
        turn.record(f"{ROW}10,000 keys, none slow, {readers}", "records/s", figures["undisturbed_per_s"])
        name = f"{ROW}10,000 keys, one record in 1,000 takes {2 * turn.queue_seconds} s, {readers}"
        turn.record(name, "records/s", figures["records_per_s"])


def failover(turn: Turn) -> None:
    turn.record(f"{ROW}kill -9 of a leader to the next delivery", "ms", _run(turn, "failover")["resumed_ms"])
    turn.cluster.start()
    turn.await_replicas()
