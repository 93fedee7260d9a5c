"""The command line of scripts/compare."""

import argparse
import json
import os
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from .disk_workloads import DISK_WORKLOADS
from .install import Unavailable, floe_version
from .load_workloads import LOAD_WORKLOADS, LoadWorkload
from .report import Report, markdown
from .systems import FLOES, LABELS
from .turn import QUEUE_SECONDS
from .volumes import MB_PER_S
from .workloads import ON_REQUEST, QUEUE_WORKLOADS, QUICK, WORKLOADS, Workload

NAME = "scripts/compare"
LOAD_ROUNDS, JAVA_ROUNDS, DISK_ROUNDS = 3, 2, 1
SECONDS = 4
# The warm-up must fill the page cache and outlast the creation of Floe's journal. A measurement spans two checkpoints.
DISK_WARM_S, DISK_SECONDS = 90, 60


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{NAME}: {message}; see {NAME} --help\n")


def positive(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 100")
    return int(text)


def base_port(text: str) -> int:
    if not text.isdecimal() or not 1024 <= int(text) <= 65000:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port from 1024 to 65000")
    return int(text)


def systems(text: str) -> list[str]:
    names = text.split(",")
    for name in names:
        if name not in LABELS:
            raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(LABELS)}")
    return names


def _listed(title: str, keys: Sequence[str]) -> str:
    return textwrap.fill(f"{title}: {' '.join(keys)}", 100, subsequent_indent="  ", break_on_hyphens=False)


def saved_report(path: str) -> Report:
    try:
        report: Report = json.loads(Path(path).read_text())
        markdown(report)
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise argparse.ArgumentTypeError(f"{path} does not hold what {NAME} -o json writes") from error
    return report


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    load_keys, java_keys = [one.key for one in LOAD_WORKLOADS], [one.key for one in WORKLOADS]
    disk_keys, queue_keys = [one.key for one in DISK_WORKLOADS], [one.key for one in QUEUE_WORKLOADS]
    keys = load_keys + java_keys + disk_keys + queue_keys
    parser = Parser(
        prog=NAME,
        allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Measures Floe and other systems in turns, each with three nodes on loopback and replication factor 3.\n"
        "The table 'load' uses a cheap load generator and compares Floe with Apache Kafka, NATS JetStream and\n"
        "the floor, a minimal replicated log. The table 'java' uses Kafka's Java client. The table 'disk' gives\n"
        f"each node of Floe and Kafka its own volume of {MB_PER_S} MB/s, and needs root. The table 'queues'\n"
        "measures share groups with the Java client.",
        epilog=f"{_listed('workloads of the table load', load_keys)}\n{_listed('workloads of the table java', java_keys)}\n"
        f"{_listed('workloads of the table disk', disk_keys)}\n{_listed('workloads of the table queues', queue_keys)}\n\n"
        "The tables 'load' and 'disk' take about 25 minutes each.\n"
        "docs/benchmarks.md lists the required tools and disk space.\n"
        "The other systems are downloaded or built into target/compare, which also keeps the last results\n"
        "(results.json, compare.svg) and logs. Exit codes: 0 measured, 1 a workload failed or records were\n"
        "missing or duplicated, 2 invalid usage. Failed requests are reported in the table.",
    )
    what = parser.add_mutually_exclusive_group()
    what.add_argument(
        "--quick", action="store_true", help=f"measure only {', '.join(QUICK)}, without synced Kafka"
    )
    what.add_argument(
        "--table", choices=("load", "java", "disk", "queues"), help="measure only this (default: load and java)"
    )
    what.add_argument("--only", nargs="+", metavar="WORKLOAD", choices=keys, help="measure only these workloads")
    what.add_argument(
        "--from",
        dest="saved",
        type=saved_report,
        metavar="FILE",
        help="show a report that was saved with -o json, without measuring",
    )
    parser.add_argument("--skip", nargs="+", metavar="WORKLOAD", choices=keys, default=[], help="omit these workloads")
    parser.add_argument(
        "--systems", type=systems, metavar="A,B", help=f"measure only these of {', '.join(LABELS)} (default: all)"
    )
    parser.add_argument(
        "--rounds",
        type=positive,
        metavar="N",
        help=f"rounds per system (default: {LOAD_ROUNDS} for load, {JAVA_ROUNDS} for java and queues, "
        f"{DISK_ROUNDS} for disk, 1 with --quick)",
    )
    parser.add_argument(
        "--seconds",
        type=positive,
        metavar="N",
        help=f"the length of a measurement (default: {SECONDS} for load, {DISK_SECONDS} for disk, "
        f"{QUEUE_SECONDS} for queues, where it also scales the backlogs and the slow records)",
    )
    parser.add_argument(
        "--warm-up",
        type=positive,
        default=DISK_WARM_S,
        metavar="N",
        help=f"seconds of load before a measurement in the table disk (default: {DISK_WARM_S})",
    )
    parser.add_argument(
        "--threads",
        action="store_true",
        help="also print the CPU time of Floe's threads in the throughput workloads of the table load",
    )
    parser.add_argument(
        "--base-port", type=base_port, metavar="P", help="the first of 30 ports for the nodes (default: from 24000)"
    )
    parser.add_argument("--baseline-bin", metavar="FILE", help="also measure this binary of Floe, as the system baseline")
    parser.add_argument(
        "--floe-bin",
        metavar="FILE",
        default=os.environ.get("FLOE_BIN"),
        help="default: $FLOE_BIN, else target/release/floe, which is built if it is missing",
    )
    parser.add_argument(
        "-o", "--output", choices=("table", "json"), default="table", help="default: table, in Markdown"
    )
    parser.add_argument("--write", action="store_true", help="also write the measured tables to docs/benchmarks.md")
    options = parser.parse_args(arguments)
    for binary in (options.floe_bin, options.baseline_bin):
        if binary and not options.saved:
            try:
                floe_version(Path(binary))
            except Unavailable as error:
                parser.error(str(error))
    names = set(options.systems or LABELS.keys() - {"baseline"})
    if options.baseline_bin:
        names.add("baseline")
    elif "baseline" in names:
        parser.error("the system baseline needs --baseline-bin")
    options.systems = [name for name in LABELS if name in names]
    options.rounds = options.rounds or (1 if options.quick else None)
    if not options.saved and not (chosen(options) or chosen_load(options) or chosen_disk(options)):
        parser.error("none of the chosen workloads runs on the chosen systems")
    return options


def java_systems(options: argparse.Namespace) -> list[str]:
    """Kafka is first, because the workload latency-half depends on its result."""
    return [system for system in ("kafka", *FLOES) if system in options.systems]


def chosen(options: argparse.Namespace) -> list[Workload]:
    """The workloads of the Java client."""
    if options.table in ("load", "disk") or not java_systems(options):
        return []
    table = QUEUE_WORKLOADS if options.table == "queues" else WORKLOADS
    usual = [workload.key for workload in table if workload.key not in ON_REQUEST]
    keys = set(QUICK if options.quick else options.only or usual) - set(options.skip)
    if "latency-half" in keys:
        # It needs to know Kafka's maximum.
        keys.add("produce-12")
    return [workload for workload in (*WORKLOADS, *QUEUE_WORKLOADS) if workload.key in keys]


def chosen_load(options: argparse.Namespace) -> list[LoadWorkload]:
    """The workloads of the load generator."""
    if options.table in ("java", "disk", "queues") or options.quick:
        return []
    return _among(LOAD_WORKLOADS, options)


def chosen_disk(options: argparse.Namespace) -> list[LoadWorkload]:
    """The workloads on slow volumes. They need root, so they run only on request."""
    return _among(DISK_WORKLOADS, options) if options.table == "disk" or options.only else []


def _among(workloads: Sequence[LoadWorkload], options: argparse.Namespace) -> list[LoadWorkload]:
    keys = set(options.only or (one.key for one in workloads)) - set(options.skip)
    return [one for one in workloads if one.key in keys and set(one.systems) & set(options.systems)]
