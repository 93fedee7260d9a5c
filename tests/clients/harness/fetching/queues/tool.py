"""Every option of kafka-share-groups that involves the cluster."""

import datetime
import subprocess
import tempfile
import time
from pathlib import Path

from ...records import plain
from ...scenarios import check, eventually
from ...transactions.tool import JAVA
from .group import Group

CELL = "queues: kafka-share-groups"
RECORDS = 10


class Tool:
    def __init__(self, group: Group) -> None:
        self.group, self.ours = group, ("--group", group.name)

    def run(self, *arguments: str) -> str:
        """Returns all output. The tool reports some failures only there."""
        run = self.group.run
        main = ("-cp", run.layout.cached("java", "jars", "*"), "org.apache.kafka.tools.consumer.group.ShareGroupCommand")
        done = subprocess.run([*JAVA, *main, "--bootstrap-server", run.cluster.bootstrap, *arguments], capture_output=True, text=True, timeout=120)
        return "\n".join(line for line in (done.stdout + done.stderr).splitlines() if not line.startswith("SLF4J"))

    def says(self, text: str, *arguments: str) -> None:
        said = self.run(*arguments)
        check(text in said, f"{' '.join(arguments)}: {said[:1500]!r} lacks {text!r}")

    def shows(self, columns: str, expected: list[str], *arguments: str) -> None:
        """Compares these columns of the group's rows, in any order."""
        said = self.run(*arguments)
        # A coordinator's address and its id are one column.
        lines = [line.replace("COORDINATOR (ID)", "COORDINATOR ID").split() for line in said.splitlines()]
        header = next((line for line in lines if line[:1] == ["GROUP"]), [])
        rows = [dict(zip(header, line)) for line in lines if line[:1] == [self.group.name]]
        found = sorted(" ".join(row.get(column, "?") for column in columns.split()) for row in rows)
        check(found == sorted(expected), f"{' '.join(arguments)}: {columns} is not {expected} in {said[:1500]!r}")

    def await_starts(self, *starts: int) -> None:
        rows = [f"{partition} {start} {RECORDS - start}" for partition, start in enumerate(starts)]
        eventually(lambda: self.shows("PARTITION START-OFFSET LAG", rows, "--describe", *self.ours))

    def reset(self, expected: list[str], *arguments: str) -> None:
        self.shows("PARTITION NEW-OFFSET", expected, "--reset-offsets", *self.ours, *arguments)


def every_option(group: Group) -> None:
    group.create(partitions=2)
    first_ms = int(time.time() - 3600) * 1000
    for partition in range(2):
        records = [plain(f"{partition}-{offset}") | {"timestamp": first_ms + 1000 * offset} for offset in range(RECORDS)]
        group.admin.call("produce", topic=group.topic, partition=partition, records=records)
    tool, consumer = Tool(group), group.join()
    consumer.take(2 * RECORDS)
    with tempfile.TemporaryDirectory() as directory:
        _with_a_member(tool, Path(directory))
        consumer.close()
        eventually(lambda: tool.shows("STATE #MEMBERS", ["Empty 0"], "--describe", "--state", *tool.ours))
        _resets(tool, Path(directory), first_ms)
    consumer = group.join()
    consumer.expect("0-8", "0-9", "1-9")
    consumer.close()
    _deletions(tool)


def _with_a_member(tool: Tool, directory: Path) -> None:
    name, topic, ours = tool.group.name, tool.group.topic, tool.ours
    settings = directory / "admin.properties"
    settings.write_text("client.id=operator\n")
    tool.says(name, "--list", "--command-config", str(settings), "--timeout", "60000")
    tool.shows("STATE", ["Stable"], "--list", "--state")
    tool.shows("STATE", ["Stable"], "--list", "--state", "Stable")
    tool.shows("STATE", [], "--list", "--state", "Empty,Dead")
    eventually(lambda: tool.shows("TOPIC PARTITION LAG", [f"{topic} 0 0", f"{topic} 1 0"], "--describe", "--offsets", "--verbose", *ours))
    # Kafka stores the start offset from before the last acknowledgement. Floe reports the current one.
    if tool.group.run.cluster.native:
        tool.await_starts(RECORDS, RECORDS)
    tool.shows("PARTITION LAG", ["0 0", "1 0"], "--describe", "--all-groups")
    tool.shows("#PARTITIONS ASSIGNMENT", [f"2 {topic}:0,1"], "--describe", "--members", *ours)
    tool.says("MEMBER-EPOCH", "--describe", "--members", "--verbose", *ours)
    tool.shows("STATE #MEMBERS", ["Stable 1"], "--describe", "--state", "--verbose", *ours)
    tool.says("not found", "--describe", "--group", "no-such-queue")
    tool.says("is not empty", "--reset-offsets", "--to-earliest", "--all-topics", "--execute", *ours)
    tool.says("not empty", "--delete-offsets", "--topic", topic, *ours)
    tool.says("not EMPTY", "--delete", *ours)


def _resets(tool: Tool, directory: Path, first_ms: int) -> None:
    topic = tool.group.topic
    tool.reset(["0 0", "1 0"], "--to-earliest", "--all-topics", "--dry-run")
    tool.shows("PARTITION LAG", ["0 0", "1 0"], "--describe", *tool.ours)
    tool.reset(["0 0", "1 0"], "--to-earliest", "--all-topics", "--execute")
    tool.await_starts(0, 0)
    tool.reset([f"1 {RECORDS}"], "--to-latest", "--topic", f"{topic}:1", "--execute")
    tool.await_starts(0, RECORDS)
    moment = datetime.datetime.fromtimestamp(first_ms / 1000 + 4, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")
    tool.reset(["0 4", "1 4"], "--to-datetime", moment, "--topic", topic, "--execute")
    tool.reset(["0 8"], "--to-offset", "8", "--topic", f"{topic}:0", "--execute")
    tool.await_starts(8, 4)
    tool.reset(["0 8", "1 4"], "--to-current", "--topic", topic, "--execute")
    plan = directory / "plan.csv"
    plan.write_text(tool.run("--reset-offsets", *tool.ours, "--to-offset", "9", "--topic", f"{topic}:1", "--dry-run", "--export").strip() + "\n")
    check(plan.read_text() == f"{topic},1,9\n", f"the exported plan is {plan.read_text()!r}")
    tool.reset(["1 9"], "--from-file", str(plan), "--execute")
    tool.await_starts(8, 9)


def _deletions(tool: Tool) -> None:
    name, topic, ours = tool.group.name, tool.group.topic, tool.ours

    def await_deletion() -> None:
        eventually(lambda: check(name not in tool.run("--list"), "the deleted group is still listed"))

    eventually(lambda: tool.says("Successful", "--delete-offsets", "--topic", topic, *ours))
    eventually(lambda: tool.shows("PARTITION", [], "--describe", *ours))
    tool.says("was successful", "--delete", *ours)
    await_deletion()
    # A reset creates the group.
    tool.reset(["0 3", "1 3"], "--to-offset", "3", "--topic", topic, "--execute")
    tool.await_starts(3, 3)
    tool.says(name, "--delete", "--all-groups")
    await_deletion()
