"""The production workload, which ProductionLoad.java describes and runs."""

import time
from collections import Counter
from pathlib import Path

from .. import machine
from ..clusters import running_nodes
from ..distant import Network, client_settings
from ..load_report import Figure
from ..load_turn import Attempt
from ..load_workloads import LoadWorkload
from ..systems import BROKERS, KAFKA_WARM_UP_FACTOR
from ..tools import Tools, parse_figures

SOURCE = Path(__file__).with_name("ProductionLoad.java")
# The clients share the processors with the nodes, so they get the collector that needs the least CPU time.
CLIENT_JVM = ("-XX:+UseSerialGC", "-Xms1g", "-Xmx1g", "-XX:+UseTransparentHugePages")


def measure(attempt: Attempt) -> list[Figure]:
    """The first measurement, which is Kafka's if it takes part, sets the fixed rate for all systems and rounds."""
    cluster = attempt.cluster
    findings = attempt.findings
    warm_up_s = (attempt.warm or 0) * (KAFKA_WARM_UP_FACTOR if cluster.name == "kafka" else 1)

    tools = Tools(attempt.testbed.classpath, cluster.bootstrap)
    arguments = [client_settings(cluster.directory), int(warm_up_s), int(attempt.seconds), findings.production_rate]
    began = time.monotonic()
    stolen_s = machine.stolen_s()
    found = parse_figures(tools.program(SOURCE, *arguments, *running_nodes(cluster), jvm=CLIENT_JVM))
    stolen_share = machine.stolen_share(stolen_s, time.monotonic() - began)

    findings.production_rate = int(found["fixed_rate"])
    findings.records_missing_or_double[cluster.name] += int(found["missing"] + found["doubled"])

    # The producer reports its retries by record, and a record that fails for good ends the workload.
    attempt.requests.sent = int(found["sent"])
    attempt.requests.failed = int(found["retried"])
    attempt.requests.errors += Counter({"records that were retried": attempt.requests.failed})

    return [
        Figure("highest sustained rate", "records/s", found["records_per_s"]),
        Figure("CPU of the nodes", "µs/record", found["cpu_us_per_record"]),
        Figure("JIT compilers of the nodes, not included", "cores", found["compilers_cores"]),
        Figure("CPU of the clients", "cores", found["clients_cores"]),
        Figure("fixed rate", "records/s", found["fixed_rate"]),
        Figure("end-to-end p50 at that rate", "ms", found["p50_ms"]),
        Figure("end-to-end p99 at that rate", "ms", found["p99_ms"]),
        Figure("CPU of the nodes at that rate", "µs/record", found["paced_cpu_us_per_record"]),
        Figure("stolen CPU time", "%", round(100 * stolen_share)),
    ]


PRODUCTION_WORKLOADS = (
    LoadWorkload(
        "production",
        "production",
        measure,
        BROKERS,
        needs_new_cluster=True,
        network=Network(round_trip_ms=2, is_secure=True),
        programs=("classpath", "relay"),
    ),
)
