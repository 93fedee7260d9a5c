"""A phone's mobile network: a TCP relay in front of an app server, whose reception a test can end."""

import socket
import threading
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Literal

from .servers import LIMIT_S, PROXY_PORT

# "resets" closes connections after their next request has reached the server. "silent" makes the connections that are used meanwhile
# lose everything from then on, as after a change of address. "delays" delivers their bytes when the reception returns.
Reception = Literal["good", "resets", "silent", "delays"]


class Radio(ThreadingTCPServer):
    allow_reuse_address = True
    url = f"http://127.0.0.1:{PROXY_PORT}"

    def __init__(self, server_port: int) -> None:
        super().__init__(("127.0.0.1", PROXY_PORT), Link)
        self.server_port = server_port
        self.reception: Reception = "good"
        self.changed = threading.Condition()

    def set_reception(self, reception: Reception) -> None:
        with self.changed:
            self.reception = reception
            self.changed.notify_all()

    def await_delivery(self) -> None:
        with self.changed:
            self.changed.wait_for(lambda: self.reception != "delays", LIMIT_S)


class Link(BaseRequestHandler):
    server: Radio
    is_lost = False

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.server.server_port)) as upstream:
            responses = threading.Thread(target=self.relay, args=(upstream, self.request))
            responses.start()
            self.relay(self.request, upstream)
            responses.join()

    def relay(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                self.server.await_delivery()
                self.is_lost |= self.server.reception == "silent"
                if self.server.reception == "resets" and target is self.request:
                    break
                if not self.is_lost:
                    target.sendall(data)

        # The phone must not learn that the server has closed a lost connection.
        if not (self.is_lost and target is self.request):
            with suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)
