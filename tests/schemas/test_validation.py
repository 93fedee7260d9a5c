"""Topics that require a schema, with librdkafka, the CLI and HTTP."""

# mypy: disable-error-code="import-not-found"

from typing import Any
from urllib.error import HTTPError

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from .case import USAGE, FloeTest, avro_record, framed, lines

SCHEMA = avro_record("Order", count="int")
LIMIT_S = 30


class Validation(FloeTest):
    nodes = (1, 2, 3)

    def setUp(self) -> None:
        super().setUp()
        self.id_of_orders = self.registry.register("orders-value", SCHEMA)
        self.topic("orders", "--partitions", "1", "--set", "confluent.value.schema.validation=true")

    def more_settings(self) -> list[str]:
        return ["http.changes=true"]

    def order(self, count: int) -> bytes:
        return framed(self.id_of_orders, bytes([2 * count]))

    def producer(self, **settings: object) -> Any:
        dotted = {name.replace("_", "."): value for name, value in settings.items()}
        return Producer({"bootstrap.servers": self.floe.bootstrap, "log_level": 2, **dotted})

    def send(self, producer: Any, *values: bytes | None, headers: Any = None) -> list[int]:
        """Returns the error code of each value."""
        codes: dict[int, int] = {}
        for place, value in enumerate(values):
            producer.produce("orders", value, headers=headers, on_delivery=lambda error, _, place=place: codes.update({place: error.code() if error else 0}))
        self.assertEqual(producer.flush(LIMIT_S), 0)
        return [codes[place] for place in range(len(values))]

    def counts(self) -> list[int]:
        return [value["count"] for value in self.values("orders")]

    def test_an_idempotent_producer_keeps_its_order_around_refused_batches(self) -> None:
        producer = self.producer(enable_idempotence=True, batch_num_messages=1, compression_type="zstd")
        values = [framed(999, bytes(500)) if count % 5 == 0 else self.order(count) for count in range(15)]

        self.assertEqual(self.send(producer, *values), [KafkaError.INVALID_RECORD, 0, 0, 0, 0] * 3)
        self.assertEqual(self.counts(), [count for count in range(15) if count % 5])

    def test_a_tombstone_passes_and_an_invalid_record_fails_its_whole_batch(self) -> None:
        producer = self.producer(linger_ms=5000)
        self.assertEqual(self.send(producer, None), [0])

        codes = self.send(producer, self.order(1), b"text")
        self.assertEqual(codes, [KafkaError.INVALID_RECORD] * 2)
        self.assertEqual(self.values("orders"), [None])

    def test_a_transaction_with_a_refused_record_aborts_and_the_next_commits(self) -> None:
        producer = self.producer(transactional_id="writer")
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        self.assertEqual(self.send(producer, self.order(1)), [0])
        self.assertEqual(self.send(producer, framed(999, b"")), [KafkaError.INVALID_RECORD])
        self.assertRaises(KafkaException, producer.commit_transaction, LIMIT_S)
        producer.abort_transaction(LIMIT_S)

        # librdkafka would skip the refused sequence number, and so fail one more transaction, also with Kafka.
        producer = self.producer(transactional_id="writer")
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        self.send(producer, self.order(2))
        producer.commit_transaction(LIMIT_S)
        self.assertEqual(self.counts(), [2])

    def test_schemas_that_any_node_has_just_registered_pass_without_a_retry(self) -> None:
        self.registry.ask("/config", "PUT", {"compatibility": "NONE"})
        producer = self.producer(retries=0, linger_ms=0)
        for count in range(12):
            client = self.enterContext(SchemaRegistryClient({"url": self.floe.registry(count % 3 + 1).url}))
            settings = {"schema.id.serializer": header_schema_id_serializer} if count % 2 else {}
            serializer = AvroSerializer(client, avro_record(f"Order{count}", count="int"), conf=settings)
            headers: list[Any] = []
            value = serializer({"count": count}, SerializationContext("orders", MessageField.VALUE, headers))

            self.assertEqual(len(headers), count % 2)
            self.assertEqual(self.send(producer, value, headers=headers), [0])
        self.assertEqual(self.counts(), list(range(12)))

    def test_the_cli_and_http_give_the_reason(self) -> None:
        self.assertIn("the value has no valid schema id", self.refusal(USAGE, "produce", "orders", stdin=b"text\n"))
        self.output("produce", "orders", "--schema", "orders-value", stdin=lines([{"count": 1}]))

        with self.assertRaises(HTTPError) as refusal:
            self.floe.http(1, "api/v1/topics/orders/records", {"value": framed(99, b"").decode()})
        with refusal.exception as response:
            self.assertEqual(response.code, 400)
            self.assertIn(b"id 99, which is not in the subject 'orders-value'", response.read())
        self.assertEqual(self.counts(), [1])
