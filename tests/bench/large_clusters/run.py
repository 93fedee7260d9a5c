"""The command line of scripts/bench large-clusters."""

import argparse
import sys
from functools import partial

from launcher.cluster import Cluster

from ..drills.keyed import positive
from ..drills.run import run_on_new_cluster
from . import hot_node, large_node, move_rate
from .large_node import EVENTS, LARGE, MEDIUM, SMALL


def sizes(text: str) -> list[int]:
    return sorted({positive(size) for size in text.split(",")})


def events(text: str) -> list[str]:
    names = text.split(",")
    if not set(names) <= set(EVENTS):
        raise argparse.ArgumentTypeError(f"the events are {','.join(EVENTS)}")
    return names


def parse_options() -> argparse.Namespace:
    shared = argparse.ArgumentParser(add_help=False)
    shared.add_argument("--base-port", type=int, default=26000, metavar="P", help="first of 100 ports (default: 26000)")
    shared.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for all nodes")

    parser = argparse.ArgumentParser(prog="scripts/bench large-clusters")
    drills = parser.add_subparsers(dest="drill", required=True)

    add = drills.add_parser("large-node", parents=[shared], help=large_node.measure.__doc__).add_argument
    add("--partitions", type=sizes, default=f"{SMALL},{MEDIUM},{LARGE}", metavar="N,...", help="default: %(default)s")
    add("--topic-partitions", type=positive, default=100, metavar="N", help="partitions of each topic (default: 100)")
    add("--replica-kib", type=positive, metavar="N", help="size of each idle replica (default: one small record)")
    add("--events", type=events, default=",".join(EVENTS), metavar="NAME,...", help="default: %(default)s")
    add("--runs", type=positive, default=3, metavar="N", help="repetitions of each event (default: 3)")

    add = drills.add_parser("hot-node", parents=[shared], help=hot_node.measure.__doc__).add_argument
    add("--seconds", type=positive, default=60, metavar="S", help="length of one measurement (default: 60)")

    add = drills.add_parser("move-rate", parents=[shared], help=move_rate.measure.__doc__).add_argument
    add("--partitions", type=positive, default=900, metavar="N", help="default: 900")
    add("--replica-kib", type=positive, metavar="N", help="size of each replica (default: empty)")

    options = parser.parse_args()
    if options.drill == "large-node" and any(size % options.topic_partitions for size in options.partitions):
        parser.error("--partitions must be multiples of --topic-partitions")
    return options


def run(options: argparse.Namespace, cluster: Cluster) -> None:
    cluster.settings += options.set
    if options.drill == "large-node":
        large_node.measure(
            cluster, options.partitions, options.topic_partitions, options.replica_kib, options.events, options.runs
        )
    elif options.drill == "hot-node":
        hot_node.measure(cluster, options.seconds)
    else:
        move_rate.measure(cluster, options.partitions, options.replica_kib)


def main() -> int:
    options = parse_options()
    has_passed = run_on_new_cluster(options.drill, options.base_port, partial(run, options))
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
