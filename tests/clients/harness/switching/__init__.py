"""A rolling deployment changes a running group from the classic protocol to KIP-848, and another one changes it back.

Each client runs eager, cooperative and static members, both as plain consumers and as exactly-once pipelines. All groups
run at the same time, and read one topic that is written steadily. Their coordinator is killed while they have members of both
protocols, and stays down until they have returned to the classic one.

No member joins at the moment of the kill, because that can fail a consumer on Kafka too. For example, librdkafka gives up the
OffsetFetch for its new partitions.
"""

import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from ..clients import Client
from ..wire import Ticker
from . import restores
from .deployment import KINDS, PARTITIONS, Deployment, Host, Kind

if TYPE_CHECKING:
    from ..run import Run

CLIENTS = ("confluent-kafka", "java", "franz-go")
RECORD_INTERVAL_S = 0.2


@contextmanager
def beside_steady_checks(run: "Run", wanted: Callable[[str], bool]) -> Iterator[None]:
    """Runs the checks without a kill during the `with` block, if the run is a quick one."""
    with ThreadPoolExecutor(1) as pool:
        switching = pool.submit(_switch, run, wanted, kills=False) if _is_quick(run) else None
        yield
    if switching:
        switching.result()


def run(run: "Run", wanted: Callable[[str], bool]) -> None:
    """Runs the checks whose names are `wanted`, unless they have run beside the steady checks."""
    if not _is_quick(run):
        _switch(run, wanted, kills=True)


def run_restores(run: "Run", wanted: Callable[[str], bool]) -> None:
    """Runs the checks in which the same kinds of members live through restores."""
    if not _is_quick(run):
        restores.run(run, wanted)


def _is_quick(run: "Run") -> bool:
    """The quick suite has only Python clients, and no time for checks that need the cluster to themselves."""
    return not any(client.name in ("java", "franz-go") for client in run.clients)


def _switch(run: "Run", wanted: Callable[[str], bool], kills: bool) -> None:
    kinds = [kind for kind in KINDS if wanted(kind.cell)]
    clients = [client for client in run.clients if client.name in CLIENTS]
    if not kinds or not clients:
        return

    topic = run.topics.create("switching", PARTITIONS, {})
    victim = run.topics.wire.coordinator(topic)
    names = (f"{topic}-{number}" for number in itertools.count())
    groups = (name for name in names if run.topics.wire.coordinator(name) == victim)

    with ExitStack() as cleanup:
        deployments = []
        for client in clients:
            host = Host(run.open(client))
            cleanup.callback(host.driver.kill)
            deployments += [Deployment(run, client, host, kind, next(groups), topic) for kind in kinds if _can_switch(run, client, kind)]
        if not deployments:
            return

        with Ticker(run.cluster.bootstrap, topic, PARTITIONS, RECORD_INTERVAL_S):
            _in_all(deployments, Deployment.begin_upgrade)

            if kills:
                # The coordinator may have moved since the names were chosen.
                victim = run.topics.wire.coordinator(deployments[0].group)
                run.cluster.kill(victim)
                cleanup.callback(run.cluster.start, victim)

            _in_all(deployments, Deployment.finish_upgrade_and_downgrade)

        _in_all(deployments, Deployment.drain)
        for deployment in deployments:
            run.attempt(deployment.client, deployment.kind.cell, deployment.verify)


def _can_switch(run: "Run", client: Client, kind: Kind) -> bool:
    """Kafka refuses to convert a group whose assignments have user data, as those of librdkafka's cooperative assignor do."""
    return bool(run.cluster.native) or client.name != "confluent-kafka" or kind.members != "cooperative"


def _in_all(deployments: list[Deployment], step: Callable[[Deployment], None]) -> None:
    with ThreadPoolExecutor(len(deployments)) as pool:
        list(pool.map(lambda deployment: deployment.do(step), deployments))
