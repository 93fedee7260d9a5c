"""Couriers send a sample once a second, as `track` of floe.js does, and customers watch, through one app server and three nodes, all with TLS.

After a steady phase, the node that leads the most partitions is killed, and then the server, whose clients move to a second one.
A Kafka consumer then looks for every position. The exit code is 1 if a requirement is missed."""

# mypy: disable-error-code="import-not-found"

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from apps.servers import BASE_PORT, CACHE, LIMIT_S, TOPIC, AppServer, Backend, grant, issue_certificate, keep_logs
from confluent_kafka import Consumer, KafkaError, TopicPartition
from deploy.page import client_settings, secured_cluster, start
from launcher import NODES
from launcher.cluster import Cluster, check

PARTITIONS = 12
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PHASES = {"steady": "Steady", "leader": "Leader killed", "server": "Server killed"}


def cpu_seconds(processes: list[int]) -> float:
    rows = [Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split() for process in processes]
    return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")


def write_tokens(directory: Path, options: argparse.Namespace) -> None:
    backend = Backend(directory, "--topic", TOPIC, *([] if options.any_partitioner else ["--assume-default-partitioner"]))
    keys = [f"delivery-{number}" for number in range(options.couriers)]

    deliveries = [{"key": key, "courier": backend.token(grant(key, "write"), lifetime_s=3600), "customer": backend.token(grant(key, "read"), lifetime_s=3600)} for key in keys]
    (directory / "tokens.json").write_text(json.dumps(deliveries))


def drive(cluster: Cluster, servers: list[AppServer], load: subprocess.Popen[str]) -> Any:
    """Injects the fault of each phase, and returns the generator's report with the resources used."""
    output = load.stdout
    assert output

    def await_phase(name: str) -> None:
        check(output.readline().strip() == name, "the load generator has failed")

    await_phase("ramp")
    await_phase("steady")
    groups = {"server": [servers[0].process.pid], "nodes": [node.pid for node in cluster.nodes.values()], "generator": [load.pid]}
    before = {name: cpu_seconds(processes) for name, processes in groups.items()}
    began = time.monotonic()

    await_phase("leader")
    cores = {name: (cpu_seconds(processes) - before[name]) / (time.monotonic() - began) for name, processes in groups.items()}
    cluster.kill(statistics.mode(partition["leader"] for partition in cluster.ask("topic", "describe", TOPIC)["partitions"]))

    await_phase("server")
    first_mib = servers[0].peak_memory_mib()
    servers[0].kill()

    report = json.loads(output.read())
    return report | {"cores": cores, "memory_mib": [first_mib, servers[1].peak_memory_mib()]}


def read_topic(cluster: Cluster) -> list[str]:
    """Returns all records in the format of the generator's ledger."""
    settings = {**client_settings(cluster, "admin"), "group.id": "audit", "enable.partition.eof": True, "enable.auto.commit": False, "log_level": 0}
    unfinished = set(range(PARTITIONS))
    records = []

    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in unfinished])

        while unfinished:
            message = consumer.poll(LIMIT_S)
            check(message is not None, f"partitions {unfinished} cannot be read")

            if message.error():
                check(message.error().code() == KafkaError._PARTITION_EOF, str(message.error()))
                unfinished.discard(message.partition())
            else:
                records.append(f"{message.key().decode()} {json.loads(message.value())['seq']} {message.partition()} {message.offset()}")

    return records


def measure(options: argparse.Namespace, codec: str, cleanup: ExitStack) -> Any:
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="floe-apps-")))
    cleanup.callback(keep_logs, directory, "benchmark")
    write_tokens(directory, options)
    issue_certificate(directory)

    cluster = secured_cluster(directory, NODES)
    cluster.base_port = BASE_PORT
    cleanup.callback(cluster.end)
    start(cluster, NODES)
    cluster.run("topic", "create", TOPIC, "-p", PARTITIONS, "--replication-factor", 3, "--set", "key.index.enable=true")

    servers = []
    for number in range(2):
        servers.append(AppServer(cluster, number, "limits.memory=512MiB", f"topics.{TOPIC}.compression={codec}", tls=True))
        cleanup.callback(servers[-1].kill)

    addresses = ",".join(f"127.0.0.1:{server.port}" for server in servers)
    command = [str(CACHE / "load"), f"-servers={addresses}", "-tokens=tokens.json", "-ledger=ledger", f"-seconds={options.seconds}"]
    load = cleanup.enter_context(subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True))
    cleanup.callback(load.kill)
    report = drive(cluster, servers, load)

    acknowledged = set((directory / "ledger").read_text().splitlines())
    stored = read_topic(cluster)
    distinct = {record.rsplit(" ", 2)[0] for record in stored}
    size_bytes = sum(partition["size_bytes"] for partition in cluster.ask("topic", "describe", TOPIC)["partitions"])

    counts = {"acknowledged": len(acknowledged), "lost": len(acknowledged.difference(stored)), "duplicates": len(stored) - len(distinct)}
    return report | counts | {"record_bytes": size_bytes / len(stored)}


def show(report: Any) -> None:
    print("| Phase | Acknowledged | To the acknowledgement: p50, p99, maximum | To the customer |\n|---|---|---|---|")
    for name, title in PHASES.items():
        phase = report["phases"][name]
        latencies = ["{p50:.0f}, {p99:.0f}, {max:.0f} ms".format(**phase[kind]) for kind in ("acknowledgement_ms", "customer_ms")]
        print(f"| {title} | {phase['acknowledged']:,} | {' | '.join(latencies)} |")

    for name, phase in report["phases"].items():
        for cause, count in phase["failures"].items():
            print(f"Failures in the phase {name}: {count:,} × {cause}")

    print("Cores in the steady phase: server {server:.2f}, nodes {nodes:.2f}, generator {generator:.2f}".format(**report["cores"]))
    print("Peak memory: {:.0f} MiB in the first server, and {:.0f} MiB in the second".format(*report["memory_mib"]))
    print("The last customer was current {current_s:.1f} s after the server's kill, and {outdated} missed their last position".format(**report))
    print("Of {positions:,} positions, {acknowledged:,} were acknowledged and {lost} of those are lost".format(**report))
    print("The topic has {duplicates:,} duplicates, and {record_bytes:.0f} bytes per record".format(**report))


def compare(reports: dict[str, Any]) -> None:
    print("\n| Compression | Bytes per record | Cores of the server | Cores of the nodes | p99 to the customer |\n|---|---|---|---|---|")
    for codec, report in reports.items():
        cores = report["cores"]
        p99_ms = report["phases"]["steady"]["customer_ms"]["p99"]
        print(f"| {codec} | {report['record_bytes']:.0f} | {cores['server']:.2f} | {cores['nodes']:.2f} | {p99_ms:.0f} ms |")


def missed_requirements(report: Any) -> list[str]:
    phases = report["phases"]
    requirements = {
        "the p99 to the customer is below 500 ms": phases["steady"]["customer_ms"]["p99"] < 500,
        "each server stays within 512 MiB": max(report["memory_mib"]) <= 512,
        "nothing fails before the server is killed": not any(phases[name]["failures"] for name in ("ramp", "steady", "leader")),
        "all customers are current within 15 s": report["current_s"] <= 15 and report["outdated"] == 0,
        "every position is acknowledged and stored": report["acknowledged"] == report["positions"] and report["lost"] == 0,
    }
    return [requirement for requirement, is_met in requirements.items() if not is_met]


def main() -> None:
    parser = argparse.ArgumentParser("scripts/bench apps", description=__doc__)
    parser.add_argument("--couriers", type=int, default=5000, help="the number of couriers, and of customers (default: 5000)")
    parser.add_argument("--seconds", type=int, default=30, help="the length of the steady phase (default: 30)")
    parser.add_argument("--any-partitioner", action="store_true", help="leave assume_default_partitioner off, so that each key is watched in all partitions")
    parser.add_argument("--compression", nargs="+", choices=CODECS, default=["none"], help="the server's codec; several are run in turn and compared (default: none)")
    options = parser.parse_args()

    reports = {}
    for codec in options.compression:
        print(f"Compression: {codec}")
        with ExitStack() as cleanup:
            reports[codec] = measure(options, codec, cleanup)
        show(reports[codec])

    if len(reports) > 1:
        compare(reports)
    if missed := [f"{requirement} ({codec})" for codec, report in reports.items() for requirement in missed_requirements(report)]:
        sys.exit(f"Missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
