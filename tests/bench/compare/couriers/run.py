"""The command line and the report of scripts/bench couriers."""

import argparse
import datetime
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import asdict
from typing import TypedDict

from launcher import ROOT, Unavailable, interruption

from .. import load_report, machine
from ..load_report import LoadReport
from ..load_rounds import LoadRounds
from ..options import base_port, positive
from ..report import PRODUCTS
from ..rounds import alone
from ..systems import BROKERS
from ..testbed import FAILURES, Testbed, say
from ..turn import Findings
from .steps import COURIERS_MIN, GOAL_MS, PRECISION
from .workloads import Couriers, Entry

NAME = "scripts/bench couriers"
RESULTS = "couriers.json"
COUNT_MAX = 100_000_000
DISK_GB = 15
FIXED_ROUNDS = 3
INDEXES = {"off": [False], "on": [True], "both": [False, True]}


class CouriersReport(TypedDict):
    date: str
    machine: str
    goal_ms: int
    table: LoadReport
    # Sentences about the steps that have ended a search or missed the goal at a fixed load.
    limits: list[str]
    steps: list[dict[str, object]]
    failures: list[str]


def count(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= COUNT_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to {COUNT_MAX}")
    return int(text)


def brokers(text: str) -> list[str]:
    names = text.split(",")
    if not set(names) <= set(BROKERS):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of {', '.join(BROKERS)}")
    return names


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=NAME,
        allow_abbrev=False,
        description=f"Finds the most couriers that three nodes serve with a p99 latency below {GOAL_MS} ms, to within "
        f"{PRECISION - 1:.0%}. Each courier sends one position a second, and three consumer groups read them.",
        epilog=f"tests/bench/README.md has the method. target/compare keeps the last results ({RESULTS}) and logs. "
        "Exit codes: 0 measured, 1 a workload, a position or a commit failed, 2 invalid usage.",
    )
    load = parser.add_mutually_exclusive_group()
    load.add_argument("--couriers", type=count, metavar="N", help="measure this load instead of searching")
    load.add_argument("--start", type=count, default=100_000, metavar="N", help="the first step (default: 100000)")

    add = parser.add_argument
    add("--systems", type=brokers, default=["floe", "kafka"], metavar="A,B", help="default: floe,kafka")
    add("--partitions", type=count, nargs="+", default=[100, 1000], metavar="N", help="default: 100 1000")
    add("--index", choices=INDEXES, default="both", help="the key index, which only Floe has (default: both)")
    add("--rounds", type=positive, metavar="N", help=f"rounds per system (default: 1, or {FIXED_ROUNDS} with --couriers)")
    add("--seconds", type=positive, default=10, metavar="N", help="the length of a measurement (default: 10)")
    add("--warm-up", type=positive, default=8, metavar="N", help="seconds of load before it (default: 8)")
    add("--base-port", type=base_port, metavar="P", help="the first of 30 ports for the nodes (default: from 24000)")
    add("--baseline-bin", metavar="FILE", help="also measure this binary of Floe, as the system baseline")
    add("--floe-bin", metavar="FILE", default=os.environ.get("FLOE_BIN"), help="default: $FLOE_BIN, else target/release/floe")
    add("-o", "--output", choices=("table", "json"), default="table", help="default: table, in Markdown")
    return parser


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.start < COURIERS_MIN:
        parser.error(f"--start must be at least {COURIERS_MIN}")
    if "baseline" in options.systems and not options.baseline_bin:
        parser.error("the system baseline needs --baseline-bin")

    names = {*options.systems, *(["baseline"] if options.baseline_bin else [])}
    options.systems = [name for name in BROKERS if name in names]
    options.partitions = sorted(set(options.partitions))
    options.indexes = INDEXES[options.index]
    options.rounds = options.rounds or (FIXED_ROUNDS if options.couriers else 1)

    if not Couriers(options).workloads():
        parser.error("Kafka has no key index")
    return options


def _step_document(entry: Entry) -> dict[str, object]:
    return {"system": entry.system, **asdict(entry.topic), **asdict(entry.step), "limit": entry.step.limit()}


def _report(couriers: Couriers, rounds: LoadRounds) -> CouriersReport:
    return {
        "date": datetime.date.today().isoformat(),
        "machine": machine.processors(),
        "goal_ms": GOAL_MS,
        "table": rounds.report(),
        "limits": [str(entry) for entry in couriers.limits],
        "steps": [_step_document(entry) for entry in couriers.log],
        "failures": rounds.findings.failures,
    }


def measure(testbed: Testbed, options: argparse.Namespace) -> CouriersReport:
    couriers = Couriers(options)
    findings = Findings()
    rounds = LoadRounds(testbed, couriers.workloads(), options.seconds, findings, options.warm_up, couriers.warm_up_kafka)
    testbed.install(rounds.systems, ["load"])

    def save() -> None:
        with interruption.held_back():
            (testbed.home / RESULTS).write_text(json.dumps(_report(couriers, rounds), indent=1) + "\n")

    rounds.run(options.rounds, save)

    # These count even if their measurement was discarded.
    findings.failures += [str(entry) for entry in couriers.log if entry.step.failures()]
    save()
    return _report(couriers, rounds)


def markdown(report: CouriersReport) -> str:
    table = report["table"]
    products = ", ".join(f"{PRODUCTS[system]} {version}" for system, version in table["versions"].items())
    times = "1 round" if table["rounds"] == 1 else f"median of {table['rounds']} rounds ± half of their range"
    setting = (
        f"{report['date']}, {report['machine']}; {products}; {times}; {table['seconds']:g} s per measurement after a "
        f"warm-up of {table['warm_seconds']:g} s. The goal is a p99 below {report['goal_ms']} ms. All nodes and the "
        "client share these processors and one disk. A factor in parentheses is Floe's figure divided by that column's."
    )
    if table["discarded"]:
        setting += f" Measurements that were discarded because the host stole CPU time: {table['discarded']}."

    notes = [f"- {limit}" for limit in report["limits"]] + [f"- **Failed:** {failure}" for failure in report["failures"]]
    return "\n\n".join(filter(None, [load_report.table(table), "\n".join(notes), setting]))


def main(arguments: Sequence[str]) -> int:
    options = parse(arguments)
    interruption.listen()
    machine.raise_open_files_limit()

    home = ROOT / "target" / "compare"
    try:
        home.mkdir(parents=True, exist_ok=True)
        if machine.free_gb(home) < DISK_GB:
            raise Unavailable(f"{home} needs {DISK_GB} GB of free space")
        with alone(home):
            report = measure(Testbed(ROOT, home, options), options)
    except (Unavailable, *FAILURES) as error:
        say(f"{NAME}: {error}")
        return 1
    except interruption.Interrupted as interrupted:
        say(f"{NAME}: interrupted")
        return interrupted.exit_code

    print(json.dumps(report, indent=1) if options.output == "json" else markdown(report))
    return 1 if report["failures"] else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
