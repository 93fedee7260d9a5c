"""The parts of the benchmark that copy a backlog: with a mirror, with a limited rate, and with MirrorMaker 2."""

import os
import re
import time
from collections.abc import Callable
from pathlib import Path

from launcher import ROOT
from launcher.cluster import check
from mirror.broker import PLAIN, Broker, java, spawn
from mirror.install import LOGS, MIRROR_MAKER_JARS
from mirror.nodes import Floe
from mirror.sites import LIMIT_S, MirrorSite, eventually

from ..compare.machine import cpu_s, settle

TOPIC, PARTITIONS, RECORD_BYTES, BATCH_BYTES = "backlog", 12, 1000, 64 << 10
MEMORY = "512 MiB"
COPY_LIMIT_S = 90
RATE_WINDOW_S, RATE_MAX = 10, 20_000_000
# As connect-mirror-maker.sh has it.
MIRROR_MAKER_JVM = ("-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
# These lines follow the settings that Floe recommends for a migration.
MIRROR_MAKER_SETTINGS = """
kafka.bootstrap.servers = {kafka}
floe.bootstrap.servers = {floe}
topics = {topic}
offset-syncs.topic.replication.factor = 1
kafka.offset.storage.replication.factor = 1
kafka.status.storage.replication.factor = 1
kafka.config.storage.replication.factor = 1
"""


def write(kafka: MirrorSite, megabytes: int) -> None:
    kafka.create(TOPIC, PARTITIONS)
    producer, value = kafka.producer({"batch.size": BATCH_BYTES, "linger.ms": 50}), os.urandom(RECORD_BYTES)
    count = megabytes * 10**6 // RECORD_BYTES
    for number in range(count):
        while len(producer) > 50_000:
            producer.poll(0.01)
        producer.produce(TOPIC, value, partition=number % PARTITIONS)
    producer.flush(LIMIT_S)
    check(sum(kafka.ends(TOPIC)) == count, "Kafka lacks records of the backlog")


def _peak_mib(process: int) -> float:
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{process}/status").read_text())
    assert found
    return int(found[1]) / 1024


def _measure(name: str, broker: Broker, floe: Floe, others: dict[str, list[int]], begin: Callable[[], object]) -> None:
    """Prints what it takes from the call of `begin` until Floe has all records, or until the time is up."""
    records, processes = sum(broker.site.ends(TOPIC)), {"Floe": floe.processes(), "Kafka": [broker.process.pid], **others}
    first = sum(floe.site.ends(TOPIC)) if TOPIC in floe.site.topics() else 0
    began, before = time.monotonic(), {who: cpu_s(ids) for who, ids in processes.items()}
    begin()
    eventually(lambda: time.monotonic() > began + COPY_LIMIT_S or sum(floe.site.ends(TOPIC)) >= records, "the backlog is copied", 2 * COPY_LIMIT_S)
    last = sum(floe.site.ends(TOPIC))
    seconds, used = time.monotonic() - began, {who: cpu_s(ids) - before[who] for who, ids in processes.items()}
    megabytes = (last - first) * RECORD_BYTES / 1e6
    cpu = ", ".join(f"{who} {cpu:.1f} ({1000 * cpu / megabytes:.1f} per GB)" for who, cpu in used.items())
    remark = "" if last >= records else f", stopped at {last / records:.0%} of the backlog"
    peaks = ", ".join(f"{_peak_mib(process):.0f}" for process in floe.processes())
    print(f"{name}: {megabytes:,.0f} MB in {seconds:.1f} s, {megabytes / seconds:.1f} MB/s{remark}")
    print(f"{name}: CPU seconds: {cpu}")
    print(f"{name}: the nodes' peak memory with a limit of {MEMORY}: {peaks} MiB")


def copy(broker: Broker, floe: Floe) -> None:
    settle(floe.directory)
    _measure("copy", broker, floe, {}, lambda: floe.run("mirror", "add", "old", "--topics", TOPIC))


def mirror_maker(broker: Broker, floe: Floe) -> None:
    """Leaves out MirrorMaker's start, which ends with the first copied record."""
    settings = floe.directory / "to-floe.properties"
    recommended = (ROOT / "packaging" / "migration" / settings.name).read_text()
    settings.write_text(recommended + MIRROR_MAKER_SETTINGS.format(kafka=PLAIN, floe=floe.bootstrap, topic=TOPIC))
    settle(floe.directory)
    command = java(MIRROR_MAKER_JVM, "org.apache.kafka.connect.mirror.MirrorMaker", settings, "--clusters", "floe", jars=MIRROR_MAKER_JARS)
    with spawn(command, floe.directory / "program.log") as process:
        try:
            start_s = eventually(lambda: any(floe.site.ends(TOPIC)), f"MirrorMaker copies; see {LOGS / 'bench'}")
            print(f"mirrormaker: its start, which is not counted below, took {start_s:.1f} s and {cpu_s([process.pid]):.1f} CPU seconds")
            _measure("mirrormaker", broker, floe, {"MirrorMaker": [process.pid]}, lambda: None)
        finally:
            process.kill()


def rate(broker: Broker, floe: Floe) -> None:
    """Chooses a rate at which the backlog lasts for twice the measurement, which begins after the first burst."""
    limit = min(RATE_MAX, sum(broker.site.ends(TOPIC)) * RECORD_BYTES // len(floe.nodes) // (2 * RATE_WINDOW_S))
    settle(floe.directory)
    floe.run("mirror", "add", "old", "--topics", TOPIC, "--rate", limit)
    eventually(lambda: min(floe.copied_bytes()) > 2 * limit, "all nodes copy")
    began, before = time.monotonic(), floe.copied_bytes()
    time.sleep(RATE_WINDOW_S)
    seconds, after = time.monotonic() - began, floe.copied_bytes()
    rates = ", ".join(f"{(end - start) / seconds / 1e6:.2f}" for start, end in zip(before, after))
    print(f"rate: with --rate {limit / 1e6:.2f}MB, the nodes copy {rates} MB/s")


PARTS = {"copy": copy, "mirrormaker": mirror_maker, "rate": rate}
