"""The servers around an exporter: a REST catalog, and a relay that loses responses or demands tokens."""

import http.client
import http.server
import json
import os
import random
import subprocess
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from launcher import TIED
from launcher.cluster import check, until

CACHE = Path(os.environ["FLOE_TEST_LAKE_CACHE"])
ACCESS_KEY = "floetest"
SECRET_KEY = "floetestsecret"
CLIENT_SECRET = "a secret&="


def store_url() -> str:
    return os.environ["FLOE_TEST_S3_ENDPOINT"]


@contextmanager
def catalog(directory: Path, port: int) -> Iterator[str]:
    """Runs Iceberg's reference catalog, and yields its URL."""
    url = f"http://127.0.0.1:{port}"
    source = Path(__file__).parent / "catalog/Catalog.java"
    command = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{CACHE}/catalog/*", str(source), str(port), str(directory), store_url()]

    def is_ready() -> bool:
        check(server.poll() is None, (directory / "catalog.log").read_text())
        with urllib.request.urlopen(f"{url}/v1/config", timeout=60):
            return True

    with open(directory / "catalog.log", "w") as log, subprocess.Popen([*TIED, *command], stderr=log) as server:
        try:
            until(is_ready, "the catalog is ready", ignoring=[OSError])
            yield url
        finally:
            server.kill()


class Relay(http.server.ThreadingHTTPServer):
    """Passes requests on to a server. It is also an identity provider at /token."""

    def __init__(self, target_url: str) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.target = urllib.parse.urlsplit(target_url).netloc
        self.url = f"http://127.0.0.1:{self.server_port}"
        # The chance that a change takes effect, but its response is lost.
        self.loss_chance = 0.0
        self.lost_count = 0
        # If it is set, only requests with this bearer token pass.
        self.token: str | None = None

    def handle_error(self, request: object, client_address: object) -> None:
        """Exporters are killed in the middle of their requests."""


@contextmanager
def relay(target_url: str) -> Iterator[Relay]:
    with Relay(target_url) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


class Forwarder(http.server.BaseHTTPRequestHandler):
    server: Relay

    def forward(self) -> None:
        size = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(size)
        if len(body) < size:
            return
        if self.path == "/token":
            return self.grant(urllib.parse.parse_qs(body.decode()))
        if self.server.token and self.headers["Authorization"] != f"Bearer {self.server.token}":
            return self.reply(401, {"error": {"message": "the token is not valid"}})

        connection = http.client.HTTPConnection(self.server.target, timeout=60)
        try:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()

        if self.command != "GET" and random.random() < self.server.loss_chance:
            self.server.lost_count += 1
            return
        headers = {name: value for name, value in response.getheaders() if name.lower() in ("content-type", "etag", "last-modified")}
        self.send(response.status, headers, content)

    do_GET = do_PUT = do_POST = do_DELETE = forward

    def grant(self, form: dict[str, list[str]]) -> None:
        if form != {"grant_type": ["client_credentials"], "client_id": ["exporter"], "client_secret": [CLIENT_SECRET], "scope": ["catalog"]}:
            return self.reply(401, {"error": "invalid_client"})
        self.reply(200, {"access_token": self.server.token, "expires_in": 3600})

    def reply(self, status: int, document: object) -> None:
        self.send(status, {}, json.dumps(document).encode())

    def send(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(content)), "Connection": "close"}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        """A failing test shows the exporter's log instead."""
