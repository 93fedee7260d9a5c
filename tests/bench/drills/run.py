"""The command line of scripts/bench drills. Each drill gets its own cluster and prints its measurements."""

import argparse
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from launcher.cluster import CheckFailure, Cluster

from . import (
    churn,
    compaction,
    connections,
    console,
    encryption,
    followers,
    key_index,
    limits,
    many_partitions,
    memory,
    operations,
    scale,
    scrub,
    transactions,
    watchers,
)
from .keyed import Options, add_options, read_options
from .tiered import capacity, drain, latency, reads, restore

DRILLS = {
    "upgrade": operations.upgrade,
    "replace": operations.replace,
    "leaders": operations.leaders,
    "drain": operations.drain,
    "recovery": operations.recovery,
    "drain-faults": operations.drain_faults,
    "restart": operations.restart,
    "viewers": console.viewers,
    "many-topics": console.many_topics,
    "many-partitions": many_partitions.request_costs,
    "tls": encryption.cost,
    "scale-topics": scale.topics,
    "scale-groups": scale.groups,
    "scale-users": scale.users,
    "scale-acls": scale.acls,
    "transactional-ids": transactions.idle_ids,
    "scrub": scrub.latency,
    "follower-fetch": followers.latency,
    "memory-bound": memory.bound,
    "limits": limits.fill_all,
    "connections": connections.plain,
    "connections-tls": connections.secured,
    "idle-replicas": limits.idle_replicas,
}
TABLE_DRILLS: dict[str, Callable[[Cluster, Options], None]] = {
    "compaction-disk": compaction.disk,
    "compaction-latency": compaction.latency,
    "keys": key_index.keys,
    "watchers": watchers.cost,
    "stalled-watchers": watchers.stalled,
    "tiered-latency": latency.compare,
    "tiered-reads": reads.measure,
    "tiered-capacity": capacity.exceed_disk,
    "tiered-drain": drain.compare,
    "tiered-restore": restore.after_total_loss,
    "churn": churn.memory_levels_off,
}
SUMMARIES = {name: drill.__doc__ for name, drill in [*DRILLS.items(), *TABLE_DRILLS.items()]}


def run_on_new_cluster(name: str, base_port: int, drill: Callable[[Cluster], None]) -> bool:
    """Returns whether the drill has passed. Of its cluster, only the logs remain."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # Avoid /tmp, which may be a tmpfs.
    target = Path(__file__).parents[3] / "target" / "drills"
    target.mkdir(parents=True, exist_ok=True)

    with tempfile.TemporaryDirectory(dir=target) as directory:
        cluster = Cluster(os.path.abspath(os.environ["FLOE_BIN"]), Path(directory), base_port)
        try:
            drill(cluster)
        except CheckFailure as failure:
            print(f"scripts/bench: {name}: {failure}; the logs are in {target}", file=sys.stderr)
            return False
        finally:
            cluster.end()
            for log in Path(directory).glob("*.log"):
                log.replace(target / f"{name}-{log.name}")
    return True


def run_named(name: str, options: Options, cluster: Cluster) -> None:
    if name in TABLE_DRILLS:
        TABLE_DRILLS[name](cluster, options)
    else:
        DRILLS[name](cluster)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="scripts/bench drills",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="\n".join(f"{name:20}{summary}" for name, summary in SUMMARIES.items()),
    )
    parser.add_argument("drills", nargs="*", metavar="DRILL", help="default: all")
    parser.add_argument("--base-port", type=int, default=26000, metavar="P", help="first of 200 ports (default: 26000)")
    add_options(parser)
    options = parser.parse_args()
    if unknown := set(options.drills) - set(SUMMARIES):
        parser.error(f"unknown drill {' '.join(unknown)}; the drills are: {' '.join(SUMMARIES)}")

    outcome = 0
    for name in options.drills or SUMMARIES:
        print(f"== {name}: {SUMMARIES[name]}", flush=True)
        if not run_on_new_cluster(name, options.base_port, partial(run_named, name, read_options(options))):
            outcome = 1
    return outcome


if __name__ == "__main__":
    sys.exit(main())
