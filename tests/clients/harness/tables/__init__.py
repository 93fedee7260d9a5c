"""Checks of log compaction and of the key index with real clients.

They run only on Floe, because they rely on its files, on its command line, and on the compaction of idle topics.
Older client versions are left out.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from . import connect, gaps, partitioners, streams

if TYPE_CHECKING:
    from ..run import Run


def run(run: "Run", wanted: Callable[[str], bool]) -> None:
    """Runs the checks whose names are `wanted`."""
    clients = [client for client in run.clients if not client.older]
    if not run.cluster.native or not clients:
        return
    gaps.run(run, [*clients, run.native], wanted)
    partitioners.run(run, [*clients, run.native], wanted)
    for client in clients:
        if client.name == "java" and wanted(streams.CELL):
            run.attempt(client, streams.CELL, lambda: streams.restore(run, client))
        if client.name == "java" and wanted(connect.CELL):
            run.attempt(client, connect.CELL, lambda: connect.restart(run, client))
