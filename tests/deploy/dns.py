"""The DNS server of the pods. Like CoreDNS, it can cache its answers, including those that a name does not exist."""

import socket
import socketserver
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .network import HOST_ADDRESS

HEADER_BYTES = 12
TYPE_A = 1
RESPONSE_FLAGS = 0x8580
NO_ERROR, SERVER_FAILURE, NO_SUCH_NAME = 0, 2, 3


@dataclass(frozen=True)
class Answer:
    address: str | None
    stored_at: float


class Dns(socketserver.UDPServer):
    def __init__(self, address_of: Callable[[str], str | None]) -> None:
        super().__init__((HOST_ADDRESS, 53), socketserver.BaseRequestHandler)
        self.cache_s = 0.0
        self.is_failing = False
        self._address_of = address_of
        self._cache: dict[str, Answer] = {}
        self._thread = threading.Thread(target=self.serve_forever)
        self._thread.start()

    def serve_image(self, image: Path) -> None:
        """Makes the containers of an image ask this server for every name."""
        (image / "etc/nsswitch.conf").write_text("hosts: dns\n")
        (image / "etc/resolv.conf").write_text(f"nameserver {HOST_ADDRESS}\n")

    def lookup(self, name: str) -> str | None:
        now = time.monotonic()
        if name not in self._cache or now >= self._cache[name].stored_at + self.cache_s:
            self._cache[name] = Answer(self._address_of(name), now)
        return self._cache[name].address

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.socket.sendto(self._respond(request[0]), client_address)

    def close(self) -> None:
        self.shutdown()
        self._thread.join()
        self.server_close()

    def _respond(self, query: bytes) -> bytes:
        labels = []
        at = HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        [kind] = struct.unpack_from("!H", query, at + 1)

        address = self.lookup(".".join(labels))
        code = NO_ERROR
        record = b""
        if self.is_failing:
            code = SERVER_FAILURE
        elif address is None:
            code = NO_SUCH_NAME
        elif kind == TYPE_A:
            # The record's name is a pointer to the question.
            record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 0, 4) + socket.inet_aton(address)

        header = query[:2] + struct.pack("!5H", RESPONSE_FLAGS | code, 1, bool(record), 0, 0)
        return header + query[HEADER_BYTES : at + 5] + record
