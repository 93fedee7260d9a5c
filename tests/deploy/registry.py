"""A client of the schema registry's REST API.

It is a separate program, so that it can run inside or outside a container network."""

import base64
import json
import ssl
import sys
import urllib.error
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from .tools import run


@dataclass(frozen=True)
class Registry:
    """`login` has the form USER:PASSWORD."""

    url: str
    prefix: Sequence[str] = ()
    ca: str = ""
    login: str = ""

    def ask(self, path: str, body: object = None) -> Any:
        """Returns the response to a GET, or to a POST of `body`. Fails with the status of an error."""
        return json.loads(run(*self.prefix, sys.executable, "-m", "deploy.registry", self.url + path, self.ca, self.login, text="" if body is None else json.dumps(body)))

    def register(self, name: str) -> int:
        """Registers an Avro record of this name under the subject NAME-value, and returns its id."""
        schema = {"type": "record", "name": name, "fields": [{"name": "item", "type": "string"}]}
        return int(self.ask(f"/subjects/{name}-value/versions", {"schema": json.dumps(schema)})["id"])

    def name_of(self, schema_id: int) -> str:
        return str(json.loads(self.ask(f"/schemas/ids/{schema_id}")["schema"])["name"])


def main(url: str, ca: str, login: str) -> None:
    request = urllib.request.Request(url, sys.stdin.buffer.read() or None, {"Content-Type": "application/vnd.schemaregistry.v1+json"})
    if login:
        request.add_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    try:
        with urllib.request.urlopen(request, timeout=30, context=ssl.create_default_context(cafile=ca) if ca else None) as response:
            sys.stdout.buffer.write(response.read())
    except urllib.error.HTTPError as error:
        sys.exit(f"status {error.code}: {error.read().decode()}")


if __name__ == "__main__":
    main(*sys.argv[1:])
