"""Runs an instrumented `floe` under mixed traffic, for profile-guided optimization.

    python training.py PROGRAM

The program writes its profiles where $LLVM_PROFILE_FILE says. The loads differ from those of scripts/bench compare in
their producers, records and partition counts, so that it measures what other applications gain.

Invariant: a record that does not arrive fails the training, because a profile of failures would optimize the wrong code.
"""

import contextlib
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer  # type: ignore[import-not-found, unused-ignore]

NODES = (1, 2, 3)
LISTENERS = ("client", "kafka", "http", "peer")
TIMEOUT_S = 300


@dataclass(frozen=True)
class Load:
    codec: str
    partitions: int
    records: int
    batch_records: int
    order_items: int
    is_idempotent: bool = True


LOADS = (
    Load("none", partitions=240, records=12_000, batch_records=1, order_items=2, is_idempotent=False),
    Load("none", partitions=6, records=20_000, batch_records=30, order_items=80),
    Load("lz4", partitions=48, records=60_000, batch_records=20, order_items=8),
    Load("zstd", partitions=8, records=40_000, batch_records=2_000, order_items=8),
    Load("gzip", partitions=3, records=20_000, batch_records=200, order_items=4),
    Load("snappy", partitions=24, records=10_000, batch_records=3, order_items=16),
)


@dataclass(frozen=True)
class Cluster:
    native_options: list[str]
    kafka_settings: dict[str, Any]


def run(*command: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if result.returncode != 0:
        sys.exit(f"{' '.join(command)} has failed: {result.stderr}")


def free_addresses() -> dict[int, dict[str, str]]:
    with contextlib.ExitStack() as sockets:

        def reserve() -> str:
            listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
            return f"127.0.0.1:{listener.getsockname()[1]}"

        return {node: {name: reserve() for name in LISTENERS} for node in NODES}


def await_ready(process: "subprocess.Popen[bytes]", address: str) -> None:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + TIMEOUT_S

    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError), direct.open(f"http://{address}/readyz", timeout=5):
            return
        time.sleep(0.1)

    sys.exit("a node did not become ready for the training")


@contextlib.contextmanager
def running_cluster(program: str, directory: Path, uses_tls: bool) -> Iterator[Cluster]:
    addresses = free_addresses()
    cluster = Cluster(["--server", addresses[1]["client"]], {"bootstrap.servers": addresses[1]["kafka"], "log_level": 3})
    ca = str(directory / "ca.pem")

    if uses_tls:
        run(program, "cert", "ca", "--dir", str(directory))
        for node in NODES:
            run(program, "cert", "node", "--dir", str(directory), "--cluster", "training", "--id", str(node), "--host", "127.0.0.1")
        cluster.native_options.extend(["--ca", ca])
        cluster.kafka_settings.update({"security.protocol": "ssl", "ssl.ca.location": ca})

    processes = {}
    try:
        for node in NODES:
            settings = [
                f"node.id={node}",
                "cluster.name=training",
                "cluster.seeds=" + ",".join(f"{seed}@{addresses[seed]['peer']}" for seed in NODES),
                f"storage.data_dir={directory / str(node)}",
                "storage.journal_size=256 MiB",
                "storage.disk_reserve=16 MiB",
                "storage.checkpoint_interval=5s",
                "log.level=error",
                *(f"listeners.{name}={address}" for name, address in addresses[node].items()),
            ]
            if uses_tls:
                settings += [f"tls.ca={ca}", f"tls.cert={directory}/node-{node}.pem", f"tls.key={directory}/node-{node}.key"]
            processes[node] = subprocess.Popen([program, "serve", *(f"--set={setting}" for setting in settings)])

        for node, process in processes.items():
            await_ready(process, addresses[node]["http"])
        yield cluster
    finally:
        # Only a process that exits by itself writes its profile.
        for process in processes.values():
            process.terminate()
        statuses = [process.wait(TIMEOUT_S) for process in processes.values()]

    if any(statuses):
        sys.exit(f"the nodes exited with {statuses}")


def order(items: int) -> bytes:
    lines = [{"article": f"{random.getrandbits(40):x}", "cents": random.randrange(10_000)} for _ in range(items)]
    return json.dumps({"customer": random.getrandbits(32), "items": lines}).encode()


def produce(cluster: Cluster, topic: str, load: Load) -> None:
    values = [order(load.order_items) for _ in range(500)]
    settings = {"compression.type": load.codec, "batch.num.messages": load.batch_records, "enable.idempotence": load.is_idempotent}
    producer = Producer({**cluster.kafka_settings, **settings})

    for index in range(load.records):
        producer.produce(topic, random.choice(values), key=str(index), headers=[("source", b"shop")] * (index % 2))
        while len(producer) > 60 * load.batch_records:
            producer.poll(0.001)

    producer.flush(TIMEOUT_S)


def consume(cluster: Cluster, topic: str, load: Load) -> None:
    settings = {"group.id": topic, "group.protocol": "consumer", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
    deadline = time.monotonic() + TIMEOUT_S
    remaining = load.records

    with contextlib.closing(Consumer({**cluster.kafka_settings, **settings})) as consumer:
        consumer.subscribe([topic])
        while remaining > 0 and time.monotonic() < deadline:
            remaining -= sum(message.error() is None for message in consumer.consume(1_000, 0.05))

    if remaining > 0:
        sys.exit(f"{remaining} records of {topic} did not arrive")


def train(program: str, cluster: Cluster) -> None:
    def floe(arguments: str) -> None:
        run(program, *arguments.split(), *cluster.native_options)

    for index, load in enumerate(LOADS):
        topic = f"orders-{index}"
        floe(f"topic create {topic} --partitions {load.partitions}")
        with ThreadPoolExecutor() as threads:
            for task in [threads.submit(client, cluster, topic, load) for client in (produce, consume)]:
                task.result()

    floe("bench produce --topic native --keep --partitions 30 --records 200000 --record-size 400")
    floe("bench consume --topic native --keep --records 200000")
    floe("bench latency --rate 700 --duration 3s")


def main(program: str) -> None:
    # The caller's settings and profiles are meant for another cluster.
    for name in [name for name in os.environ if name.startswith("FLOE_")]:
        del os.environ[name]

    for uses_tls in (False, True):
        with tempfile.TemporaryDirectory() as directory:
            os.environ["HOME"] = os.environ["XDG_CONFIG_HOME"] = directory
            with running_cluster(program, Path(directory), uses_tls) as cluster:
                train(program, cluster)


if __name__ == "__main__":
    main(sys.argv[1])
