"""Measures the registry, and what a full one costs producers. `scripts/bench schemas` runs it.

Two clusters of three nodes run side by side, one with an empty registry and one with a full one. Their rounds alternate, so
that a change in the machine's load affects both.
"""

import argparse
import json
import statistics
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from launcher import NODES
from launcher.cluster import check
from schemas.install import LOGS
from schemas.nodes import Floe, Registry

from ..compare.machine import await_quiet, memory_mb, settle
from ..drills.figures import Steal, percentile

VERSIONS_MAX, VERSIONS_PER_SUBJECT = 50_000, 10
# With the names of the subjects, VERSIONS_MAX schemas of this size fill 99% of the registry's 16 MiB.
SCHEMA_BYTES = 328
# The number of ids that clients request again and again.
HOT_IDS = 100
TOPIC, PARTITIONS = "load", 12


def version(number: int) -> dict[str, Any]:
    """Returns the version with the id `number` + 1. Subjects alternate between Avro and Protobuf, and all their versions are compatible."""
    subject, index = divmod(number, VERSIONS_PER_SUBJECT)
    if subject % 2:
        fields = "".join(f"  string field_{field} = {field};\n" for field in range(1, index + 3))
        schema_type, text = "PROTOBUF", f'syntax = "proto3";\nmessage Event{subject} {{\n{fields}}}\n'
    else:
        avro_fields = [{"name": f"field_{field}", "type": "int", "default": index} for field in range(5)]
        schema_type, text = "AVRO", json.dumps({"type": "record", "name": f"Event{subject}", "fields": avro_fields}, separators=(",", ":"))
    return {"subject": f"events-{subject}-value", "version": index + 1, "id": number + 1, "schemaType": schema_type, "schema": text.ljust(SCHEMA_BYTES)}


def latencies_ms(floe: Floe, requests: Iterable[tuple[str, str, object]]) -> list[float]:
    """Sends one request at a time, to each node in turn over a connection that stays open."""
    registries, latencies = [Registry(floe.registry_port(node), keeps_alive=True) for node in NODES], []
    for registry in registries:
        registry.ask("/schemas/types")
    for number, request in enumerate(requests):
        began = time.perf_counter()
        registries[number % len(registries)].ask(*request)
        latencies.append(1000 * (time.perf_counter() - began))
    for registry in registries:
        registry.connection.close()
    return latencies


def latency_row(what: str, latencies: Sequence[float]) -> list[str]:
    return [what, f"{len(latencies):,}", *(f"{percentile(latencies, percent):.2f}" for percent in (50, 99, 100))]


def print_table(rows: Sequence[Sequence[str]]) -> None:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for first, *others in rows:
        print("  ".join([first.ljust(widths[0]), *(cell.rjust(width) for cell, width in zip(others, widths[1:], strict=True))]))
    print()


def processes(floe: Floe) -> list[int]:
    return [process.pid for process in floe.nodes.values()]


def fill(floe: Floe, versions: Sequence[Any]) -> None:
    file = floe.directory / "schemas.json"
    file.write_text(json.dumps(versions))
    began = time.monotonic()
    imported = floe.ask("schema", "import", file)["versions"]
    seconds, mib = time.monotonic() - began, sum(len(one["schema"]) for one in versions) / 2**20
    print(f"floe schema import: {imported:,} versions with {mib:.1f} MiB of text in {seconds:.1f} s\n")


def measure_registry(floe: Floe, imported: Sequence[Any], new: Sequence[Any], requests: int) -> Iterator[list[str]]:
    yield ["request", "count", "p50 ms", "p99 ms", "max ms"]
    registrations = ((f"/subjects/{one['subject']}/versions", "POST", {"schema": one["schema"], "schemaType": one["schemaType"]}) for one in new)
    yield latency_row("new version", latencies_ms(floe, registrations))
    check(floe.registry().ask(f"/subjects/{new[-1]['subject']}/versions/latest")["version"] == new[-1]["version"], "each registration must create a version")
    for what, schema_type, query in (("known id, Avro", "AVRO", ""), ("known id, Protobuf, format=serialized", "PROTOBUF", "?format=serialized")):
        ids = [one["id"] for one in imported if one["schemaType"] == schema_type][:HOT_IDS]
        reads = [(f"/schemas/ids/{schema_id}{query}", "GET", None) for schema_id in ids for _ in NODES]
        yield latency_row(f"{what}, first request", latencies_ms(floe, reads))
        yield latency_row(what, latencies_ms(floe, (reads[number % len(reads)] for number in range(requests))))


def measure_producers(clusters: dict[str, Floe], options: argparse.Namespace) -> Iterator[list[str]]:
    def measure(floe: Floe, seconds: int) -> Any:
        await_quiet([process for cluster in clusters.values() for process in processes(cluster)])
        return floe.ask("bench", "latency", "--topic", TOPIC, "--keep", "--rate", options.rate, "--duration", f"{seconds}s")

    for floe in clusters.values():
        floe.run("topic", "create", TOPIC, "--partitions", PARTITIONS)
        settle(floe.directory)
        measure(floe, 1)
    reports: dict[str, list[Any]] = {name: [] for name in clusters}
    for number in range(options.rounds):
        for name in sorted(clusters, reverse=number % 2 == 1):
            reports[name].append(measure(clusters[name], options.seconds))

    def row(what: str, figures: Iterable[float]) -> list[str]:
        empty, full = figures
        return [what, f"{empty:.2f}", f"{full:.2f}", f"{full / empty - 1:+.0%}" if empty else ""]

    yield [f"producer at {options.rate:,} records/s", *(f"{name} registry" for name in clusters), "change"]
    for number in range(options.rounds):
        yield row(f"p99 ms, round {number + 1}", (rounds[number]["p99_ms"] for rounds in reports.values()))
    for figure in ("p99", "p50"):
        yield row(f"{figure} ms, median of the rounds", (statistics.median(report[f"{figure}_ms"] for report in rounds) for rounds in reports.values()))
    yield row("resident MB of a node, mean", (memory_mb(processes(floe)) / len(NODES) for floe in clusters.values()))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench schemas", description="Measures the registry, and what a full one costs producers.")
    parser.add_argument("--versions", type=int, default=VERSIONS_MAX, help="the size of the full registry, at least 100 (default: 50000)")
    parser.add_argument("--requests", type=int, default=5000, help="the requests for known ids of each format; a tenth as many versions are registered (default: 5000)")
    parser.add_argument("--rounds", type=int, default=8, help="how often the producer runs on each cluster (default: 8)")
    parser.add_argument("--seconds", type=int, default=6, help="the length of a round (default: 6)")
    parser.add_argument("--rate", type=int, default=1000, help="the producer's records per second (default: 1000)")
    options = parser.parse_args()
    if not 100 <= options.versions <= VERSIONS_MAX or min(options.requests, options.rounds, options.seconds, options.rate) < 1:
        parser.error(f"--versions must be from 100 to {VERSIONS_MAX}, and the other numbers must be positive")
    versions = [version(number) for number in range(options.versions)]
    # The measured registrations complete the registry.
    imported = options.versions - min(options.requests // 10 + 1, options.versions // 2)
    began, steal = time.monotonic(), Steal()
    with tempfile.TemporaryDirectory(prefix="floe-schemas-") as home, ExitStack() as stack:
        clusters = {name: stack.enter_context(Floe.running(Path(home) / name, LOGS / "benchmark", "storage.journal_size=256 MiB")) for name in ("empty", "full")}
        full = clusters["full"]
        fill(full, versions[:imported])
        await_quiet(processes(full))
        print_table(list(measure_registry(full, versions[:imported], versions[imported:], options.requests)))
        parsers = [process for node in NODES for process in full.parsers(node)]
        print(f"the {len(parsers)} parser processes have {memory_mb(parsers):.0f} MB of resident memory together\n")
        print_table(list(measure_producers(clusters, options)))
    print(f"the benchmark took {time.monotonic() - began:.0f} s; {steal}")


if __name__ == "__main__":
    main()
