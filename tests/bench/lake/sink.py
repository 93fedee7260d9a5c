"""Runs Iceberg's sink in a standalone Kafka Connect worker, with a Hadoop catalog in a folder."""

import json
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from launcher import TIED
from launcher.cluster import Cluster, check, until

from ..compare.machine import cpu_s
from .exporter import Cost, peak_mib
from .topics import Topic, check_table

POM = Path(__file__).with_name("pom.xml")
COMMIT_INTERVAL_MS = 10_000
LIMIT_S = 900


def worker_settings(cluster: Cluster, url: str) -> dict[str, object]:
    return {
        "bootstrap.servers": cluster.address(1, "kafka"),
        "listeners": url,
        "offset.storage.file.filename": cluster.directory / "connect.offsets",
        # A task without new records notices a request to commit only this often.
        "offset.flush.interval.ms": 1000,
        # Connect would otherwise scan every class for plugins.
        "plugin.discovery": "service_load",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
        "consumer.isolation.level": "read_committed",
    }


def connector_settings(topic: Topic, warehouse: Path) -> dict[str, object]:
    return {
        "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
        "tasks.max": 1,
        "topics": topic.name,
        "iceberg.catalog.type": "hadoop",
        "iceberg.catalog.warehouse": str(warehouse),
        # The default file system would also write a checksum of each file.
        "iceberg.hadoop.fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
        "iceberg.tables": f"floe.{topic.name}",
        "iceberg.tables.auto-create-enabled": "true",
        "iceberg.control.topic": f"control-{topic.name}",
        "iceberg.control.commit.interval-ms": COMMIT_INTERVAL_MS,
        # A task that misses the first request to commit would wait for the commit's timeout.
        "iceberg.kafka.auto.offset.reset": "earliest",
        "transforms": "place",
        "transforms.place.type": "org.apache.kafka.connect.transforms.InsertField$Value",
        "transforms.place.partition.field": "kafka_partition",
        "transforms.place.offset.field": "kafka_offset",
    }


def committed_rows(table: Path) -> int:
    try:
        version = int((table / "metadata/version-hint.text").read_text())
    except (FileNotFoundError, ValueError):
        return 0

    metadata = json.loads((table / f"metadata/v{version}.metadata.json").read_text())
    return max((int(snapshot["summary"]["total-records"]) for snapshot in metadata["snapshots"]), default=0)


class Worker:
    def __init__(self, cluster: Cluster, url: str, process: subprocess.Popen[bytes], log: Path) -> None:
        self.cluster, self.url, self.process, self.log = cluster, url, process, log

    def call(self, method: str, path: str, body: object = None) -> Any:
        check(self.process.poll() is None, f"Kafka Connect has exited:\n{self.log.read_text()[-3000:]}")
        data = None if body is None else json.dumps(body).encode()

        request = urllib.request.Request(f"{self.url}/{path}", data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=LIMIT_S) as response:
            return json.loads(response.read() or "null")

    def has_copied(self, topic: Topic, table: Path) -> bool:
        # Asking the worker for its status would cost it CPU time.
        log = self.log.read_text()
        check(self.process.poll() is None and "unrecoverable exception" not in log, f"the sink has failed:\n{log[-3000:]}")
        return committed_rows(table) >= topic.records

    def export(self, topic: Topic) -> Cost:
        """Copies the topic into a new table with a new connector, and checks the table."""
        warehouse = self.cluster.directory / "warehouse"
        table = warehouse / "floe" / topic.name
        settings = connector_settings(topic, warehouse)
        self.cluster.run("topic", "create", settings["iceberg.control.topic"], "--partitions", 1)

        began = time.monotonic()
        before_s = cpu_s([self.process.pid])
        self.call("PUT", f"connectors/{topic.name}/config", settings)
        until(lambda: self.has_copied(topic, table), f"the sink has copied {topic.name}", LIMIT_S)
        cost = Cost(topic.records, time.monotonic() - began, cpu_s([self.process.pid]) - before_s, peak_mib(self.process.pid))

        self.call("DELETE", f"connectors/{topic.name}")
        check_table(table, topic, "kafka_")
        return cost


@contextmanager
def running_worker(cluster: Cluster, classpath: str, port: int, heap_mib: int) -> Iterator[Worker]:
    url = f"http://127.0.0.1:{port}"
    file = cluster.directory / "connect.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in worker_settings(cluster, url).items()))

    java = ["java", f"-Xmx{heap_mib}m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", classpath]
    log = cluster.directory / "connect.log"
    with log.open("wb") as output:
        process = subprocess.Popen([*TIED, *java, "org.apache.kafka.connect.cli.ConnectStandalone", str(file)], stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    try:
        worker = Worker(cluster, url, process, log)
        until(lambda: worker.call("GET", "health"), "Kafka Connect has started", pause_s=0.5, ignoring=[OSError])
        yield worker
    finally:
        process.kill()
        process.wait()
