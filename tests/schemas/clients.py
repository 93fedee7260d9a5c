"""The clients that write and read the orders of the directory `shop`, each with its own serializers.

A format is avro, protobuf or json. Every client registers an imported schema under the name by which it is imported.
"""

# mypy: disable-error-code="import-not-found,import-untyped"

import json
import subprocess
import time
from collections.abc import Sequence
from typing import Any, Protocol

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict, ParseDict
from launcher.cluster import check
from shop.order_pb2 import Events

from .case import documents, lines
from .install import SHOP
from .nodes import LIMIT_S

FORMATS = ("avro", "protobuf", "json")
# The type, the file extension and the name of the imported schema.
TEXT_FORMATS = {"avro": ("AVRO", "avsc", "shop.Customer"), "json": ("JSON", "json", "customer.json")}
PLAIN_ORDERS: list[Any] = [
    {"order_id": 2**50, "customer": {"name": "Zoë 🧊", "city": "Paris"}, "items": ["espresso", "tea"], "counts": {"espresso": 2, "tea": -1}, "status": "PAID", "note": 'a "quote"\n'},
    {"order_id": 0, "customer": {"name": "", "city": "Oslo"}, "items": [], "counts": {}, "status": "OPEN", "note": None},
]
PROTOBUF_ORDERS: list[Any] = [
    {**PLAIN_ORDERS[0], "order_id": str(2**63 - 1), "customer": {"name": "Zoë 🧊", "home": {"city": "Paris", "latitude": 48.85}}, "placed_at": "2026-03-01T12:30:00.250Z", "voucher": "AP8="},
    {"order_id": "0", "customer": {"name": ""}, "items": [], "counts": {}, "status": "OPEN", "card": ""},
]
ORDERS = {"avro": PLAIN_ORDERS, "protobuf": PROTOBUF_ORDERS, "json": PLAIN_ORDERS}


class Client(Protocol):
    def write(self, format: str, topic: str, orders: Sequence[Any]) -> None: ...

    def read(self, format: str, topic: str, count: int) -> list[Any]: ...


class Program:
    """Takes the arguments BOOTSTRAP URL SHOP write|read FORMAT TOPIC [COUNT], and has JSON lines as its input or output."""

    def __init__(self, command: Sequence[object], bootstrap: str, url: str) -> None:
        self.command = [*command, bootstrap, url, SHOP]

    def _run(self, *arguments: object, stdin: bytes = b"") -> bytes:
        command = [str(word) for word in (*self.command, *arguments)]
        done = subprocess.run(command, input=stdin, capture_output=True, check=False, timeout=LIMIT_S)
        check(done.returncode == 0, f"{' '.join(command)}: {done.stderr.decode()[-3000:]}")
        return done.stdout

    def write(self, format: str, topic: str, orders: Sequence[Any]) -> None:
        self._run("write", format, topic, stdin=lines(orders))

    def read(self, format: str, topic: str, count: int) -> list[Any]:
        return documents(self._run("read", format, topic, count))


class ConfluentPython:
    """Each call has a new registry client, so that no schema comes from a cache."""

    def __init__(self, bootstrap: str, url: str) -> None:
        self.bootstrap, self.url = bootstrap, url

    def registry(self) -> Any:
        return SchemaRegistryClient({"url": self.url})

    def write(self, format: str, topic: str, orders: Sequence[Any], settings: dict[str, object] | None = None) -> None:
        with self.registry() as registry:
            if format == "protobuf":
                self.send(ProtobufSerializer(Events.Order, registry, conf=settings), topic, [ParseDict(order, Events.Order()) for order in orders])
                return
            schema_type, extension, name = TEXT_FORMATS[format]
            # The other clients send the files as they are, so this spelling must get the same ids.
            customer, order = (json.dumps(json.loads((SHOP / f"{file}.{extension}").read_text()), sort_keys=True) for file in ("customer", "order"))
            registry.register_schema(name, Schema(customer, schema_type))
            schema = Schema(order, schema_type, [SchemaReference(name, name, registry.get_latest_version(name).version)])
            self.send(AvroSerializer(registry, schema, conf=settings) if format == "avro" else JSONSerializer(schema, registry, conf=settings), topic, orders)

    def read(self, format: str, topic: str, count: int) -> list[Any]:
        with self.registry() as registry:
            if format == "protobuf":
                messages = self.receive(ProtobufDeserializer(Events.Order, schema_registry_client=registry), topic, count)
                return [MessageToDict(message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True) for message in messages]
            return self.receive(AvroDeserializer(registry) if format == "avro" else JSONDeserializer(None, schema_registry_client=registry), topic, count)

    def send(self, serializer: Any, topic: str, values: Sequence[Any]) -> None:
        producer = Producer({"bootstrap.servers": self.bootstrap})
        errors: list[object] = []
        for value in values:
            headers: list[tuple[str, bytes]] = []
            encoded = serializer(value, SerializationContext(topic, MessageField.VALUE, headers))
            producer.produce(topic, encoded, headers=headers, on_delivery=lambda error, _: errors.append(error))
        producer.flush(LIMIT_S)
        check(errors == [None] * len(values), f"the results of writing to {topic} are {errors}")

    def receive(self, deserializer: Any, topic: str, count: int) -> list[Any]:
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": f"python-{time.monotonic_ns()}", "auto.offset.reset": "earliest"})
        try:
            consumer.subscribe([topic])
            messages = consumer.consume(count, LIMIT_S)
        finally:
            consumer.close()
        return [deserializer(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers())) for message in messages]
