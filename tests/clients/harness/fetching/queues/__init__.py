"""Checks of share groups (KIP-932) with real clients and with kafka-share-groups."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from ...clients import Client
from . import administration, delivery, failover, requests, tool
from .group import Group

if TYPE_CHECKING:
    from ...run import Run

# The clients that have a share consumer.
CLIENTS = ("confluent-kafka", "java", "franz-go")
Scenario = Callable[[Group], None]


def run(run: "Run", wanted: Callable[[str], bool]) -> None:
    """Runs the checks whose names are `wanted`."""
    clients = [client for client in run.clients if client.name in CLIENTS]

    def checks_of(client: Client) -> None:
        for cell, scenario in _cells(run, client).items():
            if wanted(cell):
                run.attempt(client, cell, partial(_attempt, scenario, run, client))

    with ThreadPoolExecutor(len(CLIENTS)) as pool:
        list(pool.map(checks_of, clients))
    # The tool deletes all share groups, so it runs alone.
    for client in clients:
        if client.name == "java" and not run.cluster.ca and wanted(tool.CELL):
            run.attempt(client, tool.CELL, partial(_attempt, tool.every_option, run, client))
    if clients and wanted(failover.CELL):
        failover.run(run, clients)


def _cells(run: "Run", client: Client) -> dict[str, Scenario]:
    cells = delivery.CELLS | administration.CELLS
    if run.cluster.native:
        cells |= delivery.FLOE_CELLS
    if client.name == "franz-go":
        cells |= administration.KADM_CELLS | requests.CELLS
    return cells


def _attempt(scenario: Scenario, run: "Run", client: Client) -> None:
    group = Group(run, client)
    try:
        scenario(group)
    finally:
        group.close()
