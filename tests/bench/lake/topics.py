"""Fills the benchmark's topics, and checks the tables that were made from them."""

# mypy: disable-error-code="import-not-found"

import json
import random
import struct
import sysconfig
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import duckdb
from confluent_kafka import KafkaError, Message, Producer
from launcher.cluster import LIMIT_S, Cluster, check

PARTITIONS = 6
COURIERS = 1000
LARGE_VALUE_BYTES = 512 << 10
DAYS = 100
DAY_MS = 86_400_000

FIELDS = {"courier": "string", "delivery": "long", "latitude": "double", "longitude": "double", "speed": "double", "heading": "long", "sent_at_ms": "long"}
JSON_TYPES = {"string": "string", "long": "integer", "double": "number"}
AVRO_SCHEMA = {"type": "record", "name": "Position", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}
JSON_SCHEMA = {"type": "object", "properties": {name: {"type": JSON_TYPES[kind]} for name, kind in FIELDS.items()}}


class Position(NamedTuple):
    courier: str
    delivery: int
    latitude: float
    longitude: float
    speed: float
    heading: int
    sent_at_ms: int


class Record(NamedTuple):
    key: str
    value: bytes
    timestamp_ms: int


@dataclass(frozen=True)
class Topic:
    name: str
    records: int
    # An SQL expression over a row's value, and its sum. It fails if the values were not decoded.
    measure: str
    total: int
    # The schema of plain JSON values.
    subject: str | None = None


def positions(count: int) -> Iterator[Position]:
    """Each courier moves randomly, so that the coordinates compress no better than real ones."""
    draw = random.Random(1).random
    places = [(52.4 + draw() / 5, 13.2 + draw() / 3) for _ in range(COURIERS)]
    first_ms = time.time_ns() // 1_000_000 - count

    for number in range(count):
        courier = number % COURIERS
        latitude, longitude = places[courier]
        places[courier] = (latitude + (draw() - 0.5) / 5000, longitude + (draw() - 0.5) / 3000)

        delivery = number // (600 * COURIERS) * COURIERS + courier
        yield Position(f"courier-{courier}", delivery, round(latitude, 6), round(longitude, 6), int(120 * draw()) / 10, int(360 * draw()), first_ms + number)


def as_json(position: Position) -> bytes:
    text = '{"courier":"%s","delivery":%d,"latitude":%.6f,"longitude":%.6f,"speed":%.1f,"heading":%d,"sent_at_ms":%d}' % position
    return text.encode()


def avro_long(number: int) -> bytes:
    """Encodes a number that is not negative."""
    rest = 2 * number
    encoded = bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7

    encoded.append(rest)
    return bytes(encoded)


def as_avro(position: Position) -> bytes:
    courier = avro_long(len(position.courier)) + position.courier.encode()
    doubles = struct.pack("<ddd", position.latitude, position.longitude, position.speed)
    return courier + avro_long(position.delivery) + doubles + avro_long(position.heading) + avro_long(position.sent_at_ms)


def fill(cluster: Cluster, topic: str, records: Iterable[Record]) -> None:
    cluster.run("topic", "create", topic, "--partitions", PARTITIONS, "--set", "retention.ms=-1")
    errors: list[KafkaError] = []

    def note_error(error: KafkaError, _message: Message) -> None:
        errors.append(error)

    settings = {"bootstrap.servers": cluster.address(1, "kafka"), "enable.idempotence": True, "linger.ms": 100, "queue.buffering.max.kbytes": 128 << 10}
    producer = Producer(settings | {"delivery.report.only.error": True, "on_delivery": note_error})
    for key, value, timestamp_ms in records:
        while True:
            try:
                producer.produce(topic, value, key, timestamp=timestamp_ms)
                break
            except BufferError:
                producer.poll(0.01)

    check(producer.flush(LIMIT_S) == 0 and not errors, f"records of {topic} were not acknowledged: {errors[:1]}")


def fill_positions(cluster: Cluster, name: str, count: int, encode: Callable[[Position], bytes], subject: str | None) -> Topic:
    total = 0

    def records() -> Iterator[Record]:
        nonlocal total
        for position in positions(count):
            total += position.heading + round(1e6 * position.latitude)
            yield Record(position.courier, encode(position), position.sent_at_ms)

    fill(cluster, name, records())
    return Topic(name, count, "heading + round(1e6 * latitude)::bigint", total, subject)


def add_schema(cluster: Cluster, subject: str, kind: str, schema: object) -> int:
    file = cluster.directory / "schema.json"
    file.write_text(json.dumps(schema))
    return int(cluster.ask("schema", "add", subject, file, "--type", kind)["id"])


def json_topic(cluster: Cluster, name: str, count: int) -> Topic:
    add_schema(cluster, name, "json", JSON_SCHEMA)
    return fill_positions(cluster, name, count, as_json, subject=name)


def avro_topic(cluster: Cluster, name: str, count: int) -> Topic:
    header = struct.pack(">bi", 0, add_schema(cluster, f"{name}-value", "avro", AVRO_SCHEMA))
    return fill_positions(cluster, name, count, lambda position: header + as_avro(position), subject=None)


def large_topic(cluster: Cluster, name: str, mebibytes: int) -> Topic:
    """Consecutive records have different days, so the exporter has a file open for each day."""
    count = (mebibytes << 20) // LARGE_VALUE_BYTES
    now_ms = time.time_ns() // 1_000_000
    source = random.Random(1)

    # With this first byte, a value is neither text nor the start of a schema id.
    values = (b"\xff" + source.randbytes(LARGE_VALUE_BYTES - 1) for _ in range(count))
    fill(cluster, name, (Record(f"photo-{number}", value, now_ms - number % DAYS * DAY_MS) for number, value in enumerate(values)))
    return Topic(name, count, "octet_length(floe_value_bytes)", count * LARGE_VALUE_BYTES)


def check_table(table: Path, topic: Topic, prefix: str) -> None:
    """Reads the table with DuckDB. Its columns for the partition and the offset begin with `prefix`."""
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as connection:
        for name in ("avro", "iceberg"):
            [file] = Path(sysconfig.get_path("purelib")).glob(f"duckdb_extension_{name}/**/*.duckdb_extension")
            connection.load_extension(str(file))

        query = f"select count(*), count(distinct ({prefix}partition, {prefix}offset)), sum({topic.measure}) from iceberg_scan(?)"
        [found] = connection.execute(query, [str(table)]).fetchall()

    expected = (topic.records, topic.records, topic.total)
    check(found == expected, f"the rows, distinct offsets and sum of values of {table} are {found} instead of {expected}")
