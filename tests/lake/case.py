"""A cluster that the tests of one class share, and the means to fill and read its topics."""

# mypy: disable-error-code="import-not-found"

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any, ClassVar, NoReturn

from confluent_kafka import Producer
from launcher import floe_binary, free_base_port
from launcher.cluster import Cluster

LIMIT_S = 300
BASE_PORT = int(os.environ.get("FLOE_TEST_LAKE_PORT") or free_base_port(count=80))


def refuse_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not JSON")


class Case(unittest.TestCase):
    NODES: ClassVar[tuple[int, ...]] = (1,)
    SETTINGS: ClassVar[tuple[str, ...]] = ()
    cluster: ClassVar[Cluster]
    home: ClassVar[Path]

    @classmethod
    def setUpClass(cls) -> None:
        cls.home = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="floe-lake-")))
        cls.cluster = Cluster(floe_binary(), cls.home, BASE_PORT)
        (cls.home / "bucket").mkdir()
        cls.cluster.settings += [setting.format(home=cls.home) for setting in cls.SETTINGS]
        cls.addClassCleanup(cls.cluster.end)
        cls.cluster.start(*cls.NODES, seeds=cls.NODES)

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.home)))

    def floe(self, *arguments: object, stdin: str = "", code: int = 0, **environment: str) -> subprocess.CompletedProcess[str]:
        command = self.cluster.command(*arguments)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=LIMIT_S, env=os.environ | environment)

        self.assertEqual(done.returncode, code, done.stderr)
        return done

    def query(self, sql: str, *options: object) -> Any:
        return json.loads(self.floe("query", sql, *options, "-o", "json").stdout, parse_constant=refuse_constant)

    def create(self, topic: str, *options: object, partitions: int = 1) -> None:
        self.floe("topic", "create", topic, "--partitions", partitions, "--replication", len(self.NODES), *options)

    def add_schema(self, subject: str, kind: str, schema: object) -> None:
        """Adds a version, even if it is not compatible with the earlier ones."""
        self.floe("schema", "config", subject, "--compatibility", "NONE")
        self.floe("schema", "add", subject, "-", "--type", kind, stdin=schema if isinstance(schema, str) else json.dumps(schema))

    def schema_id(self, subject: str) -> int:
        return int(self.cluster.ask("schema", "show", subject)["id"])

    def produce(self, topic: str, values: list[Any], *options: object) -> None:
        """Writes each value as JSON."""
        self.floe("produce", topic, *options, stdin="".join(json.dumps(value) + "\n" for value in values))

    def kafka_servers(self) -> str:
        return ",".join(self.cluster.address(node, "kafka") for node in self.NODES)

    def producer(self, transactional_id: str | None = None) -> Any:
        settings = {"bootstrap.servers": self.kafka_servers(), "enable.idempotence": True, "log_level": 0}
        if transactional_id is None:
            return Producer(settings)

        producer = Producer(settings | {"transactional.id": transactional_id})
        producer.init_transactions(LIMIT_S)
        return producer

    def produce_bytes(self, topic: str, values: list[bytes | None], **record: Any) -> None:
        producer = self.producer()
        for value in values:
            producer.produce(topic, value, **record)
        self.assertEqual(producer.flush(LIMIT_S), 0)
