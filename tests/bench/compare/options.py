"""The command line of scripts/bench compare."""

import argparse
import json
import os
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NoReturn

from launcher import Unavailable

from .disk_workloads import DISK_WORKLOADS
from .install import floe_version
from .load_workloads import LOAD_WORKLOADS, LoadWorkload
from .production import PRODUCTION_WORKLOADS
from .report import LoadTable, Report, markdown
from .systems import FLOES, KAFKA_WARM_UP_FACTOR, LABELS
from .traffic import TRAFFIC_WORKLOADS
from .turn import QUEUE_SECONDS
from .volumes import MB_PER_S
from .workloads import ON_REQUEST, QUEUE_WORKLOADS, QUICK, WORKLOADS, Workload

NAME = "scripts/bench compare"
JAVA_ROUNDS = 2


@dataclass(frozen=True)
class Plan:
    """The workloads of a table with one column for each system, and its defaults."""

    workloads: Sequence[LoadWorkload]
    rounds: int
    seconds: int
    # The free space that the largest workload needs, with three replicas of each record and Floe's journals.
    disk_gb: int
    # Without it, the workloads choose their warm-up, and --warm-up does not apply.
    warm_s: int | None = None


PLANS: dict[LoadTable, Plan] = {
    "production": Plan(PRODUCTION_WORKLOADS, rounds=2, seconds=10, disk_gb=20, warm_s=60),
    "traffic": Plan(TRAFFIC_WORKLOADS, rounds=3, seconds=4, disk_gb=25),
    "load": Plan(LOAD_WORKLOADS, rounds=3, seconds=4, disk_gb=25),
    # The warm-up must fill the page cache and outlast the creation of Floe's journal. A measurement spans two checkpoints.
    "disk": Plan(DISK_WORKLOADS, rounds=1, seconds=60, disk_gb=20, warm_s=90),
}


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


def _defaults(field: str) -> str:
    return ", ".join(f"{getattr(plan, field)} for {table}" for table, plan in PLANS.items() if getattr(plan, field))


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
    tables: dict[str, list[str]] = {table: [one.key for one in plan.workloads] for table, plan in PLANS.items()}
    tables["java"] = [one.key for one in WORKLOADS]
    tables["queues"] = [one.key for one in QUEUE_WORKLOADS]
    keys = [key for own in tables.values() for key in own]
    listing = "\n".join(_listed(f"workloads of the table {table}", own) for table, own in tables.items())

    parser = Parser(
        prog=NAME,
        allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Measures Floe and other systems in turns, each with three nodes on loopback and replication factor 3.\n"
        "\ntables:\n"
        "  production  Kafka's Java client with LZ4, TLS, SCRAM, two consumer groups and 2 ms between nodes\n"
        "  traffic     what wide consumers, compression, a backfill and distant nodes cost Floe, as ratios\n"
        "  load        a cheap load generator, also on NATS JetStream and the floor, a minimal replicated log\n"
        f"  disk        each node has its own volume of {MB_PER_S} MB/s; needs root\n"
        "  java        Kafka's Java client without compression or encryption\n"
        "  queues      share groups with the Java client",
        epilog=f"{listing}\n\n"
        "tests/bench/README.md lists the required tools, time and disk space.\n"
        "The other systems are downloaded or built into target/compare, which also keeps the last results\n"
        "(results.json, compare.svg) and logs. Exit codes: 0 measured, 1 a workload failed or records were\n"
        "missing or duplicated, 2 invalid usage. Failed requests are reported in the table.",
    )
    what = parser.add_mutually_exclusive_group()
    what.add_argument(
        "--quick", action="store_true", help=f"measure only {', '.join(QUICK)}, without synced Kafka"
    )
    what.add_argument(
        "--table", choices=list(tables), help="measure only this (default: load and java)"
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
        help=f"rounds per system (default: {_defaults('rounds')}, {JAVA_ROUNDS} for java and queues, 1 with --quick)",
    )
    parser.add_argument(
        "--seconds",
        type=positive,
        metavar="N",
        help=f"the length of a measurement (default: {_defaults('seconds')}, "
        f"{QUEUE_SECONDS} for queues, where it also scales the backlogs and the slow records)",
    )
    parser.add_argument(
        "--warm-up",
        type=positive,
        metavar="N",
        help=f"seconds of load before a measurement (default: {_defaults('warm_s')}); "
        f"in the table production, Kafka gets {KAFKA_WARM_UP_FACTOR} times as many",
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
        "--baseline-skip", nargs="+", metavar="WORKLOAD", choices=keys, default=[], help="omit these for the baseline"
    )
    parser.add_argument(
        "--floe-bin",
        metavar="FILE",
        default=os.environ.get("FLOE_BIN"),
        help="default: $FLOE_BIN, else target/release/floe, which is built if it is missing",
    )
    parser.add_argument(
        "-o", "--output", choices=("table", "json"), default="table", help="default: table, in Markdown"
    )
    parser.add_argument(
        "--write", action="store_true", help="also write the measured tables, without the baseline, to their pages"
    )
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
    if not options.saved and not (chosen(options) or any(chosen_load(options, table) for table in PLANS)):
        parser.error("none of the chosen workloads runs on the chosen systems")
    return options


def java_systems(options: argparse.Namespace) -> list[str]:
    """Kafka is first, because the workload latency-half depends on its result."""
    return [system for system in ("kafka", *FLOES) if system in options.systems]


def chosen(options: argparse.Namespace) -> list[Workload]:
    """The workloads of the Java client."""
    if options.table in PLANS or not java_systems(options):
        return []
    table = QUEUE_WORKLOADS if options.table == "queues" else WORKLOADS
    usual = [workload.key for workload in table if workload.key not in ON_REQUEST]
    keys = set(QUICK if options.quick else options.only or usual) - set(options.skip)
    if "latency-half" in keys:
        # It needs to know Kafka's maximum.
        keys.add("produce-12")
    return [workload for workload in (*WORKLOADS, *QUEUE_WORKLOADS) if workload.key in keys]


def chosen_load(options: argparse.Namespace, table: LoadTable = "load") -> list[LoadWorkload]:
    """The workloads of one of the PLANS, of which only the table load runs by default."""
    if options.quick or not (options.only or table == (options.table or "load")):
        return []

    found = []
    for workload in PLANS[table].workloads:
        is_wanted = workload.key in options.only if options.only else not workload.is_on_request
        if not is_wanted or workload.key in options.skip:
            continue

        own = [system for system in workload.systems if runs_on(options, workload.key, system)]
        if own:
            found.append(replace(workload, systems=own))

    return found


def runs_on(options: argparse.Namespace, key: str, system: str) -> bool:
    return system in options.systems and not (system == "baseline" and key in options.baseline_skip)
