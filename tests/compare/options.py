"""The command line of scripts/compare."""

import argparse
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from .install import Unavailable, floe_version
from .report import Report, markdown
from .workloads import ON_REQUEST, QUICK, WORKLOADS, Workload

NAME = "scripts/compare"


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{NAME}: {message}; see {NAME} --help\n")


def positive(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 100")
    return int(text)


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
    keys = [workload.key for workload in WORKLOADS]
    parser = Parser(
        prog=NAME,
        allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Measures Floe and Apache Kafka in turns: three nodes each on loopback, replication 3,\n"
        "acks=all, Kafka's own Java client. A ratio above 1 means that Floe is better.",
        epilog=f"workloads: {' '.join(keys)}\n\n"
        "Kafka comes from Maven Central into target/compare, where the last results and logs stay too\n"
        "(results.json, compare.svg). Exit codes: 0 measured, 1 something failed, 2 wrong usage.",
    )
    what = parser.add_mutually_exclusive_group()
    what.add_argument(
        "--quick", action="store_true", help=f"measure only {', '.join(QUICK)}, without synced Kafka"
    )
    what.add_argument("--only", nargs="+", metavar="WORKLOAD", choices=keys, help="measure only these workloads")
    what.add_argument(
        "--from",
        dest="saved",
        type=saved_report,
        metavar="FILE",
        help="show a report that was saved with -o json, without measuring",
    )
    parser.add_argument("--rounds", type=positive, metavar="N", help="rounds per system (default: 2, or 1 with --quick)")
    parser.add_argument(
        "--floe-bin",
        metavar="FILE",
        default=os.environ.get("FLOE_BIN"),
        help="default: $FLOE_BIN, else target/release/floe",
    )
    parser.add_argument(
        "-o", "--output", choices=("table", "json"), default="table", help="default: table, in Markdown"
    )
    parser.add_argument("--write", action="store_true", help="also write the table and the plot to docs/benchmarks.md")
    options = parser.parse_args(arguments)
    if options.floe_bin and not options.saved:
        try:
            floe_version(Path(options.floe_bin))
        except Unavailable as error:
            parser.error(str(error))
    options.rounds = options.rounds or (1 if options.quick else 2)
    return options


def chosen(options: argparse.Namespace) -> list[Workload]:
    usual = [workload.key for workload in WORKLOADS if workload.key not in ON_REQUEST]
    keys = set(QUICK if options.quick else options.only or usual)
    if "latency-half" in keys:
        # It needs to know Kafka's maximum.
        keys.add("produce-12")
    return [workload for workload in WORKLOADS if workload.key in keys]
