"""The base of all tests. Each starts its own nodes, and so has an empty registry."""

import json
import shutil
import tempfile
import unittest
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from .install import LOGS
from .nodes import Floe

# The exit codes of `floe`.
FAILED, USAGE, NOT_FOUND, UNAVAILABLE, PARTIAL = range(1, 6)


def lines(documents: Iterable[object]) -> bytes:
    return "".join(json.dumps(document) + "\n" for document in documents).encode()


def documents(output: bytes) -> list[Any]:
    return [json.loads(line) for line in output.splitlines()]


def framed(schema_id: int, payload: bytes) -> bytes:
    return b"\0" + schema_id.to_bytes(4, "big") + payload


def avro_record(name: str, /, **fields: object) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]})


class FloeTest(unittest.TestCase):
    nodes: Sequence[int] = (1,)
    maxDiff = None

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-schemas-")))
        logs = LOGS / self.id().removeprefix("schemas.")
        shutil.rmtree(logs, ignore_errors=True)
        settings = ("storage.journal_size=128 MiB", "storage.journal_segment_size=32 MiB", "groups.initial_rebalance_delay=0ms", "http.records=true")
        self.floe = self.enterContext(Floe.running(self.directory / "floe", logs, *settings, *self.more_settings(), nodes=self.nodes))
        self.registry = self.floe.registry()

    def more_settings(self) -> list[str]:
        return []

    def file(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def output(self, *arguments: object, stdin: bytes = b"") -> bytes:
        """Returns the output of a command that must succeed."""
        done = self.floe.attempt(*arguments, stdin=stdin)
        self.assertEqual(done.returncode, 0, done.stderr.decode())
        return done.stdout

    def refusal(self, code: int, *arguments: object, stdin: bytes = b"") -> str:
        """Returns all output of a command that must exit with the code."""
        done = self.floe.attempt(*arguments, stdin=stdin)
        text = (done.stdout + done.stderr).decode(errors="replace")
        self.assertEqual(done.returncode, code, text[:2000])
        return text

    def topic(self, name: str, *options: str) -> str:
        self.output("topic", "create", name, *options)
        return name

    def produce_bytes(self, topic: str, *values: bytes) -> None:
        self.output("produce", topic, "--input", "json", stdin=lines({"value_hex": value.hex()} for value in values))

    def decoded(self, topic: str, *options: object) -> list[Any]:
        """Returns the rows of `floe consume --decode -o json`."""
        return documents(self.output("consume", topic, "--until-end", "--decode", "-o", "json", *options))

    def values(self, topic: str, *options: object) -> list[Any]:
        return [row.get("value_decoded") for row in self.decoded(topic, *options)]
