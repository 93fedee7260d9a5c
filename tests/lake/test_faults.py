"""Each record that a consumer sees is one row, whatever happens to two exporters, their responses and the nodes."""

# mypy: disable-error-code="import-not-found"

import functools
import itertools
import json
import random
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from launcher import TIED, floe_binary
from launcher.cluster import until

from . import samples, servers
from .case import BASE_PORT, LIMIT_S
from .exporting import ExportCase
from .readers import Table

FAULTS = 200
COMMITS_MIN = 30
PARTITIONS = 4
COLUMNS = ["floe_partition", "floe_offset", "floe_key", "n", "place", "floe_value"]


def avro_long(number: int) -> bytes:
    """Encodes a number that is not negative."""
    encoded, zigzag = b"", number << 1
    while zigzag >= 0x80:
        encoded += bytes([zigzag & 0x7F | 0x80])
        zigzag >>= 7
    return encoded + bytes([zigzag])


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


class Faults(ExportCase):
    NODES = (1, 2, 3)

    def setUp(self) -> None:
        super().setUp()
        self.topic = f"t{self.directory.name}"
        self.create(self.topic, partitions=PARTITIONS)
        self.catalog_url = self.enterContext(servers.catalog(self.directory, BASE_PORT + 71))
        self.store = self.enterContext(servers.relay(servers.store_url()))
        self.store.loss_chance = 0.03
        self.is_over = threading.Event()

        self.prefixes = []
        for place in (samples.record("P", x="int"), samples.record("P", x="long", y="string")):
            self.add_schema(f"{self.topic}-value", "avro", samples.record("R", n="long", place=place))
            self.prefixes.append(b"\0" + self.schema_id(f"{self.topic}-value").to_bytes(4))

    def produce_transactions(self) -> None:
        """Interleaves plain text and two schemas, of which the second begins later, and aborts every third transaction."""
        producer = self.producer(self.topic)
        numbers = itertools.count()

        for turn in itertools.count():
            producer.begin_transaction()
            for number in itertools.islice(numbers, 20):
                values = [b"text", self.prefixes[0] + avro_long(number) * 2, self.prefixes[1] + avro_long(number) * 2 + b"\2y"]
                producer.produce(self.topic, values[number % (2 if turn < 30 else 3)], str(number), timestamp=int(time.time() - number % 2 * 86_400) * 1000)

            producer.flush(LIMIT_S)
            try:
                (producer.abort_transaction if turn % 3 == 2 else producer.commit_transaction)(LIMIT_S)
            except KafkaException:
                producer.abort_transaction(LIMIT_S)
            if self.is_over.wait(0.2):
                return

    def consumed_rows(self) -> list[list[object]]:
        consumer = Consumer({"bootstrap.servers": self.kafka_servers(), "group.id": "oracle", "isolation.level": "read_committed", "enable.partition.eof": True, "log_level": 0})
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        messages, ended = [], set[int]()
        while len(ended) < PARTITIONS:
            message = consumer.poll(LIMIT_S)
            if message.error() is None:
                messages.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        consumer.close()

        rows: list[list[object]] = []
        for message in sorted(messages, key=lambda it: (it.partition(), it.offset())):
            number = int(message.key())
            place = {"x": number, "y": "y" if message.value().startswith(self.prefixes[1]) else None}
            value = [None, None, "text"] if message.value() == b"text" else [number, place, None]
            rows.append([message.partition(), message.offset(), str(number), *value])
        return rows

    def commit_count(self) -> int:
        return self.log.read_text().count("committed")

    def disturb_exporters(self, has_seen_enough: Callable[[], bool]) -> None:
        """On a busy machine, the faults continue until enough has happened between them."""
        start = functools.partial(self.follow, self.topic, "--log", "info,floe_lake=debug")
        exporters = [start(), start()]

        for fault in itertools.count():
            if fault >= FAULTS and self.commit_count() >= COMMITS_MIN and has_seen_enough():
                break
            self.assertLess(fault, 10 * FAULTS, self.log.read_text()[-3000:])

            # The random times make the faults hit every step of a commit.
            time.sleep(random.uniform(0, 0.8))
            index = random.randrange(2)
            exporters[1 - index].send_signal(signal.SIGCONT)

            if random.random() < 0.5 and exporters[index].poll() is None:
                exporters[index].send_signal(signal.SIGSTOP)
            else:
                exporters[index].kill()
                exporters[index] = start()
            if fault == FAULTS // 2:
                self.cluster.kill(1)
                self.cluster.start(1)

        for exporter in exporters:
            exporter.kill()

    def run_faults(self, has_seen_enough: Callable[[], bool], *others: Callable[[], None]) -> list[list[object]]:
        """Returns the rows that the table must have."""
        with ThreadPoolExecutor() as pool:
            running = [pool.submit(work) for work in (self.produce_transactions, *others)]
            try:
                self.disturb_exporters(lambda: self.store.lost_count > 0 and has_seen_enough())
            finally:
                self.is_over.set()
            for work in running:
                work.result()

        self.store.loss_chance = 0
        expected = self.consumed_rows()
        print(f"{len(expected)} records, {self.commit_count()} commits, {self.store.lost_count} lost responses of the store", end=" ", flush=True)
        return expected

    def test_without_a_catalog(self) -> None:
        self.use_bucket(self.store.url)
        expected = self.run_faults(lambda: "merged" in self.log.read_text())
        self.export(self.topic)

        table = Table(self.destination, self.topic)
        self.assert_rows(table, COLUMNS, expected, for_spark=table.registered(self.catalog_url))

    def test_with_a_catalog_and_its_maintenance(self) -> None:
        catalog = self.enterContext(servers.relay(self.catalog_url))
        self.use_bucket(self.store.url, url=catalog.url)
        table = Table(self.destination, self.topic, self.catalog_url)
        self.export(self.topic)
        table.spark("alter table {t} set tblproperties ('commit.retry.num-retries' = '100', 'commit.retry.max-wait-ms' = '200')")
        catalog.loss_chance = 0.1

        rewritten_counts = []

        def maintain() -> None:
            while not self.is_over.wait(5):
                [result] = table.maintain("rewrite_data_files", ", options => map('min-input-files', '2')")
                table.maintain("rewrite_manifests")
                table.maintain("expire_snapshots", ", older_than => timestamp '2200-01-01', retain_last => 3")
                rewritten_counts.append(result["rewritten_data_files_count"])

        expected = self.run_faults(lambda: catalog.lost_count > 0 and any(rewritten_counts), maintain)
        catalog.loss_chance = 0
        self.export(self.topic)

        self.assert_rows(table, COLUMNS, expected)


class Demo(ExportCase):
    def test_both_commands_answer_alike_after_a_leader_and_the_exporter_were_killed(self) -> None:
        output = self.directory / "demo.log"
        with open(output, "w") as log:
            command = [*TIED, floe_binary(), "demo", "--couriers", "100", "--kill-leader-at", "15", "--map", "127.0.0.1:0"]
            demo = subprocess.Popen(command, stdout=log, stderr=log)
        self.addCleanup(demo.wait, LIMIT_S)
        self.addCleanup(demo.send_signal, signal.SIGINT)

        until(lambda: "nodes: " in output.read_text(), "the demo runs")
        server = ["--server", re.findall(r"nodes: (\S+)", output.read_text())[0]]
        run = [*TIED, floe_binary(), "lake", "run", "--topics", "courier.location", "--to", self.destination, "--interval", "200ms", *server]
        table = Table(self.destination, "courier_location")

        def export_until(condition: Callable[[], object], what: str) -> None:
            with subprocess.Popen(run, stderr=subprocess.DEVNULL) as exporter:
                try:
                    until(condition, what, pause_s=0.5, ignoring=[OSError])
                finally:
                    exporter.kill()

        def row_count() -> int:
            return int(table.pyiceberg().scan().count())

        export_until(lambda: not all(map(is_listening, server[1].split(","))), "the demo has killed a leader")
        before = row_count()
        export_until(lambda: row_count() > before + 1000, "the table has grown")

        # The couriers keep driving, so both queries end where the table does.
        ends = table.duckdb("select floe_partition p, max(floe_offset) o from t group by 1")
        within = " or ".join(f"(floe_partition = {it['p']} and floe_offset <= {it['o']})" for it in ends)
        sql = "select floe_key, count(*) n, round(avg({kmh}), 6) kmh from {t} where " + within + " group by 1 order by 1"
        queried = subprocess.check_output([floe_binary(), "query", sql.format(kmh="kmh", t="courier_location"), "-o", "json", *server], timeout=LIMIT_S)

        stored = table.duckdb(sql.format(kmh="(floe_value::json ->> 'kmh')::double", t="t"))
        self.assertEqual(len(stored), 100)
        self.assertEqual(stored, json.loads(queried))
