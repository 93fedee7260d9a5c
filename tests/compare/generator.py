"""Runs the load generator (load/) and reads its result."""

import json
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

from .tools import ToolFailed

LIMIT_S = 900


class ThreadGroup(TypedDict):
    threads: int
    cores: float
    busiest_cores: float


class Result(TypedDict):
    """The fields in use. load/result.go describes all of them."""

    records_per_s: float
    mb_per_s: float
    requests_per_s: float
    written_mb_per_s: float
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
    records_missing: int
    records_surplus: int
    memory_at_start: int
    memory_before_connecting: int
    memory_at_end: int


def run(binary: Path, arguments: Sequence[str]) -> Result:
    done = subprocess.run(
        [str(binary), *arguments], check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=LIMIT_S
    )
    if done.returncode != 0:
        raise ToolFailed(done.stderr.strip()[-600:] or f"the load generator exited with {done.returncode}")
    result: Result = json.loads(done.stdout)
    return result
