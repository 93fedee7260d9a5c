"""Runs the load generator (load/) and reads its result."""

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from subprocess import PIPE
from typing import TypedDict

from . import tools
from .tools import ToolFailed

LIMIT_S = 900


class ThreadGroup(TypedDict):
    threads: int
    cores: float
    busiest_cores: float


class Result(TypedDict):
    """The fields in use. load/result.go describes all of them."""

    topic: str
    was_ended: bool
    node_cores: float
    records_per_s: float
    mb_per_s: float
    requests_per_s: float
    written_mb_per_s: float
    writes_per_s: float
    acknowledged_mb: float
    longest_wait_s: float
    slowest_share: float | None
    elections: int
    threads: dict[str, ThreadGroup]
    p50_ms: float | None
    p99_ms: float | None
    read_p50_ms: float | None
    read_p99_ms: float | None
    backlog_mb_per_s: float
    cpu_us_per_batch: float | None
    stolen_share: float
    requests: int
    failed: int
    unanswered: int
    lost_connections: int
    errors: dict[str, int]
    records_appended: int
    records_acknowledged: int
    records_in_doubt: int
    records_missing: int
    records_surplus: int
    memory_at_start: int
    memory_before_connecting: int
    memory_at_end: int


def run(binary: Path, arguments: Sequence[str]) -> Result:
    result: Result = json.loads(tools.run([str(binary), *arguments], LIMIT_S))
    return result


class Stepped:
    """A generator that pauses after each of its steps (load/steps.go), which all have their own time limits."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def await_step(self) -> str:
        assert self.process.stdout and self.process.stderr
        line: str = self.process.stdout.readline()
        if not line:
            raise ToolFailed(self.process.stderr.read().strip()[-600:] or "the load generator was killed")
        return line

    def proceed(self) -> None:
        print(file=self.process.stdin, flush=True)

    def end_load(self) -> None:
        self.process.send_signal(signal.SIGUSR1)


@contextlib.contextmanager
def started(binary: Path, runs: Sequence[Sequence[str]]) -> Iterator[list[Stepped]]:
    """Starts a generator for each list of arguments. Their loads begin together, when all are connected."""
    with contextlib.ExitStack() as cleanup:
        generators = []
        for arguments in runs:
            command = [str(binary), "-stepped", *arguments]
            process = cleanup.enter_context(subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True))
            cleanup.callback(process.kill)
            generators.append(Stepped(process))

        for _step in ("create the topic", "connect"):
            _finish_step(generators)
        yield generators


def results(generators: Sequence[Stepped]) -> list[Result]:
    """Waits for the end of all loads."""
    _finish_step(generators)
    return [json.loads(one.await_step()) for one in generators]


def _finish_step(generators: Sequence[Stepped]) -> None:
    for one in generators:
        one.await_step()
    for one in generators:
        one.proceed()


def missing_or_double(found: Sequence[Result]) -> int:
    """Checks the log end offsets after loads that ran together. Of a shared topic, only the total can be checked."""
    wrong = 0
    for topic in {one["topic"] for one in found}:
        first, *others = writers = [one for one in found if one["topic"] == topic]
        if others:
            unexplained = first["records_appended"] - sum(one["records_acknowledged"] for one in writers)
            wrong += max(0, -unexplained, unexplained - sum(one["records_in_doubt"] for one in writers))
        else:
            wrong += first["records_missing"] + first["records_surplus"]

    return wrong
