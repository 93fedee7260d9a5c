"""A phone that writes and reads one key through an app server."""

import json
import urllib.request
from typing import Any

CREATE_TOPIC = ("topic", "create", "positions", "--set", "key.index.enable=true")
SIGN_TOKEN = ("apps", "token", "--user", "courier-42", "--write", "positions/delivery-17", "--read", "positions/delivery-17")
ORIGIN = "https://shop.example.com"


def check_round_trip(url: str, token: str, value: str) -> None:
    def call(path: str, body: bytes | None = None) -> Any:
        headers = {"Authorization": f"Bearer {token.strip()}", "Origin": ORIGIN}
        with urllib.request.urlopen(urllib.request.Request(f"{url}/v1/topics/positions/{path}", body, headers), timeout=30) as response:
            return json.load(response)

    call("records", json.dumps({"key": "delivery-17", "value": value}).encode())
    latest = call("latest?key=delivery-17")
    assert latest["value"] == value, latest
