"""Block devices with a limited throughput, like cloud volumes, and a directory in memory, like a very fast disk.

nbdkit serves a sparse file at that rate, nbdfuse presents it as a file, and a loop device on that file carries ext4.
`remove` asks the kernel which of these layers exist, so it also cleans up after a run that failed or was killed.
It finds them through this volume's own paths, so it never touches the devices of other programs.
"""

import contextlib
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from enum import Enum, auto
from pathlib import Path

from launcher import Unavailable
from launcher.cluster import until
from launcher.interruption import held_back

from .clusters import NODES
from .tools import ToolFailed

MB_PER_S, WRITE_DELAY_MS = 30, 1
# This rate is meant to be below the limit that a slow processor sets with many partitions.
SLOW_MB_PER_S = 6
SIZE_BYTES, SECTOR_BYTES = 12 << 30, 512
# The page cache may absorb only some seconds of writes, so that the warm-up reaches the sustained rate. A slower volume gets less.
DIRTY_BYTES_MAX = 256 << 20
PACKAGES = {"nbdkit": "nbdkit", "nbdfuse": "libnbd-bin", "mkfs.ext4": "e2fsprogs", "losetup": "mount"}
BLOCK_DEVICES = Path("/sys/class/block")
LIMIT_S = 120
# A real volume does not wait for the nodes' cores. Without priority, a serial one serves a fifth fewer requests.
PRIORITY = ("chrt", "--rr", "5")
EVICTION_INTERVAL_S = 0.5
MEMORY_FILE_SYSTEM = Path("/dev/shm")


class Storage(Enum):
    """Where the nodes of a cluster with default settings keep their data."""

    DISK = auto()
    MEMORY = auto()
    VOLUMES = auto()
    # They serve one request at a time, and reads are delayed too. That allows fewer than 1,000 requests a second.
    SERIAL_VOLUMES = auto()
    SLOW_VOLUMES = auto()

    @property
    def mb_per_s(self) -> int:
        return SLOW_MB_PER_S if self is Storage.SLOW_VOLUMES else MB_PER_S


def check_requirements() -> None:
    if missing := [package for tool, package in PACKAGES.items() if not shutil.which(tool)]:
        raise Unavailable(f"the table disk needs more tools: apt-get install {' '.join(missing)}")
    if os.geteuid() != 0 or not all(map(os.path.exists, ("/dev/fuse", "/dev/loop-control"))):
        raise Unavailable("the table disk mounts file systems, so it needs root, FUSE and loop devices")
    if not shutil.which(PRIORITY[0]) or _try(*PRIORITY, "true").returncode != 0:
        raise Unavailable("the table disk needs chrt and the right to use real-time scheduling, for its volumes")
    if not any(Path("/sys/class/bdi").glob("*/max_bytes")):
        raise Unavailable("the table disk needs Linux 6.2 or later, to limit the page cache of each volume")


def _try(*command: str | Path) -> subprocess.CompletedProcess[str]:
    """A separate session keeps Ctrl-C from the command."""
    return subprocess.run(
        command, check=False, capture_output=True, text=True, input="", timeout=LIMIT_S, start_new_session=True
    )


def _run(*command: str | Path) -> str:
    done = _try(*command)
    if done.returncode != 0:
        raise ToolFailed(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()


def _unmount(path: Path) -> None:
    """Retries, because a killed node and a detached loop device release their files with a delay."""
    if _try("findmnt", "--mountpoint", path).returncode == 0:
        until(lambda: _try("umount", path).returncode == 0, f"{path} can be unmounted")


class Volume:
    def __init__(self, directory: Path, storage: Storage = Storage.VOLUMES) -> None:
        self.directory, self.storage = directory.resolve(), storage
        self.mount_point, self.export = self.directory / "mount", self.directory / "fuse" / "disk"
        # Kafka refuses a directory that contains lost+found.
        self.data = self.mount_point / "data"
        self.device = ""
        self._server: subprocess.Popen[bytes] | None = None
        self._evictor: threading.Thread | None = None
        self._is_removed = threading.Event()

    def create(self) -> None:
        self.mount_point.mkdir(parents=True)
        self.export.parent.mkdir()
        image = self.directory / "image"
        with image.open("wb") as file:
            file.truncate(SIZE_BYTES)
        # Lazy initialization would write to the volume during the measurement.
        _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
        self._serve(image)
        self._evictor = threading.Thread(target=self._keep_uncached, args=(image,), daemon=True)
        self._evictor.start()
        self.device = Path(_run("losetup", "--find", "--show", "--direct-io=on", self.export)).name
        (BLOCK_DEVICES / self.device / "bdi/strict_limit").write_text("1")
        (BLOCK_DEVICES / self.device / "bdi/max_bytes").write_text(str(DIRTY_BYTES_MAX * self.storage.mb_per_s // MB_PER_S))
        _run("mount", f"/dev/{self.device}", self.mount_point)
        self.data.mkdir()

    def _serve(self, image: Path) -> None:
        """Both programs exit when the export is unmounted. They ignore flushes, which would measure the real disk."""
        ready, log = self.directory / "pid", self.directory / "log"
        filters = ["--filter=rate", "--filter=delay", "--filter=fua"]
        bits_per_s = self.storage.mb_per_s * 8_000_000
        settings = [f"file={image}", f"rate={bits_per_s}", f"wdelay={WRITE_DELAY_MS}ms", "fuamode=discard"]
        if self.storage is Storage.SERIAL_VOLUMES:
            filters.insert(0, "--filter=noparallel")
            settings += ["serialize=all-requests", f"rdelay={WRITE_DELAY_MS}ms"]

        nbdkit = ["nbdkit", "--exit-with-parent", *filters, "file"]
        command = ["nbdfuse", "--pidfile", str(ready), str(self.export), "--socket-activation", *nbdkit, *settings]
        with log.open("wb") as output:
            self._server = server = subprocess.Popen(
                [*PRIORITY, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
        until(lambda: ready.exists() or server.poll() is not None, "nbdfuse has started")
        if server.poll() is not None:
            raise ToolFailed(f"nbdfuse did not start: {log.read_text().strip()}")

    def _keep_uncached(self, image: Path) -> None:
        """The image would otherwise push the nodes' own pages out of the page cache, which no real volume does."""
        with image.open("rb") as file:
            while not self._is_removed.wait(EVICTION_INTERVAL_S):
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def written_mb(self) -> float:
        return int((BLOCK_DEVICES / self.device / "stat").read_text().split()[6]) * SECTOR_BYTES / 1e6

    def remove(self) -> None:
        self._is_removed.set()
        if self._evictor:
            self._evictor.join()

        # Unmounting need not write the cached data of deleted files.
        shutil.rmtree(self.data, ignore_errors=True)
        _unmount(self.mount_point)
        for device in _run("losetup", "--noheadings", "--output", "NAME", "--associated", self.export).split():
            # The limits would otherwise apply to the next user of the loop device.
            (BLOCK_DEVICES / Path(device).name / "bdi/strict_limit").write_text("0")
            (BLOCK_DEVICES / Path(device).name / "bdi/max_ratio").write_text("100")
            _run("losetup", "--detach", device)
        _unmount(self.export.parent)
        if self._server:
            try:
                self._server.wait(LIMIT_S)
            finally:
                self._server.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


@contextlib.contextmanager
def mounted(directory: Path, storage: Storage = Storage.VOLUMES) -> Iterator[dict[int, Volume]]:
    """An empty volume for each node. A volume that cannot be removed does not prevent the removal of the others."""
    volumes = {node: Volume(directory / f"volume-{node}", storage) for node in NODES}
    try:
        for volume in volumes.values():
            with held_back():
                volume.remove()
                volume.create()
        yield volumes
    finally:
        with held_back(), contextlib.ExitStack() as removals:
            for volume in volumes.values():
                removals.callback(volume.remove)


@contextlib.contextmanager
def in_memory(home: Path) -> Iterator[dict[int, Path]]:
    """An empty directory for each node. Its name is derived from `home`, so a run removes only its predecessor's data."""
    identity = home.stat()
    directory = MEMORY_FILE_SYSTEM / f"floe-compare-{identity.st_dev}-{identity.st_ino}"
    places = {node: directory / f"node-{node}" for node in NODES}
    try:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        for place in places.values():
            place.mkdir()
        yield places
    finally:
        with held_back():
            shutil.rmtree(directory, ignore_errors=True)
