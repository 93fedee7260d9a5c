"""The shop's backend, which serves the pages and signs their tokens. No position passes through it."""

import re
import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import jwt
from settings import APPS_PORT, DATA, SHOP_PORT, SOURCES

SIGNING_KEY = jwt.Key.load((DATA / "signing.pem").read_text(), "ES256")
TOKEN_PATH = re.compile(r"/token/(courier|customer)/delivery-([0-9]{1,9})")
TOKEN_LIFETIME_S = 900


def sign_token(role: str, order: int) -> str:
    """This trusts any caller. A real backend takes the user from its login session, and checks that the order is theirs."""
    key = f"delivery-{order}"
    if role == "courier":
        user = f"courier-{order % 100}"
        grants = [{"topic": "positions", "key": key, "allow": ["write"]}]
    else:
        user = f"customer-{order}"
        grants = [{"topic": topic, "key": key, "allow": ["read"]} for topic in ("deliveries", "notifications")]

    expiry = int(time.time()) + TOKEN_LIFETIME_S
    claims = {"iss": "floe-apps", "aud": "floe-apps", "sub": user, "exp": expiry, "floe_grants": grants}
    return jwt.encode(claims, SIGNING_KEY, "ES256")


class Shop(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        if request := TOKEN_PATH.fullmatch(self.path):
            self.send_response(200)
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            self.wfile.write(sign_token(request[1], int(request[2])).encode())
        elif self.path == "/floe.js":
            # floe.js connects to the server that delivers it.
            self.send_response(307)
            self.send_header("Location", f"http://localhost:{APPS_PORT}/v1/floe.js")
            self.end_headers()
        else:
            super().do_GET()

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Leaves the terminal to the consumers."""


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", SHOP_PORT), partial(Shop, directory=SOURCES / "public"))
    print(f"Open http://localhost:{SHOP_PORT}")
    server.serve_forever()
