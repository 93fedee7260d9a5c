"""Unmodified serializers and the CLI read each other's records."""

# mypy: disable-error-code="import-not-found"

import json
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

from confluent_kafka.schema_registry import header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

from .case import FloeTest, avro_record, lines
from .clients import FORMATS, ORDERS, TEXT_FORMATS, Client, ConfluentPython, Program
from .install import GO_PROGRAM, JAVASCRIPT_PROGRAM, SHOP


class Cli:
    """`floe schema add`, `floe produce --schema` and `floe consume --decode` as one more client."""

    def __init__(self, test: FloeTest) -> None:
        self.test = test

    def write(self, format: str, topic: str, orders: Any) -> None:
        if format == "protobuf":
            imports, file, options = [("shop/place.proto", "place.proto"), ("shop/customer.proto", "customer.proto")], "order.proto", ["--message", "shop.Events.Order"]
        else:
            _, extension, name = TEXT_FORMATS[format]
            imports, file, options = [(name, f"customer.{extension}")], f"order.{extension}", []
        references: list[str] = []
        for subject, source in [*imports, (f"{topic}-value", file)]:
            self.test.output("schema", "add", subject, SHOP / source, *references)
            references = ["--reference", f"{subject}={subject}"]
        self.test.output("produce", topic, "--schema", f"{topic}-value", *options, stdin=lines(orders))

    def read(self, format: str, topic: str, count: int) -> list[Any]:
        return self.test.values(topic)


class ClientsTest(FloeTest):
    def setUp(self) -> None:
        super().setUp()
        self.python = ConfluentPython(self.floe.bootstrap, self.registry.url)
        self.clients: dict[str, Client] = {"python": self.python, "cli": Cli(self)}

    def assert_interoperable(self, first: str) -> None:
        """The registry keeps the spelling that it receives first, and converts it for the others, so each client needs a turn as the first."""
        for format in FORMATS:
            with self.subTest(format):
                topic, writers = self.topic(format), sorted(self.clients, key=lambda name: name != first)
                for writer in writers:
                    self.clients[writer].write(format, topic, ORDERS[format])
                expected = ORDERS[format] * len(writers)
                for name, reader in self.clients.items():
                    self.assertEqual(reader.read(format, topic, len(expected)), expected, f"{name} reads the records of {writers}")
                ids = [row["value_schema_id"] for row in self.decoded(topic)]
                self.assertEqual(ids, ids[:1] * len(expected), f"the ids of {writers}")
        imports = ["customer.json", "shop.Customer", "shop/customer.proto", "shop/place.proto"]
        expected_versions = [(subject, 1) for subject in sorted([*imports, *(f"{format}-value" for format in FORMATS)])]
        self.assertEqual(sorted((row["subject"], row["version"]) for row in self.registry.listing()), expected_versions)


class Python(ClientsTest):
    """These tests need neither Go nor Node.js."""

    def test_python_registers_first(self) -> None:
        self.assert_interoperable("python")

    def test_the_cli_registers_first(self) -> None:
        self.assert_interoperable("cli")

    def test_a_header_can_name_the_schema_by_its_guid(self) -> None:
        for format in FORMATS:
            with self.subTest(format):
                topic, orders = self.topic(format), ORDERS[format]
                self.python.write(format, topic, orders, {"schema.id.serializer": header_schema_id_serializer})
                version = self.registry.ask(f"/subjects/{topic}-value/versions/latest")
                headers = self.output("consume", topic, "-n", 1, "--format", "%h")
                self.assertIn(b"__value_schema_id=\x01" + uuid.UUID(version["guid"]).bytes, headers)
                self.assertEqual(self.python.read(format, topic, len(orders)), orders)
                self.assertEqual([(row.get("value_schema_id"), row.get("value_decoded")) for row in self.decoded(topic)], [(version["id"], order) for order in orders])

    def test_avro_logical_types_keep_their_values(self) -> None:
        schema = avro_record(
            "Payment",
            amount={"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2},
            day={"type": "int", "logicalType": "date"},
            at={"type": "long", "logicalType": "timestamp-millis"},
            signature="bytes",
            serial="long",
        )
        amount, at = "-1234567890123456789012.30", datetime(2026, 3, 1, 12, 30, 0, 250_000, UTC)
        payment = {"amount": Decimal(amount), "day": date(1969, 12, 31), "at": at, "signature": b"\x00\xff", "serial": 2**63 - 1}
        topic, registry = self.topic("payments"), self.enterContext(self.python.registry())
        self.python.send(AvroSerializer(registry, schema), topic, [payment])
        shown = json.loads(self.output("consume", topic, "--decode", "-n", 1))
        self.assertEqual({**shown, "at": datetime.fromisoformat(shown["at"])}, {"amount": amount, "day": "1969-12-31", "at": at, "signature": "AP8=", "serial": 2**63 - 1})
        self.output("produce", topic, "--schema", "payments-value", stdin=lines([shown]))
        self.assertEqual(self.python.receive(AvroDeserializer(registry), topic, 2), [payment, payment])


class AllLanguages(ClientsTest):
    """Each client uses another node's registry."""

    nodes = (1, 2, 3)

    def setUp(self) -> None:
        super().setUp()
        self.clients["go"] = Program([GO_PROGRAM], self.floe.bootstrap, self.floe.registry(2).url)
        self.clients["javascript"] = Program(["node", JAVASCRIPT_PROGRAM], self.floe.bootstrap, self.floe.registry(3).url)

    def test_python_registers_first(self) -> None:
        self.assert_interoperable("python")

    def test_go_registers_first(self) -> None:
        self.assert_interoperable("go")

    def test_javascript_registers_first(self) -> None:
        self.assert_interoperable("javascript")

    def test_javascript_derives_schemas_from_values(self) -> None:
        orders = [{"item": "espresso", "count": 2, "customer": {"name": "Zoë"}, "tags": ["hot"]}]
        for format in TEXT_FORMATS:
            with self.subTest(format):
                topic = self.topic(format)
                self.clients["javascript"].write(f"derived-{format}", topic, orders)
                self.assertEqual(self.python.read(format, topic, 1), orders)
                self.assertEqual(self.values(topic), orders)
