"""Builds and runs couriers.go, and reads its counters."""

import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from launcher.cluster import check

from . import kafka_records

RECORD_BYTES = 150


class Counters(NamedTuple):
    # The couriers that got an acknowledgement on their current connection.
    served: int
    acknowledged: int
    connects: int


def build(directory: Path) -> Path:
    check(shutil.which("go") is not None, "this drill needs Go 1.27 or later")
    program = directory / "couriers"
    subprocess.run(["go", "build", "-o", program, Path(__file__).with_suffix(".go")], check=True, timeout=600)
    return program


@contextmanager
def running(command: Sequence[str], topic: str, partitions: Sequence[int]) -> Iterator[Callable[[], Counters]]:
    """Connects all couriers at once, and disconnects them at the end of the `with` block."""
    batch = kafka_records.batch(bytes(RECORD_BYTES))
    bodies = [(kafka_records.produce_head(topic, partition, len(batch)) + batch).hex() for partition in partitions]
    with subprocess.Popen([*command, *bodies], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def counters() -> Counters:
            assert process.stdout is not None
            check(process.poll() is None, "the couriers have exited")
            print(file=process.stdin, flush=True)
            return Counters(*map(int, process.stdout.readline().split()))

        try:
            yield counters
        finally:
            process.kill()
