"""Installs what the named suites need: Kafka, MirrorMaker 2, clients of tests/clients, and the Flink job."""

# mypy: disable-error-code="import-not-found"

import os
import subprocess
import sys
from pathlib import Path

from harness.clients import Layout, all_clients
from harness.install import provide
from launcher import ROOT, floe_binary, free_base_port
from launcher.kafka import LIMIT_S, kafka_classpath

LAYOUT = Layout(str(ROOT))
CACHE = Path(LAYOUT.cached("mirror"))
CLIENTS = {client.name: client for client in all_clients(LAYOUT, floe_binary())[0]}
READERS = ("confluent-kafka", "java", "franz-go", "kafka-python", "aiokafka", "kafkajs")
# The newest broker and the tools are those that tests/bench/compare measures, and MirrorMaker is that of the deployment tests.
KAFKA_JARS, MIRROR_MAKER_JARS = CACHE / "kafka", CACHE / "mirror-maker"
# The broker that this process tests, such as (2, 8).
VERSION = os.environ.get("FLOE_MIRROR_KAFKA", "4.4")
KAFKA = tuple(map(int, VERSION.split(".")))
OLDER_POM = Path(__file__).with_name(f"kafka-{VERSION}") / "pom.xml"
IS_NEWEST = not OLDER_POM.exists()
BROKER_JARS = KAFKA_JARS if IS_NEWEST else CACHE / f"kafka-{VERSION}"
FIRST_PORT = int(os.environ.get("FLOE_MIRROR_PORT") or free_base_port(range(24000, 27000, 500), 500))
LOGS = CACHE / "logs" / f"{VERSION}-{FIRST_PORT}"
MIRROR_MAKER_POM = ROOT / "tests" / "deploy" / "pom.xml"
FLINK_CLASSPATH = ":".join([str(CACHE / "flink"), LAYOUT.cached("flink", "classes"), LAYOUT.cached("flink", "jars", "*")])


def main(arguments: list[str]) -> None:
    names = READERS if "records" in arguments else ("confluent-kafka", "java")
    needs_flink = "applications" in arguments
    provide(LAYOUT, [CLIENTS[name] for name in names], "--install" in arguments, {"flink"} if needs_flink else set())
    kafka_classpath(KAFKA_JARS)
    if not IS_NEWEST:
        kafka_classpath(BROKER_JARS, OLDER_POM)
    if "bench" in arguments:
        kafka_classpath(MIRROR_MAKER_JARS, MIRROR_MAKER_POM)
    if needs_flink:
        source = Path(__file__).with_name("FlinkSums.java")
        subprocess.run(["javac", "--release", "25", "-nowarn", "-proc:none", "-cp", FLINK_CLASSPATH, "-d", CACHE / "flink", source], check=True, timeout=LIMIT_S)


if __name__ == "__main__":
    main(sys.argv[1:])
