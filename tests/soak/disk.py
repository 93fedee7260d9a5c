"""A node's disk: a file system on a loop device, whose drive is served by a process of its own.

Invariants:
- Each power-on has a new process, loop device and mount, so no cache of the kernel survives a power cut.
- The process has its own session. Ctrl-C does not reach it, and it unmounts the disk even if this program is killed.
"""

import contextlib
import multiprocessing
import os
import random
import resource
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

from launcher import Unavailable
from launcher.cluster import CheckFailure, check
from launcher.interruption import held_back

from .device import Paths
from .drive import SECTOR_BYTES, Behavior, PowerCut

SIZE_BYTES = 1 << 30
LIMIT_S = 120
PACKAGES = {"mkfs.ext4": "e2fsprogs", "mkfs.xfs": "xfsprogs", "mount": "mount", "prlimit": "util-linux", "setpriv": "util-linux"}


@dataclass(frozen=True)
class FileSystem:
    name: str
    format_options: tuple[str, ...]
    mount_options: str
    # Its drive tears no block of this size.
    atomic_bytes: int


FILE_SYSTEMS = (
    FileSystem("ext4", ("-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"), "errors=remount-ro", SECTOR_BYTES),
    # The mount from before a power cut may not have been released yet, and has the same UUID. XFS can fail to
    # replay its log over a torn directory block, and then does not mount.
    FileSystem("xfs", ("-s", "size=512"), "nouuid", 4096),
)


class Disk:
    def __init__(self, directory: Path, file_system: FileSystem, rng: random.Random) -> None:
        self.paths = Paths(directory)
        self.file_system = file_system
        self._rng = rng
        self._server: subprocess.Popen[bytes] | None = None
        self._control: Connection | None = None
        self._is_serving = False

    def format(self) -> None:
        """Replaces the drive with a new one that has an empty file system."""
        assert self._server is None
        self.paths.mount_point.mkdir(parents=True, exist_ok=True)
        self.paths.export.touch()
        with self.paths.image.open("wb") as image:
            image.truncate(SIZE_BYTES)

        _run(f"mkfs.{self.file_system.name}", "-q", *self.file_system.format_options, self.paths.image)

    def power_on(self) -> None:
        assert self._server is None
        with held_back():
            self._control, far_end = multiprocessing.Pipe()
            with far_end:
                arguments = (self.paths.directory, self._rng.getrandbits(32), self.file_system.atomic_bytes, far_end.fileno())
                command = [sys.executable, "-m", "soak.device", *map(str, arguments)]
                with (self.paths.directory / "device.log").open("ab") as log:
                    self._server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[far_end.fileno()], start_new_session=True)

            self.effects()
            _run("mount", "-t", self.file_system.name, "-o", f"loop,{self.file_system.mount_options}", self.paths.export, self.paths.mount_point)
            self._is_serving = True

    def behave(self, behavior: Behavior) -> Counter[str]:
        """Returns the effects of the previous behavior."""
        self._send(behavior)
        return self.effects()

    def begin_power_cut(self, cut: PowerCut) -> None:
        """`effects` then waits until the power has failed. From then on, requests hang until `power_off`."""
        self._is_serving = False
        self._send(cut)

    def effects(self) -> Counter[str]:
        assert self._control
        try:
            check(self._control.poll(LIMIT_S), f"the drive in {self.paths.directory} does not answer")
            return Counter(self._control.recv())
        except (EOFError, ConnectionError) as error:
            raise self._crash() from error

    def save(self) -> None:
        """Writes the page cache to the image if that is still possible, so that the image shows what the node has seen."""
        if self._is_serving:
            with contextlib.suppress(CheckFailure):
                _run("sync", "--file-system", self.paths.mount_point)

    def power_off(self) -> None:
        with held_back():
            self._is_serving = False
            if self._control:
                self._control.close()
                self._control = None

            if self._server:
                try:
                    self._server.wait(LIMIT_S)
                finally:
                    self._server.kill()
                    self._server = None
                    # A process that has crashed has left its mounts.
                    self.paths.unmount()

    def _send(self, command: Behavior | PowerCut) -> None:
        assert self._control
        try:
            self._control.send(command)
        except ConnectionError as error:
            raise self._crash() from error

    def _crash(self) -> CheckFailure:
        last_line = (self.paths.directory / "device.log").read_text().strip().rpartition("\n")[2]
        return CheckFailure(f"the process of the drive in {self.paths.directory} has exited: {last_line}")


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, check=False, capture_output=True, text=True, input="", timeout=LIMIT_S, start_new_session=True)
    check(done.returncode == 0, f"{' '.join(map(str, command))} failed: {done.stderr.strip()}")


def check_machine(directory: Path, disks: int, open_files: int) -> None:
    """Raises `Unavailable` unless this machine can provide the disks."""
    if missing := sorted({package for tool, package in PACKAGES.items() if not shutil.which(tool)}):
        raise Unavailable(f"it needs more tools: apt-get install {' '.join(missing)}")
    if os.geteuid() != 0 or not all(map(os.path.exists, ("/dev/fuse", "/dev/loop-control"))):
        raise Unavailable("it needs root, FUSE and loop devices")
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < open_files:
        raise Unavailable(f"it needs a hard limit of {open_files} open files")
    if shutil.disk_usage(directory).free < (disks + 1) * SIZE_BYTES:
        raise Unavailable(f"it needs {(disks + 1) * SIZE_BYTES >> 30} GiB of free space in {directory}")

    for file_system in FILE_SYSTEMS:
        disk = Disk(directory / "probe", file_system, random.Random(0))
        try:
            _probe(disk)
        except CheckFailure as failure:
            raise Unavailable(f"its disks do not work with {file_system.name}: {failure}") from failure
        finally:
            disk.power_off()
            shutil.rmtree(disk.paths.directory, ignore_errors=True)


def _probe(disk: Disk) -> None:
    """A synced file must survive a power cut, unless the drive has ignored the flush."""
    disk.format()
    disk.power_on()
    for name, behavior in (("kept", Behavior()), ("lost", Behavior(ignores_flushes=True))):
        disk.behave(behavior)
        (disk.paths.mount_point / name).write_text(name)
        _run("sync", disk.paths.mount_point / name, disk.paths.mount_point)

    disk.begin_power_cut(PowerCut())
    disk.effects()
    disk.power_off()
    disk.power_on()

    files = {file.name: file.read_text() for file in disk.paths.mount_point.iterdir() if file.is_file()}
    check(files == {"kept": "kept"}, f"a power cut has left the files {files}")
