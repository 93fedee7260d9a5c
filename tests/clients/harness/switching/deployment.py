"""The three members of one group, which are replaced one at a time as in a rolling deployment."""

import os
import threading
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any

from ..clients import Client
from ..driver import Driver
from ..scenarios import check, eventually
from ..transactions.committed import check_exactly_once
from ..wire import Wire
from .history import History

if TYPE_CHECKING:
    from ..run import Run

PARTITIONS, MEMBERS = 6, 3
# A busy machine must not end a session, because an expelled member and its successor would both own a partition.
HEARTBEAT_MS, SESSION_MS = 500, 45_000
LIMIT_S = 120


@dataclass(frozen=True)
class Kind:
    members: str
    is_pipeline: bool

    @property
    def cell(self) -> str:
        return f"protocol switch: {self.members} members{', exactly once' if self.is_pipeline else ''}"


KINDS = [Kind(members, is_pipeline) for is_pipeline in (False, True) for members in ("eager", "cooperative", "static")]


class Host:
    """The driver that runs the members of all groups of one client."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self._one_at_a_time = threading.Lock()

    def call(self, operation: str, **fields: Any) -> Any:
        with self._one_at_a_time:
            return self.driver.call(operation, limit_s=2 * LIMIT_S, **fields)


class Deployment:
    def __init__(self, run: "Run", client: Client, host: Host, kind: Kind, group: str, topic: str) -> None:
        self.run, self.client, self.host, self.kind, self.group, self.topic = run, client, host, kind, group, topic
        self.output = run.topics.create(f"output-{client.name}", 1, {}) if kind.is_pipeline else ""
        self.history = History(PARTITIONS)
        self.events_seen = 0
        # The name of the running member in each slot, and the number of members that were ever started.
        self.members: dict[int, str] = {}
        self.started = 0
        self.failure: Exception | None = None

    def do(self, step: Callable[["Deployment"], None]) -> None:
        """Keeps a failure for this group's own cell, so that the other groups continue."""
        try:
            if not self.failure:
                step(self)
        except Exception as failure:
            self.failure = failure

    def begin_upgrade(self) -> None:
        """Starts a classic group, and replaces its first member."""
        timing = {"consumer.heartbeat.interval.ms": str(HEARTBEAT_MS), "consumer.session.timeout.ms": str(SESSION_MS)}
        self.host.call("share_configure", group=self.group, configs=timing)
        for slot in range(MEMBERS):
            self._start(slot, "classic")
        self._settle()

        # An eager group is joined during its rebalance. A cooperative one is joined afterwards, when its members have a history.
        self._stop(0)
        if self.kind.members == "cooperative":
            self._settle()
        self._start(0, "consumer")
        self._settle()
        self._await_type("consumer")

    def finish_upgrade_and_downgrade(self) -> None:
        self._settle()
        for slot in range(1, MEMBERS):
            self._replace(slot, "consumer")

        for slot in range(MEMBERS):
            self._replace(slot, "classic")
        self._await_type("classic")
        self._settle()

    def drain(self) -> None:
        """Waits until the members have processed the whole input, which no longer grows, and closes them."""
        ends = [self.run.topics.wire.end_offset(self.topic, partition) for partition in range(PARTITIONS)]
        # A plain consumer does not repeat a refused commit.
        progress = self.history.committed if self.kind.is_pipeline else self.history.unread
        self._await(f"the members reach the offsets {ends}", lambda: progress == ends)

        for member in self.members.values():
            self.host.call("member_stop", member=member)
        self._await("all members have closed", lambda: self.history.closed >= set(self.members.values()))

    def verify(self) -> None:
        if self.failure:
            raise self.failure
        if not self.kind.is_pipeline:
            return

        expected = [f"{partition}:{offset}" for partition, end in enumerate(self.history.committed) for offset in range(end)]
        # A duplicate takes the place of an expected record, or lies in the same fetch as the last of them.
        limits = {"count": len(expected), "timeout_ms": LIMIT_S * 1000, "linger_ms": 200}
        found = self.host.call("read_isolated", topic=self.output, partition=0, isolation="read_committed", **limits)["values"]
        # The sort is stable, so it keeps the order within each partition of the input.
        check_exactly_once(sorted(found, key=lambda value: int(value.split(":")[0])), expected, "the output")

    def _replace(self, slot: int, protocol: str) -> None:
        self._stop(slot)

        # If librdkafka gains a partition and loses it again before it has seen the gain, it never confirms the revocation.
        if self.client.name == "confluent-kafka" and self.kind.members != "static":
            self._settle()

        self._start(slot, protocol)
        self._settle()

    def _start(self, slot: int, protocol: str) -> None:
        self.started += 1
        self.members[slot] = f"{self.group}/{self.started}-{protocol}"

        identity = f"{self.group}-pod-{slot}"
        self.host.call(
            "member_start",
            member=self.members[slot],
            group=self.group,
            topic=self.topic,
            protocol=protocol,
            cooperative=self.kind.members == "cooperative",
            instance_id=identity if self.kind.members == "static" else "",
            transactional_id=identity if self.kind.is_pipeline else "",
            output=self.output,
            heartbeat_ms=HEARTBEAT_MS,
            session_ms=SESSION_MS,
        )

    def _stop(self, slot: int) -> None:
        member = self.members.pop(slot)
        self.host.call("member_stop", member=member)
        self._await(f"{member} has closed", lambda: member in self.history.closed)

    def _settle(self) -> None:
        self._read_events()
        self.history.committers.clear()

        members = list(self.members.values())
        self._await(f"{members} commit equal shares", lambda: self.history.is_shared_evenly(members))

    def _await_type(self, expected: str) -> None:
        """A client could otherwise pass by falling back to the classic protocol, and the broker by never converting the group back."""
        with closing(Wire(self.run.cluster.bootstrap)) as wire:
            eventually(lambda: check(wire.group_type(self.group) == expected, f"the group's type did not become {expected}"), LIMIT_S)

    def _await(self, what: str, is_done: Callable[[], bool]) -> None:
        self._log(f"waiting until {what}")
        history = self.history
        deadline = time.monotonic() + LIMIT_S
        while True:
            self._read_events()
            if is_done():
                return

            check(self.host.driver.process.poll() is None, "the driver has exited")
            state = f"the owners are {history.owners}, the committers {history.committers}, and the last refusal is {history.last_refusal}"
            check(time.monotonic() < deadline, f"timed out waiting until {what}; {state}")
            time.sleep(0.05)

    def _read_events(self) -> None:
        events = self.host.driver.snapshot()[self.events_seen :]
        self.events_seen += len(events)
        for event in events:
            if event["member"].startswith(f"{self.group}/"):
                self._log(event)
                self.history.add(event)

    def _log(self, entry: object) -> None:
        with open(os.path.join(self.run.logs, f"{self.group}.log"), "a") as log:
            print(f"{datetime.now():%H:%M:%S.%f} {entry}", file=log)
