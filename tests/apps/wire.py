"""A client that can send anything to an app server, and stop at any point."""

import http.client
import json
import socket
import ssl
from dataclasses import dataclass
from typing import Any

from apps.servers import LIMIT_S, TOPIC, AppServer, AppsTest, grant

POST = f"POST /v1/topics/{TOPIC}/records"


def request(start: str, token: str, body: object = None) -> bytes:
    text = "" if body is None else json.dumps(body)
    return f"{start} HTTP/1.1\r\nAuthorization: Bearer {token}\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()


@dataclass
class Answer:
    status: int
    body: Any

    @property
    def verdict(self) -> str:
        """Such as `200` or `429 rate_limited`."""
        return f"{self.status} {self.body.get('code', '')}".strip()


class Wire:
    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self.response: http.client.HTTPResponse | None = None

    def begin(self) -> http.client.HTTPResponse:
        self.response = http.client.HTTPResponse(self.socket)
        self.response.begin()
        return self.response

    def answer(self) -> Answer:
        response = self.begin()
        return Answer(response.status, json.load(response))

    def event(self) -> dict[str, Any]:
        """The data of the next event but a ping, with its name as `event`."""
        response = self.response or self.begin()
        while line := response.readline().decode():
            if line.startswith("event: ") and line != "event: ping\n":
                return {"event": line.split()[1], **json.loads(response.readline().removeprefix(b"data: "))}
        raise EOFError(f"the stream with status {response.status} has ended")

    def change(self) -> dict[str, Any]:
        """The next event that is not about availability, which a busy machine can affect too."""
        while (event := self.event())["event"] == "unavailable":
            pass
        return event

    def close(self) -> None:
        if self.response:
            self.response.close()
        self.socket.close()


class WireTest(AppsTest):
    server: AppServer

    def setUp(self) -> None:
        super().setUp()
        self.context = ssl.create_default_context(cafile=self.directory / "live-ca.pem")

    def open(self, sent: bytes = b"", handshake: bool = True) -> Wire:
        connection = socket.socket()
        connection.settimeout(LIMIT_S)
        # What a client does not read must stay in the server.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.connect(("127.0.0.1", self.server.port))
        if handshake and self.server.url.startswith("https"):
            connection = self.context.wrap_socket(connection, server_hostname="localhost")

        wire = Wire(connection)
        self.addCleanup(wire.close)
        connection.sendall(sent)
        return wire

    def burst(self, requests: list[bytes]) -> list[Wire]:
        """Sends requests in quick succession, on connections that are opened beforehand."""
        wires = [self.open(request("OPTIONS /", "")) for _ in requests]
        for wire in wires:
            wire.begin().close()

        for wire, sent in zip(wires, requests, strict=True):
            wire.socket.sendall(sent)
        return wires

    def token(self, topic: str = TOPIC, **claims: Any) -> str:
        """A new user who may do anything in the topic."""
        return self.backend.token(grant("", "read", "write", "delete", topic=topic, kind="prefix"), **claims)

    def ask(self, sent: bytes) -> Answer:
        wire = self.open(sent)
        answer = wire.answer()
        wire.close()
        return answer

    def post(self, key: str, value: object, topic: str = TOPIC, token: str = "") -> Answer:
        return self.ask(request(f"POST /v1/topics/{topic}/records", token or self.token(topic), {"key": key, "value": value}))

    def watch(self, *keys: str, topic: str = TOPIC, token: str = "", kind: str = "key") -> Wire:
        query = "&".join(f"{kind}={topic}/{key}" for key in keys)
        return self.open(request(f"GET /v1/watch?{query}", token or self.token(topic)))
