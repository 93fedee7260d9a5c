"""Members keep running while their topic is restored in the place of a re-created one, and then while their group is restored.

Each kind of member has its own group. All of them read one topic, so they pass through the steps together.

Invariant: after each restore, a member reads exactly the records from the restored offset on, each once and in order.
"""

import json
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from ..clients import Client
from ..scenarios import check, eventually
from .deployment import HEARTBEAT_MS, LIMIT_S, SESSION_MS, Host

if TYPE_CHECKING:
    from ..run import Run

CLIENTS = ("confluent-kafka", "java")
CELLS = {False: "restore: running consumers", True: "restore: running consumers, exactly once"}
# The group protocol, and the kind of member.
KINDS = [("classic", "eager"), ("classic", "cooperative"), ("classic", "static"), ("consumer", "dynamic"), ("consumer", "static")]
# The position in the re-created topic lies among the unread records of the original, so nothing looks out of range.
RESTORED_OFFSET, NAMESAKE_END, ORIGINAL_END, LATER_END = 10, 50, 100, 120


@dataclass
class Member:
    client: Client
    host: Host
    group: str
    protocol: str
    kind: str
    # The output topic of a pipeline, or empty.
    output: str

    def start(self, topic: str) -> None:
        self.host.call(
            "member_start",
            member=self.group,
            group=self.group,
            topic=topic,
            protocol=self.protocol,
            cooperative=self.kind == "cooperative",
            instance_id=self.group if self.kind == "static" else "",
            transactional_id=self.group if self.output else "",
            output=self.output,
            heartbeat_ms=HEARTBEAT_MS,
            session_ms=SESSION_MS,
        )

    def offsets(self, kind: str) -> list[int]:
        """The offsets of the records that it has read or committed, in that order."""
        events = [event for event in self.host.driver.snapshot() if event["member"] == self.group]
        failures = [event["detail"] for event in events if event["kind"] == "failed"]
        if failures:
            raise RuntimeError(f"{self.group} failed: {failures}")
        return [offset for event in events if event["kind"] == kind for _, offset in event["detail"]]

    def await_commits(self, expected: list[int]) -> None:
        def probe() -> None:
            found = self.offsets("committed")
            check(found == expected, f"{self.group} has committed {found}, not {expected}")

        eventually(probe, LIMIT_S)

    def verify(self, expected: list[int]) -> None:
        read = self.offsets("read")
        check(read == expected, f"{self.group} has read {read}, not {expected}")

        if self.output:
            limits = {"count": len(expected), "timeout_ms": LIMIT_S * 1000, "linger_ms": 200}
            found = self.host.call("read_isolated", topic=self.output, partition=0, isolation="read_committed", **limits)["values"]
            check(found == [f"0:{offset}" for offset in expected], f"the output of {self.group} is {found}")


def run(run: "Run", wanted: Callable[[str], bool]) -> None:
    clients = [client for client in run.clients if client.name in CLIENTS]
    cells = {is_pipeline: cell for is_pipeline, cell in CELLS.items() if wanted(cell)}
    if not clients or not cells or not run.cluster.native or run.cluster.is_closed:
        return

    with ExitStack() as cleanup:
        members = []
        for client in clients:
            host = Host(run.open(client))
            cleanup.callback(host.driver.kill)
            for is_pipeline in cells:
                for protocol, kind in KINDS:
                    group = run.topics.fresh(f"{client.name}-{protocol}-{kind}")
                    output = run.topics.create("output", 1, {}) if is_pipeline else ""
                    members.append(Member(client, host, group, protocol, kind, output))

        expected: list[int] = []
        failure = None
        try:
            expected = _restore_twice(run, members)
        except Exception as error:  # Every cell reports it.
            failure = error

        for client in clients:
            for is_pipeline, cell in cells.items():
                own = [member for member in members if member.client is client and bool(member.output) == is_pipeline]
                run.attempt(client, cell, partial(_verify, own, expected, failure))


def _verify(members: list[Member], expected: list[int], failure: Exception | None) -> None:
    if failure:
        raise failure
    for member in members:
        member.verify(expected)


def _restore_twice(run: "Run", members: list[Member]) -> list[int]:
    """Returns the offsets that each member must have processed."""
    floe, expected = run.cluster.floe, []

    def await_all(first: int, end: int) -> None:
        expected.extend(range(first, end))
        for member in members:
            member.await_commits(expected)

    def back_up() -> str:
        return str(json.loads(floe("remote", "backup", "-o", "json"))["time"])

    topic = run.topics.create("restored", 1, {"remote.storage.enable": "true"})
    _write(run, topic, ORIGINAL_END)
    for member in members:
        floe("group", "reset", member.group, "--topic", topic, "--to", str(RESTORED_OFFSET))
    before_deletion = back_up()

    floe("topic", "delete", topic)
    run.topics.create_named(topic, 1)
    _write(run, topic, NAMESAKE_END)
    for member in members:
        member.start(topic)
    await_all(0, NAMESAKE_END)

    floe("topic", "restore", topic, "--at", before_deletion, "--replace", "--accept-loss")
    await_all(RESTORED_OFFSET, ORIGINAL_END)

    before_later_records = back_up()
    _write(run, topic, LATER_END - ORIGINAL_END)
    await_all(ORIGINAL_END, LATER_END)

    for member in members:
        floe("group", "restore", member.group, "--at", before_later_records)
    await_all(ORIGINAL_END, LATER_END)
    return expected


def _write(run: "Run", topic: str, count: int) -> None:
    run.cluster.produce(run, topic, [b"key\tvalue"] * count)
