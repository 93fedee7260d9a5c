"""A reverse proxy on loopback that serves a console under a path prefix, and nothing outside that prefix."""

import contextlib
import http.client
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

PREFIX = "/tools/floe"
LIMIT_S = 60
HOP_BY_HOP = ("connection", "transfer-encoding")


@contextlib.contextmanager
def proxy(target: str) -> Iterator[str]:
    """Forwards requests to `target` without the prefix and with their Host header. Yields the console's URL."""

    class Handler(BaseHTTPRequestHandler):
        def forward(self) -> None:
            if not self.path.startswith(f"{PREFIX}/"):
                self.send_error(404)
                return
            body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
            upstream = http.client.HTTPConnection(urlsplit(target).netloc, timeout=LIMIT_S)
            # A stream ends with an error when the browser closes it.
            with contextlib.closing(upstream), contextlib.suppress(OSError, http.client.IncompleteRead):
                upstream.request(self.command, self.path.removeprefix(PREFIX), body, dict(self.headers.items()))
                response = upstream.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() not in HOP_BY_HOP:
                        self.send_header(name, value)
                self.end_headers()
                while chunk := response.read1(1 << 16):
                    self.wfile.write(chunk)

        def do_GET(self) -> None:
            self.forward()

        def do_POST(self) -> None:
            self.forward()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        serving = threading.Thread(target=server.serve_forever)
        serving.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}{PREFIX}"
        finally:
            server.shutdown()
            serving.join(LIMIT_S)
