"""Presents a drive as a single FUSE file, on which a loop device can carry a file system.

A loop device turns a flush into an fsync of its file. The few requests that it causes are answered directly on /dev/fuse,
which needs no library and fewer context switches than an NBD server behind FUSE. fuse(4) describes the messages.
"""

import contextlib
import ctypes
import errno
import os
import stat
import struct
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path

from .drive import Drive, InjectedError

WRITE_BYTES_MAX = 1 << 20
PAGE_BYTES = 4096
PROTOCOL = (7, 31)
BIG_WRITES, MAX_PAGES, OPEN_DIRECT_IO = 1 << 5, 1 << 22, 1
MNT_DETACH = 2

REQUEST_HEADER = struct.Struct("=IIQ24x")
REPLY_HEADER = struct.Struct("=IiQ")
# The start of both a read and a write: the offset and the size.
TRANSFER = struct.Struct("=8xQI20x")
INIT_REPLY = struct.Struct("=IIII4xI4xH34x")
GETATTR_REPLY = struct.Struct("=16xQQ44xII20x")
OPEN_REPLY = struct.Struct("=8xI4x")
WRITE_REPLY = struct.Struct("=I4x")
STATFS_REPLY = struct.Struct("=40xI36x")

libc = ctypes.CDLL(None, use_errno=True)


class Opcode(IntEnum):
    FORGET = 2
    GETATTR = 3
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    INIT = 26
    INTERRUPT = 36
    BATCH_FORGET = 42


@dataclass(frozen=True)
class Request:
    opcode: int
    id: int
    body: memoryview


def detach(mount_point: Path) -> None:
    """Unmounts whatever is there. The kernel releases the file system, and its loop device, when its last file is closed."""
    libc.umount2(bytes(mount_point), MNT_DETACH)


class Export:
    def __init__(self, path: Path, drive: Drive, size_bytes: int) -> None:
        self.descriptor = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        self._drive = drive
        self._buffer = memoryview(bytearray(WRITE_BYTES_MAX + PAGE_BYTES))
        self._fixed_replies: dict[int, bytes] = {
            Opcode.INIT: INIT_REPLY.pack(*PROTOCOL, 0, BIG_WRITES | MAX_PAGES, WRITE_BYTES_MAX, WRITE_BYTES_MAX // PAGE_BYTES),
            Opcode.GETATTR: GETATTR_REPLY.pack(1, size_bytes, stat.S_IFREG | 0o600, 1),
            # A page cache between the loop device and the drive would hide and delay writes.
            Opcode.OPEN: OPEN_REPLY.pack(OPEN_DIRECT_IO),
            Opcode.STATFS: STATFS_REPLY.pack(PAGE_BYTES),
            Opcode.RELEASE: b"",
        }

        options = f"fd={self.descriptor},rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
        if libc.mount(b"floe-soak", bytes(path), b"fuse", ctypes.c_ulong(0), options.encode()) != 0:
            raise OSError(ctypes.get_errno(), f"mounting FUSE failed: {os.strerror(ctypes.get_errno())}")

    def receive(self) -> Request | None:
        """Returns the next request that needs a reply. Its body is valid until the next call."""
        try:
            length = os.readv(self.descriptor, [self._buffer])
        except BlockingIOError:
            return None

        _, opcode, request_id = REQUEST_HEADER.unpack_from(self._buffer)
        if opcode in (Opcode.FORGET, Opcode.BATCH_FORGET, Opcode.INTERRUPT):
            return None
        return Request(opcode, request_id, self._buffer[REQUEST_HEADER.size : length])

    def answer(self, request: Request) -> None:
        try:
            body = self._perform(request)
            error = errno.ENOSYS if body is None else 0
        except InjectedError:
            body = None
            error = errno.EIO

        header = REPLY_HEADER.pack(REPLY_HEADER.size + len(body or b""), -error, request.id)
        # The kernel no longer knows the request of a process that was killed.
        with contextlib.suppress(FileNotFoundError):
            os.writev(self.descriptor, [header, body or b""])

    def _perform(self, request: Request) -> bytes | None:
        if request.opcode == Opcode.WRITE:
            offset, size = TRANSFER.unpack_from(request.body)
            self._drive.write(offset, bytes(request.body[TRANSFER.size :]))
            return WRITE_REPLY.pack(size)

        if request.opcode == Opcode.FSYNC:
            self._drive.flush()
            return b""

        if request.opcode == Opcode.READ:
            return self._drive.read(*TRANSFER.unpack_from(request.body))

        return self._fixed_replies.get(request.opcode)
