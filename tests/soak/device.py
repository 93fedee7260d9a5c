"""The process that serves one drive from power-on to power-off.

Usage: python -m soak.device DIRECTORY SEED ATOMIC_BYTES DESCRIPTOR. The descriptor is a connection on which it receives a `Behavior` or a
`PowerCut`, and answers each with the effects since its previous answer.

Invariants:
- After a power cut, the process answers no request and never writes to the image again.
- When the connection closes, for whatever reason, the process unmounts the file system and the drive, and exits.
"""

import contextlib
import os
import random
import select
import sys
import time
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

from .drive import Behavior, Drive, PowerCut
from .fuse import Export, Opcode, detach

# How long a power cut waits for any unflushed write, after its patience has ended.
IDLE_S = 1
TICK_S = 0.1


@dataclass(frozen=True)
class Paths:
    directory: Path

    @property
    def image(self) -> Path:
        return self.directory / "image"

    @property
    def export(self) -> Path:
        return self.directory / "device"

    @property
    def mount_point(self) -> Path:
        return self.directory / "mount"

    def unmount(self) -> None:
        detach(self.mount_point)
        detach(self.export)


def report(drive: Drive, control: Connection) -> None:
    control.send(drive.effects)
    drive.effects.clear()


def serve_until_power_cut(drive: Drive, export: Export, control: Connection) -> None:
    cut: PowerCut | None = None
    impatient_at = 0.0

    while cut is None or time.monotonic() < impatient_at + IDLE_S:
        readable = select.select([export.descriptor, control.fileno()], [], [], TICK_S if cut else None)[0]

        if control.fileno() in readable:
            command = control.recv()
            if isinstance(command, Behavior):
                drive.behavior = command
                report(drive, control)
            else:
                cut = command
                impatient_at = time.monotonic() + command.patience_s

        request = export.receive()
        if request is None:
            continue

        if cut and request.opcode == Opcode.FSYNC:
            writes_min = cut.writes_min if time.monotonic() < impatient_at else 1
            if len(drive.cache) >= writes_min:
                return
        export.answer(request)


def main(paths: Paths, seed: int, atomic_bytes: int, control: Connection) -> None:
    drive = Drive(os.open(paths.image, os.O_RDWR), random.Random(seed), atomic_bytes=atomic_bytes)
    export = Export(paths.export, drive, paths.image.stat().st_size)

    try:
        with contextlib.suppress(EOFError, ConnectionError):
            report(drive, control)
            serve_until_power_cut(drive, export, control)
            drive.cut_power()
            report(drive, control)

            # The node must not see an error, so its requests hang until it has been killed.
            control.poll(None)
    finally:
        # This fails all requests. Unmounting would otherwise wait for this process to answer them.
        os.close(export.descriptor)
        paths.unmount()


if __name__ == "__main__":
    main(Paths(Path(sys.argv[1])), int(sys.argv[2]), int(sys.argv[3]), Connection(int(sys.argv[4])))
