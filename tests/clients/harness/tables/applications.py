"""What the checks of Kafka Streams and Kafka Connect share: compaction settings, and nodes that are killed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from ..clients import Client
from ..driver import Driver
from ..scenarios import check, eventually

if TYPE_CHECKING:
    from ..run import Run

LIMIT_S = 60
# With these settings, a topic is compacted completely a few seconds after its last write.
EAGER_COMPACTION = {"max.compaction.lag.ms": "1000", "delete.retention.ms": "500"}
LOG_FORMAT = ("-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS")


@contextmanager
def program(run: "Run", java: Client, main: str) -> Iterator[Driver]:
    """Runs another main class of the Java driver, which writes Kafka's log to its log file."""
    *jvm, classpath, _ = java.command
    logger = run.layout.cached("java-logging", "*")
    driver = run.open(Client(main.lower(), main, java.needs, (*jvm, f"{classpath}:{logger}", *LOG_FORMAT, main)))
    try:
        yield driver
    finally:
        driver.kill()


@contextmanager
def leader_killed(run: "Run", topic: str) -> Iterator[None]:
    """Kills the leader of the topic's first partition with SIGKILL, and restarts it afterwards."""
    node = run.topics.wire.leader(topic, 0)
    run.cluster.kill(node)
    try:
        yield
    finally:
        run.cluster.start(node)


def await_compacted(run: "Run", topic: str) -> list[bytes]:
    """Waits until a topic of one partition has gaps, one record per key, and no tombstone before its last record. Returns the live keys."""
    wire = run.topics.wire

    def compacted() -> list[bytes]:
        pairs = [pair for batch in wire.read(topic, 0) for pair in batch.pairs]
        keys = sorted(key for key, _ in pairs)
        check(len(keys) == len(set(keys)), f"{topic} still has {len(keys) - len(set(keys))} superseded records")
        check(all(value for _, value in pairs[:-1]), f"{topic} still has tombstones")
        check(len(keys) < wire.end_offset(topic, 0), f"{topic} has no gaps")
        return sorted(key for key, value in pairs if value)

    keys: list[bytes] = eventually(compacted, LIMIT_S)
    return keys
