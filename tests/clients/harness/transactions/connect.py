"""Kafka Connect with exactly.once.source.support copies each line of a file once, while nodes and workers are killed."""

import subprocess
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

from ..clients import Client
from ..driver import Driver
from ..scenarios import check, eventually
from ..tables.connect import Connect
from . import committed

if TYPE_CHECKING:
    from ..run import Run

CELL = "transactions: connect exactly-once source, nodes and workers killed"
# Each batch of lines is one transaction.
LINES, BATCH_LINES = 2000, 10
# If a worker is killed after it has sent a source offset, the next worker waits for that transaction's timeout of 60 s
# before it answers any request.
LIMIT_S = 180


def run(run: "Run", java: Client) -> None:
    with tempfile.TemporaryDirectory(prefix="floe-connect-") as home:
        connect = Connect(run, java, Path(home), {"exactly.once.source.support": "enabled"}, LIMIT_S)
        for turn in range(committed.NODES):
            with connect.worker() as driver:
                if turn == 0:
                    connect.configure("lines", BATCH_LINES)
                _extend_until_copying(connect, driver)
                with committed.node_killed(run, turn):
                    _extend_until_copying(connect, driver)
                # The worker is killed while it is copying these lines.
                _extend_until_copying(connect, driver)
        with connect.worker() as driver:
            # The connector holds lines back unless the batch size exceeds the number of remaining lines.
            connect.configure("lines", len(connect.lines) + 1)
            _await_copied(connect, driver, len(connect.lines))
            connect.await_offset()
            driver.leave()
        expected = [line.decode() for line in connect.lines]
        committed.check_exactly_once(committed.values(run, connect.output), expected, connect.output)


def _extend_until_copying(connect: Connect, driver: Driver) -> None:
    before = len(connect.lines)
    connect.extend_file(LINES)
    _await_copied(connect, driver, before + 1)


def _await_copied(connect: Connect, driver: Driver, count: int) -> None:
    began = time.monotonic()
    # When each count was first seen. This distinguishes a slow connector from one that has stopped.
    reached_s: dict[int, float] = {}

    def is_copied() -> None:
        copied = len(committed.values(connect.run, connect.output))
        reached_s.setdefault(copied, round(time.monotonic() - began, 1))
        check(copied >= count, f"only {copied} of {count} lines were copied")

    try:
        eventually(is_copied, LIMIT_S)
    except AssertionError as error:
        _record_stall(connect, driver)
        progress, status = list(reached_s.items())[-5:], connect.ask("GET", "/lines/status")
        raise AssertionError(f"{error}; the last counts and their seconds are {progress}; the connector's status is {status}") from error


def _record_stall(connect: Connect, driver: Driver) -> None:
    """Logs the state of the cluster and the worker's threads, before a killed node is restarted."""
    cluster = connect.run.cluster
    views = [["doctor"], ["transaction", "list"], ["group", "describe", connect.group]]
    views += [["topic", "describe", topic] for topic in (connect.output, *connect.topics.values())]
    commands = [[cluster.binary, *view, "--server", cluster.native] for view in views]
    with Path(connect.run.logs, "connect-stall.log").open("a") as log:
        for command in (*commands, ["jstack", str(driver.process.pid)]):
            print("$", *command, file=log, flush=True)
            try:
                subprocess.run(command, stdout=log, stderr=log, timeout=60, check=False)
            except (OSError, subprocess.TimeoutExpired) as error:
                print(error, file=log, flush=True)
