"""A local identity provider: a key set, and a token endpoint for OAuth's client credentials grant. OpenSSL signs."""

import base64
import json
import os
import subprocess
import tempfile
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

AUDIENCE, GROUP = "floe", "devs"
# Short, so that clients must renew their tokens several times during a check.
LIFETIME_S = 10
# The client that gets tokens for another service.
STRANGER = "stranger"


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _openssl(*arguments: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True, timeout=60).stdout


class Issuer:
    """Serves /keys and /token on loopback. It accepts every client secret."""

    def __init__(self) -> None:
        self.issued: Counter[str] = Counter()
        self._directory = tempfile.TemporaryDirectory(prefix="floe-issuer-")
        self._keys: list[dict[str, str]] = []
        self.rotate()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler(self))
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        self._thread.start()

    def settings(self) -> dict[str, str]:
        """The settings of nodes that accept this provider's tokens."""
        claims = {"oauth.principal_claim": "sub", "oauth.groups_claim": "groups"}
        return {"oauth.issuer": self.url, "oauth.audience": AUDIENCE, "oauth.jwks_url": self.url + "/keys", **claims}

    def rotate(self) -> None:
        """Publishes a new key, and signs with it from now on."""
        key_id = f"key-{len(self._keys)}"
        path = os.path.join(self._directory.name, key_id)
        _openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", path)
        modulus = _openssl("rsa", "-in", path, "-noout", "-modulus").decode().strip().removeprefix("Modulus=")
        self._keys.append({"kty": "RSA", "kid": key_id, "n": _encode(bytes.fromhex(modulus)), "e": "AQAB"})

    def key_set(self) -> dict[str, object]:
        return {"keys": list(self._keys)}

    def token(self, user: str, groups: tuple[str, ...] = (GROUP,), lifetime_s: int = LIFETIME_S) -> str:
        key_id, now = self._keys[-1]["kid"], int(time.time())
        audience = "another-service" if user == STRANGER else AUDIENCE
        claims = {"iss": self.url, "aud": audience, "sub": user, "groups": groups, "iat": now, "exp": now + lifetime_s}
        signed = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": key_id}, claims))
        signature = _openssl("dgst", "-sha256", "-sign", os.path.join(self._directory.name, key_id), data=signed.encode())
        self.issued[user] += 1
        return f"{signed}.{_encode(signature)}"

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()
        self._directory.cleanup()


def _handler(issuer: Issuer) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._send(issuer.key_set())

        def do_POST(self) -> None:
            form = parse_qs(self.rfile.read(int(self.headers.get("Content-Length", "0"))).decode())
            basic = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
            client = basic.partition(":")[0] or form["client_id"][0]
            self._send({"access_token": issuer.token(client), "token_type": "Bearer", "expires_in": LIFETIME_S})

        def _send(self, document: dict[str, object]) -> None:
            body = json.dumps(document).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """Keeps the requests out of the output of the tests."""

    return Handler
