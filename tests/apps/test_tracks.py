"""A courier's page calls `track` in Chromium while its network and the servers fail, and the size of compressed samples."""

# mypy: disable-error-code="import-not-found"

import json
import random
import threading
import time
from contextlib import closing
from dataclasses import dataclass
from typing import Any, ClassVar

from browser.browser import chromium
from confluent_kafka import Consumer, TopicPartition
from launcher.cluster import Cluster, check, until

from .radio import Radio, Reception
from .servers import LIMIT_S, ORIGIN, TOPIC, AppsTest, grant
from .test_browser import shop
from .wire import WireTest, request

RECOVERY_MAX_MS = 3000
# The time between a position and its header depends on the round trip of the page's first request.
DATING_ERROR_MAX_MS = 1000
COURIER = """async ([url, key, first]) => {
    const { connect } = await import(`${url}/v1/floe.js`);
    const floe = connect({ token: () => fetch("/token").then((response) => response.text()) });
    window.positions = [];

    window.timer = setInterval(async () => {
        const value = { number: first + positions.length, at_ms: Date.now() };
        const position = { ...value };
        positions.push(position);

        position.partition = (await floe.track("positions", key, value)).partition;
        position.acknowledged_ms = Date.now();
    }, 1000);
}"""
CUSTOMER = """async ([url, key, call]) => {
    const { connect } = await import(`${url}/v1/floe.js`);
    window.floe = connect({ token: () => fetch("/token").then((response) => response.text()) });
    window.seen = [];

    floe[call]("positions", key, (record) => seen.push(JSON.parse((window.newest = record).value).number));
}"""


@dataclass
class Stored:
    key: str
    value: Any
    timestamp_ms: int
    headers: dict[str, str]


def read_partition(cluster: Cluster, topic: str, partition: int) -> list[Stored]:
    """Reads all records with a Kafka consumer."""
    addresses = ",".join(cluster.address(node, "kafka") for node in cluster.nodes)
    records = []

    with closing(Consumer({"bootstrap.servers": addresses, "group.id": "history", "enable.auto.commit": False})) as consumer:
        _, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), LIMIT_S)
        consumer.assign([TopicPartition(topic, partition, 0)])

        for _ in range(end):
            message = consumer.poll(LIMIT_S)
            check(message is not None and not message.error(), f"{topic} cannot be read")
            headers = {name: value.decode() for name, value in message.headers()}
            records.append(Stored(message.key().decode(), json.loads(message.value()), message.timestamp()[1], headers))
    return records


class Tracks(AppsTest):
    NODES = (1, 2, 3)
    tests_failover = True
    browser: ClassVar[Any]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.browser = cls.enterClassContext(chromium())

    def setUp(self) -> None:
        super().setUp()
        self.server = self.serve()
        self.radio = Radio(self.server.port)
        site = shop(lambda: self.backend.token(grant(self.key, "read", "write", kind="prefix")))
        for listener in (self.radio, site):
            self.enterContext(listener)
            threading.Thread(target=listener.serve_forever).start()
            self.addCleanup(listener.shutdown)

        self.uncaught: list[str] = []
        self.returns_ms: list[float] = []
        self.customers = [self.open(CUSTOMER, self.server.url, call) for call in ("watch", "watchPrefix")]
        self.courier = self.open(COURIER, self.radio.url, 0)
        self.ride(3)

    def open(self, script: str, url: str, argument: object) -> Any:
        """Each page has its own context, and therefore its own network."""
        page = self.enterContext(self.browser.new_context()).new_page()
        page.on("pageerror", lambda error: self.uncaught.append(str(error)))
        page.goto(ORIGIN)
        page.evaluate(script, [url, self.key, argument])
        return page

    def ride(self, count: int) -> None:
        """Waits until the courier has taken this many further positions."""
        goal = self.courier.evaluate("positions.length") + count
        until(lambda: self.courier.evaluate("positions.length") >= goal, "the courier takes positions", count + LIMIT_S)

    def note_return(self) -> None:
        self.returns_ms.append(1000 * time.time())

    def lose_reception(self, reception: Reception, count: int) -> None:
        self.radio.set_reception(reception)
        self.ride(count)
        self.note_return()
        self.radio.set_reception("good")

    def stop_riding(self) -> list[Any]:
        self.courier.evaluate("clearInterval(timer)")
        until(lambda: self.courier.evaluate("positions.every((position) => position.acknowledged_ms)"), "all positions are written", LIMIT_S)
        return list(self.courier.evaluate("positions"))

    def check_track(self, positions: list[Any]) -> None:
        last = positions[-1]["number"]
        until(lambda: json.loads(self.cluster.run("get", TOPIC, self.key))["number"] == last, "the newest position is the last record", LIMIT_S)

        stored = [record for record in read_partition(self.cluster, TOPIC, positions[0]["partition"]) if record.key == self.key]
        self.assertEqual({record.value["number"] for record in stored}, set(range(last + 1)))
        self.assertEqual(len({(record.headers["floe.app.sender"], record.headers["floe.app.sequence"]) for record in stored}), last + 1)

        dating_error_ms = max(abs(int(record.headers["floe.app.taken_ms"]) - record.value["at_ms"]) for record in stored)
        self.assertLess(dating_error_ms, DATING_ERROR_MAX_MS)
        self.assertEqual([record.timestamp_ms for record in stored], sorted(record.timestamp_ms for record in stored))

        for page in self.customers:
            until(lambda: page.evaluate("seen.at(-1)") == last, "the customer has the newest position", LIMIT_S)
            seen = page.evaluate("seen")
            self.assertEqual(seen, sorted(set(seen)))

        recoveries_ms = [round(self.recovery_ms(positions, returned_ms)) for returned_ms in self.returns_ms]
        print(f"\n{last + 1} positions in {len(stored)} records, dated within {dating_error_ms} ms; recoveries in ms: {recoveries_ms}")
        self.assertLess(max(recoveries_ms), RECOVERY_MAX_MS)
        self.assertEqual(self.uncaught, [])

    def recovery_ms(self, positions: list[Any], returned_ms: float) -> float:
        """The time until the position that was newest at the return, or a later one, is acknowledged."""
        newest = max(position["number"] for position in positions if position["at_ms"] <= returned_ms)
        acknowledged_ms: float = min(position["acknowledged_ms"] for position in positions if position["number"] >= newest)
        return max(acknowledged_ms - returned_ms, 0)

    def test_a_gap_of_one_second_in_every_twenty(self) -> None:
        receptions: list[Reception] = ["resets", "silent", "delays"]
        for reception in receptions * 2:
            self.lose_reception(reception, 1)
            self.ride(19)

        self.courier.context.set_offline(True)
        self.ride(1)
        self.note_return()
        self.courier.context.set_offline(False)
        self.ride(3)

        self.check_track(self.stop_riding())

    def test_a_tunnel_of_two_minutes(self) -> None:
        self.radio.set_reception("silent")
        self.ride(119)
        self.assertAlmostEqual(self.customers[0].evaluate("floe.ageMs(newest)"), 119_000, delta=3000)
        self.lose_reception("silent", 1)

        # No later position helps the newest one to the end of the log.
        self.check_track(self.stop_riding())

    def test_a_killed_node_and_a_killed_app_server(self) -> None:
        until(lambda: self.courier.evaluate("positions[0].acknowledged_ms"), "the first position is written", LIMIT_S)
        partition = self.courier.evaluate("positions[0].partition")
        leader = self.cluster.ask("topic", "describe", TOPIC)["partitions"][partition]["leader"]

        self.cluster.kill(leader)
        self.ride(8)
        self.cluster.start(leader)

        self.server.kill()
        self.ride(5)
        self.server.start()
        self.note_return()
        self.ride(3)

        self.check_track(self.stop_riding())

    def test_a_reloaded_page_continues_the_track(self) -> None:
        before = self.stop_riding()
        self.courier.reload()
        self.courier.evaluate(COURIER, [self.radio.url, self.key, len(before)])
        self.lose_reception("resets", 2)
        self.ride(1)

        self.check_track(before + self.stop_riding())


def sample_of(courier: int, generator: random.Random) -> dict[str, Any]:
    """A position of about 150 bytes, like those of the benchmark."""
    measured = {"lat": round(generator.uniform(60.15, 60.2), 6), "lon": round(generator.uniform(24.9, 25), 6), "kmh": round(generator.uniform(0, 30), 1)}
    device = {"hdg": generator.randrange(360), "accuracy_m": round(generator.uniform(0, 20), 1), "battery": round(generator.random(), 2)}
    order = {"order": generator.randrange(10**14), "phase": "to_customer", "left_m": round(generator.uniform(0, 3000), 1)}
    stamp = {"sender": generator.randbytes(8).hex(), "sequence": generator.randrange(1000), "taken_ms": 1_700_000_000_000 + generator.randrange(1000)}

    value = json.dumps({"seq": stamp["sequence"]} | measured | device | order, separators=(",", ":"))
    return {"key": f"delivery-{courier}", "value": value} | stamp


class Compression(WireTest):
    CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
    RECORDS = 200

    def bytes_per_sample(self, codec: str, batch_length: int) -> float:
        """Each post waits for the previous one, so it forms one batch."""
        topic = f"{codec}-{batch_length}"
        self.cluster.run("topic", "create", topic, "-p", 1)
        generator = random.Random(1)
        samples = [sample_of(generator.randrange(5000), generator) for _ in range(self.RECORDS)]

        for first in range(0, self.RECORDS, batch_length):
            token = self.token(topic, sub=f"courier-{first}")
            answer = self.ask(request(f"POST /v1/topics/{topic}/samples", token, samples[first : first + batch_length]))
            self.assertEqual(answer.verdict, "200")

        self.assertEqual([record.value for record in read_partition(self.cluster, topic, 0)], [json.loads(sample["value"]) for sample in samples])
        [partition] = self.cluster.ask("topic", "describe", topic)["partitions"]
        return float(partition["size_bytes"] / self.RECORDS)

    def test_each_codec_shrinks_batches_that_a_kafka_consumer_reads(self) -> None:
        lengths = (1, 8, 100)
        self.server = self.serve(*(f"topics.{codec}-{length}.compression={codec}" for codec in self.CODECS for length in lengths))
        sizes = {codec: {length: round(self.bytes_per_sample(codec, length)) for length in lengths} for codec in self.CODECS}
        print(f"\nBytes per sample, by the records in a batch: {sizes}")

        for codec in self.CODECS[1:]:
            self.assertLess(sizes[codec][8], 0.7 * sizes["none"][8], codec)
