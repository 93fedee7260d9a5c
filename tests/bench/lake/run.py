"""Measures the exporter beside Iceberg's Kafka Connect sink. `scripts/bench lake` runs it, and the README describes the method."""

import argparse
import os
import sys
import tempfile
from pathlib import Path

from launcher import Unavailable, floe_binary, free_base_port, interruption
from launcher.cluster import CheckFailure, Cluster
from launcher.kafka import kafka_classpath

from ..compare.machine import await_quiet, processors
from ..drills.figures import Goals, Steal, say
from . import sink
from .exporter import Cost, export
from .topics import DAYS, Topic, avro_topic, json_topic, large_topic

MEMORY_MIB = 512
SMALL_MEMORY_MIB = 256
AVRO_ROWS_PER_CPU_S = 50_000
TENFOLD_TIME_MAX = 12
ROW = "{:<44}{:>12}{:>10}{:>10}{:>14}{:>12}"


def show(title: str, cost: Cost) -> None:
    say(ROW.format(title, f"{cost.rows:,}", f"{cost.seconds:.1f}", f"{cost.cpu_s:.1f}", f"{cost.rows_per_cpu_s():,.0f}", f"{cost.peak_mib:,.0f}"))


def run_exporter(title: str, cluster: Cluster, topic: Topic, memory_mib: int = MEMORY_MIB) -> Cost:
    await_quiet([cluster.nodes[1].pid])
    cost = export(cluster, topic, memory_mib)

    show(title, cost)
    return cost


def run(cluster: Cluster, classpath: str | None, options: argparse.Namespace) -> None:
    say(ROW.format("", "rows", "seconds", "CPU s", "rows/CPU s", "peak MiB"))
    tenth = json_topic(cluster, "json_tenth", options.records // 10)
    whole = json_topic(cluster, "json", options.records)
    of_tenth = run_exporter("Floe, JSON, a tenth", cluster, tenth)
    of_whole = run_exporter("Floe, JSON", cluster, whole)

    if classpath:
        with sink.running_worker(cluster, classpath, cluster.base_port, options.sink_heap_mib) as worker:
            show("Iceberg's sink, JSON, a tenth (warm-up)", worker.export(tenth))
            show("Iceberg's sink, JSON", worker.export(whole))

    of_avro = run_exporter("Floe, Avro", cluster, avro_topic(cluster, "avro", options.records))
    large = large_topic(cluster, "large", options.large_mib)
    of_large = run_exporter(f"Floe, {options.large_mib:,} MiB of large values, {min(DAYS, large.records)} days", cluster, large, SMALL_MEMORY_MIB)
    say("\nEvery table has each record exactly once.")

    # This goal depends on the machine, so missing it does not fail the run.
    Goals().at_least("Avro positions", of_avro.rows_per_cpu_s(), AVRO_ROWS_PER_CPU_S, "per CPU second")

    goals = Goals()
    goals.at_most("time for ten times the records", of_whole.seconds / of_tenth.seconds, TENFOLD_TIME_MAX, "times")
    say(f"peak memory for ten times the records: {of_whole.peak_mib / of_tenth.peak_mib:.2f} times")
    goals.at_most("peak memory with positions", max(of_tenth.peak_mib, of_whole.peak_mib, of_avro.peak_mib), MEMORY_MIB, "MiB")
    goals.at_most("peak memory with large values", of_large.peak_mib, SMALL_MEMORY_MIB, "MiB")
    goals.check()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench lake", description="Measures the CPU time and the memory of floe lake, beside Iceberg's Kafka Connect sink.")
    parser.add_argument("--records", type=int, default=4_000_000, help="the positions in each format (default: 4000000)")
    parser.add_argument("--large-mib", type=int, default=1024, help="the total size of the large values (default: 1024)")
    parser.add_argument("--sink-heap-mib", type=int, default=MEMORY_MIB, help=f"the heap of Kafka Connect (default: {MEMORY_MIB}, like the exporter's --memory)")
    parser.add_argument("--no-sink", action="store_true", help="measure only Floe, which needs neither Java nor Maven")

    options = parser.parse_args()
    if options.records < 10 or options.large_mib < 1:
        parser.error("--records must be at least 10, and --large-mib at least 1")
    return options


def main() -> None:
    options = parse_options()
    if not os.access(floe_binary(), os.X_OK):
        raise Unavailable(f"{floe_binary()} does not exist: cargo build --release --bin floe")

    classpath = None if options.no_sink else kafka_classpath(Path(os.environ["FLOE_TEST_LAKE_CACHE"]) / "connect", sink.POM)
    base_port = int(os.environ.get("FLOE_TEST_LAKE_PORT") or free_base_port())
    steal = Steal()
    interruption.listen()

    with tempfile.TemporaryDirectory(prefix="floe-lake-") as home:
        cluster = Cluster(floe_binary(), Path(home), base_port)
        try:
            cluster.start(1, seeds=[1])
            run(cluster, classpath, options)
        finally:
            cluster.end()
            say(f"{processors()}, {steal}")


if __name__ == "__main__":
    try:
        main()
    except (CheckFailure, Unavailable) as error:
        sys.exit(f"scripts/bench lake: {error}")
    except interruption.Interrupted as signal:
        sys.exit(signal.exit_code)
