"""The command line of scripts/bench large-groups. It starts the clusters and kills the nodes that main.go names."""

import argparse
import json
import math
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from launcher import ROOT, TIED, Unavailable, interruption

from ...compare import install, machine
from ...compare.clusters import Cluster
from ...compare.options import base_port, positive
from ...compare.rounds import alone
from ...compare.testbed import FAILURES, Testbed, say
from ...drills.figures import Steal, percentile

NAME = "scripts/bench large-groups"
SYSTEMS = {"floe": "Floe", "kafka": "Kafka"}
PROTOCOLS = ("classic", "consumer")
HEADER = """\
| Protocol | System | Longest pause of a partition: median | p99 | longest | Total pause: median | Restart |
|---|---|---|---|---|---|---|"""


@dataclass(frozen=True)
class Pauses:
    """The result of main.go. The lists have one figure for each partition."""

    restart_s: float
    longest_s: list[float]
    total_s: list[float]

    def __str__(self) -> str:
        longest = [percentile(self.longest_s, percent) for percent in (50, 99, 100)]
        figures = [*longest, percentile(self.total_s, 50), self.restart_s]
        return " | ".join(f"{figure:.1f} s" for figure in figures)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=NAME, description="Measures the pauses of a group's rolling restart.")
    add = parser.add_argument
    add("--members", type=positive, default=1000, metavar="N", help="members, and partitions (default: 1000)")
    add("--batch-percent", type=positive, default=25, metavar="P", help="members that restart together (default: 25)")
    add("--commit-ms", type=positive, default=1000, metavar="MS", help="each member's commit interval (default: 1000)")
    add("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS), help="default: both")
    add("--protocols", nargs="+", choices=PROTOCOLS, default=PROTOCOLS, help="default: both")
    add("--base-port", type=base_port, metavar="P", help="the first of 30 ports for the nodes (default: from 24000)")
    parser.set_defaults(floe_bin=os.environ.get("FLOE_BIN"), baseline_bin=None)
    return parser.parse_args()


def batch_size(options: argparse.Namespace) -> int:
    members: int = options.members
    percent: int = min(options.batch_percent, 100)
    return math.ceil(members * percent / 100)


def measure(program: Path, cluster: Cluster, protocol: str, options: argparse.Namespace) -> Pauses:
    command = [
        *TIED,
        str(program),
        f"-bootstrap={cluster.bootstrap}",
        f"-protocol={protocol}",
        f"-members={options.members}",
        f"-batch={batch_size(options)}",
        f"-commit-interval={options.commit_ms}ms",
    ]

    # Each step of the program has its own time limit.
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as members:
        assert members.stdout
        try:
            for message in map(json.loads, members.stdout):
                if "kill" not in message:
                    return Pauses(**message)

                os.kill(cluster.processes()[message["kill"]], signal.SIGKILL)
                print(file=members.stdin, flush=True)
        finally:
            members.kill()
    raise RuntimeError("the members have failed")


def compare(testbed: Testbed, options: argparse.Namespace) -> bool:
    """Prints the table, and returns whether all measurements have succeeded."""
    testbed.install(options.systems, [])
    program = install.group_members(testbed.home / "bin")
    steal = Steal()

    rows = []
    has_passed = True
    for protocol in options.protocols:
        for system in options.systems:
            began = time.monotonic()
            try:
                with testbed.started(system) as cluster:
                    figures = str(measure(program, cluster, protocol, options))
            except FAILURES as error:
                say(f"{NAME}: {error}; the nodes' logs are in {testbed.home}")
                figures = "failed | | | |"
                has_passed = False

            rows.append(f"| `{protocol}` | {SYSTEMS[system]} | {figures} |")
            say(f"{rows[-1]} (measured in {time.monotonic() - began:.0f} s)")

    versions = testbed.versions(options.systems)
    print(HEADER, *rows, "", sep="\n")
    print(f"{options.members:,} members in batches of {batch_size(options):,}; {machine.processors()}, {steal}.")
    print(", ".join(f"{SYSTEMS[system]} {version}" for system, version in versions.items()) + ".")
    if has_passed:
        print("No partition had two owners, and no new owner started before the last accepted commit.")
    return has_passed


def main() -> int:
    options = parse_options()
    interruption.listen()
    machine.raise_open_files_limit()

    home = ROOT / "target" / "compare"
    home.mkdir(parents=True, exist_ok=True)
    try:
        with alone(home):
            return 0 if compare(Testbed(ROOT, home, options), options) else 1
    except Unavailable as error:
        say(f"{NAME}: {error}")
        return 1
    except interruption.Interrupted as interrupted:
        return interrupted.exit_code


if __name__ == "__main__":
    sys.exit(main())
