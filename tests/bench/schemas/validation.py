"""Measures what requiring a schema costs a topic. `scripts/bench schema-validation` runs it.

The producer sends one prepared Kafka request again and again, so the three nodes are the bottleneck. Each round writes the same records
to a topic with validation and to one without, in alternating order. A change is the median of the rounds' ratios.
"""

import argparse
import socket
import statistics
import struct
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from launcher.cluster import check
from schemas.case import framed
from schemas.install import LOGS
from schemas.nodes import LIMIT_S, Floe

from ..compare.machine import cpu_s
from ..drills.figures import Steal
from .registry import print_table, processes

TOPIC = "load"
PARTITIONS = 3
BATCH_RECORDS = 1000
IN_FLIGHT = 16


def varint(number: int) -> bytes:
    """Encodes a number that is not negative."""
    rest = 2 * number
    encoded = bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*encoded, rest])


def sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def batch_of(value: bytes, headers: dict[bytes, bytes]) -> bytes:
    null_key = b"\1"
    fields = null_key + sized(value) + varint(len(headers)) + b"".join(sized(name) + sized(data) for name, data in headers.items())
    records = b"".join(sized(b"\0\0" + varint(delta) + fields) for delta in range(BATCH_RECORDS))

    now_ms = int(1000 * time.time())
    body = struct.pack(">hiqqqhii", 0, BATCH_RECORDS - 1, now_ms, now_ms, -1, -1, -1, BATCH_RECORDS) + records
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def produce(address: str, partition: int, batch: bytes, count: int) -> set[int]:
    """Sends `count` requests of version 3 with acks=all, and returns their error codes."""
    place = struct.pack(">ih", 1, len(TOPIC)) + TOPIC.encode() + struct.pack(">ii", 1, partition)
    body = struct.pack(">hhihhhi", 0, 3, 0, -1, -1, -1, 30_000) + place + struct.pack(">i", len(batch)) + batch
    request = struct.pack(">i", len(body)) + body

    host, port = address.split(":")
    codes = set()
    with socket.create_connection((host, int(port)), LIMIT_S) as connection, connection.makefile("rb") as responses:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for number in range(count + IN_FLIGHT):
            if number >= IN_FLIGHT:
                response = responses.read(int.from_bytes(responses.read(4), "big"))
                codes.add(struct.unpack_from(">h", response, 4 + len(place))[0])
            if number < count:
                connection.sendall(request)
    return codes


@dataclass
class Run:
    records_per_s: float
    nodes_cpu_ns: float
    producer_cpu_ns: float


def measure(floe: Floe, batch: bytes, validates: bool, size_mib: int) -> Run:
    floe.run("topic", "create", TOPIC, "--partitions", PARTITIONS, "--set", f"confluent.value.schema.validation={validates}")
    leaders = [floe.address(partition["leader"], "kafka") for partition in floe.ask("topic", "describe", TOPIC)["partitions"]]
    is_refused = floe.attempt("produce", TOPIC, stdin=b"text\n").returncode != 0
    check(is_refused == validates, "only the topic with validation must refuse plain text")

    # The first writes of a partition create its files.
    for partition, leader in enumerate(leaders):
        produce(leader, partition, batch, 4)
    count = (size_mib << 20) // len(batch) // PARTITIONS + 1

    nodes_before_s = cpu_s(processes(floe))
    own_before_s = time.process_time()
    began = time.monotonic()
    with ThreadPoolExecutor(PARTITIONS) as pool:
        codes = list(pool.map(lambda partition: produce(leaders[partition], partition, batch, count), range(PARTITIONS)))

    records = count * PARTITIONS * BATCH_RECORDS
    run = Run(
        records_per_s=records / (time.monotonic() - began),
        nodes_cpu_ns=1e9 * (cpu_s(processes(floe)) - nodes_before_s) / records,
        producer_cpu_ns=1e9 * (time.process_time() - own_before_s) / records,
    )
    check(codes == [{0}] * PARTITIONS, f"the nodes answered with the error codes {codes}")
    floe.run("topic", "delete", TOPIC)
    return run


def compare(floe: Floe, name: str, batch: bytes, options: argparse.Namespace) -> None:
    runs: dict[bool, list[Run]] = {False: [], True: []}
    rounds = 0
    until = time.monotonic() + options.seconds
    while rounds < 2 or time.monotonic() < until:
        for validates in sorted(runs, reverse=rounds % 2 == 1):
            runs[validates].append(measure(floe, batch, validates, options.mib))
        rounds += 1

    rows = [[f"{name}, {rounds} rounds", "unchecked", "validated", "change", "quartiles"]]
    for title, figure in (("records/s", "records_per_s"), ("CPU ns per record, nodes", "nodes_cpu_ns"), ("CPU ns per record, producer", "producer_cpu_ns")):
        unchecked, validated = ([getattr(run, figure) for run in of_topic] for of_topic in runs.values())
        low, median, high = statistics.quantiles(new / old - 1 for old, new in zip(unchecked, validated, strict=True))
        rows.append([title, f"{statistics.median(unchecked):,.0f}", f"{statistics.median(validated):,.0f}", f"{median:+.1%}", f"{low:+.1%} to {high:+.1%}"])
    print_table(rows)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench schema-validation", description="Measures what requiring a schema costs a topic.")
    parser.add_argument("--seconds", type=int, default=33, help="how long rounds begin, for ids and again for GUIDs (default: 33)")
    parser.add_argument("--mib", type=int, default=96, help="how much a round writes to each topic (default: 96)")
    parser.add_argument("--payload-bytes", type=int, default=100, help="the size of a value without its id, at most 900 (default: 100)")
    options = parser.parse_args()

    steal = Steal()
    with tempfile.TemporaryDirectory(prefix="floe-schemas-") as home, Floe.running(Path(home) / "validation", LOGS / "benchmark", "storage.journal_size=256 MiB") as floe:
        schema_id = floe.registry().register(f"{TOPIC}-value", '"bytes"')
        guid = uuid.UUID(floe.registry().ask(f"/subjects/{TOPIC}-value/versions/1")["guid"])
        payload = bytes(options.payload_bytes)

        compare(floe, "id in the value", batch_of(framed(schema_id, payload), {}), options)
        compare(floe, "GUID in a header", batch_of(payload, {b"__value_schema_id": b"\1" + guid.bytes}), options)
    print(steal)


if __name__ == "__main__":
    main()
