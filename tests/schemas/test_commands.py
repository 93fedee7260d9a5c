"""The commands that manage schemas, and those that encode and decode records."""

import json
import select
import socket
import subprocess
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from launcher import DevCluster, floe_binary, free_base_port

from .case import FAILED, NOT_FOUND, PARTIAL, UNAVAILABLE, USAGE, FloeTest, avro_record, documents, framed, lines
from .install import SHOP
from .nodes import LIMIT_S, Registry

ORDER = avro_record("Order", item="string", count="int")
# The first can read the records of ORDER, and the second cannot.
WIDER_ORDER, LONGER_ORDER = avro_record("Order", item="string", count="long"), avro_record("Order", item="string", count="int", price="double")
ESPRESSO, TEA = {"item": "espresso", "count": 2}, {"item": "tea", "count": -100}
ESPRESSO_BYTES, TEA_BYTES = b"\x10espresso\x04", b"\x06tea\xc7\x01"
USUAL_PORT = 8081
# The ports of the first node of `floe dev`.
DEV_PORTS = (9092, 9192, 9292, 9392)


@contextmanager
def spawned(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, bufsize=0, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(LIMIT_S)
            finally:
                process.kill()


def next_line(stream: Any) -> bytes:
    """Returns nothing if the unbuffered stream stays silent."""
    return bytes(stream.readline()) if select.select([stream], [], [], LIMIT_S)[0] else b""


class Subjects(FloeTest):
    def add(self, subject: str, schema: str) -> tuple[int, int]:
        added = self.floe.ask("schema", "add", subject, self.file("schema.avsc", schema))
        return added["version"], added["id"]

    def listed(self, *options: str) -> list[tuple[str, int, bool]]:
        return [(row["subject"], row["version"], row["deleted"]) for row in self.floe.ask("schema", "list", *options)]

    def test_add_list_and_show(self) -> None:
        self.assertEqual(self.listed(), [])
        self.assertEqual([self.add("orders-value", ORDER), self.add("orders-value", WIDER_ORDER)], [(1, 1), (2, 2)])
        respelled = json.dumps(json.loads(ORDER), indent=4, sort_keys=True)
        self.assertEqual([self.add("orders-value", respelled), self.add("returns-value", respelled)], [(1, 1), (1, 1)])
        self.output("schema", "add", "shop/place.proto", "-", "--type", "protobuf", stdin=(SHOP / "place.proto").read_bytes())

        table = [line.split() for line in self.output("schema", "list").decode().splitlines()]
        self.assertEqual(table[1:], [row.split() for row in ("orders-value AVRO 2 2 BACKWARD live", "returns-value AVRO 1 1 BACKWARD live", "shop/place.proto PROTOBUF 1 3 BACKWARD live")])
        self.assertEqual(self.listed("ret"), [("returns-value", 1, False)])
        for arguments, text in ((["orders-value"], WIDER_ORDER), (["orders-value", "--version", "1"], ORDER), (["returns-value"], ORDER), (["--id", "2"], WIDER_ORDER)):
            self.assertEqual(self.output("schema", "show", *arguments).decode(), text + "\n")
        self.assertEqual(self.floe.ask("schema", "show", "shop/place.proto"), self.registry.ask("/subjects/shop%2Fplace.proto/versions/latest"))
        for arguments in (["unknown-value"], ["orders-value", "--version", "3"], ["--id", "99"]):
            self.refusal(NOT_FOUND, "schema", "show", *arguments)

    def test_add_and_check_name_what_is_wrong(self) -> None:
        self.add("orders-value", ORDER)
        wider, longer, invalid = self.file("wider.avsc", WIDER_ORDER), self.file("longer.avsc", LONGER_ORDER), self.file("invalid.avsc", avro_record("Order", item="strng"))
        self.assertEqual(self.floe.ask("schema", "check", "orders-value", wider), {"is_compatible": True, "messages": []})
        for command in ("check", "add"):
            with self.subTest(command):
                self.assertIn("price", self.refusal(FAILED, "schema", command, "orders-value", longer))
                self.assertIn("strng", self.refusal(USAGE, "schema", command, "orders-value", invalid))
                self.assertIn("shop/place.proto", self.refusal(USAGE, "schema", command, "customers-value", SHOP / "customer.proto"))
                self.assertIn("--type", self.refusal(USAGE, "schema", command, "orders-value", self.file("order.txt", ORDER)))
                self.assertIn("missing.avsc", self.refusal(USAGE, "schema", command, "orders-value", self.directory / "missing.avsc"))
        self.assertEqual(self.listed(), [("orders-value", 1, False)])

    def test_a_deletion_is_soft_at_first(self) -> None:
        self.add("orders-value", ORDER)
        self.add("orders-value", WIDER_ORDER)
        self.produce_bytes(self.topic("orders"), framed(1, ESPRESSO_BYTES))
        self.assertIn("without --permanent", self.refusal(FAILED, "schema", "delete", "orders-value", "--permanent"))
        self.assertEqual(self.floe.ask("schema", "delete", "orders-value", "--version", 2)["versions"], [2])
        self.assertEqual(self.listed(), [("orders-value", 1, False)])
        self.assertEqual(self.floe.ask("schema", "delete", "orders-value")["versions"], [1])
        self.assertEqual((self.listed(), self.listed("--deleted")), ([], [("orders-value", 2, True)]))
        self.assertEqual(self.values("orders"), [ESPRESSO])
        self.refusal(NOT_FOUND, "produce", "orders", "--schema", "orders-value", stdin=lines([TEA]))

        self.assertEqual(self.floe.ask("schema", "delete", "orders-value", "--permanent")["versions"], [1, 2])
        self.assertEqual(self.listed("--deleted"), [])
        self.refusal(NOT_FOUND, "schema", "delete", "orders-value")
        self.assertEqual(self.add("orders-value", ORDER), (1, 3))
        self.assertEqual(self.values("orders"), [None])

    def test_a_referenced_version_cannot_be_deleted(self) -> None:
        self.output("schema", "add", "customer", SHOP / "customer.avsc")
        added = self.floe.ask("schema", "add", "orders-value", SHOP / "order.avsc", "--reference", "shop.Customer=customer:1")
        self.assertEqual(added["references"], [{"name": "shop.Customer", "subject": "customer", "version": 1}])
        self.assertIn("referenc", self.refusal(FAILED, "schema", "delete", "customer"))
        self.assertEqual(self.listed("customer"), [("customer", 1, False)])

    def test_config_sets_the_level_and_the_mode(self) -> None:
        def config(*arguments: str) -> tuple[str, str]:
            settings = self.floe.ask("schema", "config", *arguments)
            return settings["compatibility"], settings["mode"]

        self.add("orders-value", ORDER)
        self.assertEqual(config(), ("BACKWARD", "READWRITE"))
        self.assertEqual(config("--compatibility", "full_transitive"), ("FULL_TRANSITIVE", "READWRITE"))
        self.refusal(FAILED, "schema", "add", "orders-value", self.file("wider.avsc", WIDER_ORDER))
        self.assertEqual(config("orders-value", "--compatibility", "none"), ("NONE", "READWRITE"))
        self.assertEqual(self.add("orders-value", LONGER_ORDER), (2, 2))
        self.assertEqual(config("orders-value", "--reset"), ("FULL_TRANSITIVE", "READWRITE"))
        self.refusal(USAGE, "schema", "config", "--compatibility", "sideways")

        self.assertEqual(config("--mode", "readonly"), ("FULL_TRANSITIVE", "READONLY"))
        self.refusal(FAILED, "schema", "add", "returns-value", self.file("order.avsc", ORDER))
        self.refusal(FAILED, "schema", "delete", "orders-value")
        self.assertEqual(config("--reset"), ("BACKWARD", "READWRITE"))
        self.assertEqual(self.add("returns-value", ORDER), (1, 1))


class Records(FloeTest):
    def setUp(self) -> None:
        super().setUp()
        self.order_id = self.registry.register("orders-value", ORDER)
        self.espresso, self.tea = framed(self.order_id, ESPRESSO_BYTES), framed(self.order_id, TEA_BYTES)
        self.topic("orders")

    def test_consume_decodes_only_on_request(self) -> None:
        self.output("produce", "orders", "--schema", "orders-value", stdin=lines([ESPRESSO, TEA]))
        consume = ("consume", "orders", "--until-end")
        self.assertEqual(self.output(*consume), self.espresso + b"\n" + self.tea + b"\n")
        self.assertEqual(documents(self.output(*consume, "--decode")), [ESPRESSO, TEA])
        self.assertEqual(documents(self.output(*consume, "--decode", "--grep", '"count":-100')), [TEA])
        self.assertEqual(documents(self.output("consume", "orders", "--decode", "--last", 1)), [TEA])

        plain = documents(self.output(*consume, "-o", "json"))
        self.assertEqual(list(plain[0]), ["topic", "partition", "offset", "timestamp_ms", "key", "value", "headers"])
        self.assertEqual(self.decoded("orders"), [{**row, "value_schema_id": self.order_id, "value_decoded": order} for row, order in zip(plain, [ESPRESSO, TEA], strict=True)])

    def test_a_value_that_does_not_decode_is_printed_as_it_is(self) -> None:
        others = [b"text", b"", b"\0\0", framed(99, ESPRESSO_BYTES), self.espresso[:-1], self.espresso + b"more"]
        self.produce_bytes("orders", *others, self.tea)
        done = self.floe.attempt("consume", "orders", "--until-end", "--decode")
        self.assertEqual((done.returncode, done.stdout.split(b"\n")), (0, [*others, b'{"item":"tea","count":-100}', b""]))
        self.assertRegex(done.stderr.decode(), "offset 3 .*99")
        self.assertIn("offset 4 ", done.stderr.decode())

    def test_a_decoded_export_restores_the_exact_bytes(self) -> None:
        def exported(topic: str) -> list[Any]:
            return [{**row, "topic": None} for row in documents(self.output("consume", topic, "--until-end", "-o", "json"))]

        key_id = self.registry.register("orders-key", '"long"')
        options = ("--schema", "orders-value", "--key-schema", "orders-key", "--key-separator", "=", "--header", "source=shop")
        self.output("produce", "orders", *options, stdin=b"7=" + lines([ESPRESSO]) + b"-900=" + lines([TEA]))
        # Encoding the decoded form of the second value again would drop its spaces.
        self.produce_bytes("orders", b"\xff", framed(self.registry.register("notes-value", "{}", "JSON"), b'{ "b": 1.50,\n "a": 1e2 }'))
        self.output("produce", "orders", "--key", "gone", "--tombstone")
        export = self.output("consume", "orders", "--until-end", "--decode", "-o", "json")
        found = [(row.get("key_schema_id"), row.get("key_decoded"), row.get("value_decoded")) for row in documents(export)]
        self.assertEqual(found, [(key_id, 7, ESPRESSO), (key_id, -900, TEA), (None, None, None), (None, None, {"b": 1.5, "a": 100}), (None, None, None)])
        self.output("produce", self.topic("restored"), "--input", "json", stdin=export)
        self.assertEqual(exported("restored"), exported("orders"))

    def test_get_and_watch_decode(self) -> None:
        topic = self.topic("latest", "--config", "cleanup.policy=compact", "--config", "key.index.enable=true")
        produce = ("produce", topic, "--key", "table-1", "--schema")
        self.output(*produce, "orders-value", stdin=lines([TEA, ESPRESSO]))
        for command in (("get", topic, "table-1"), ("watch", topic, "table-1", "-n", "1")):
            with self.subTest(command[0]):
                self.assertTrue(self.output(*command).endswith(self.espresso + b"\n"))
                self.assertEqual(documents(self.output(*command, "--decode", "--format", "%v\\n")), [ESPRESSO])
                plain = json.loads(self.output(*command, "-o", "json"))
                self.assertEqual(json.loads(self.output(*command, "--decode", "-o", "json")), {**plain, "value_schema_id": self.order_id, "value_decoded": ESPRESSO})

        with spawned(*self.floe.command("watch", topic, "--prefix", "table-", "--decode", "--format", "%v\\n")) as watch:
            self.assertEqual(documents(next_line(watch.stdout)), [ESPRESSO])
            self.registry.register("bills-value", avro_record("Bill", total="double"))
            self.output(*produce, "bills-value", stdin=lines([{"total": 4.5}]))
            self.assertEqual(documents(next_line(watch.stdout)), [{"total": 4.5}])

    def test_produce_stops_before_the_first_bad_line(self) -> None:
        schemas = {
            "AVRO": ORDER,
            "PROTOBUF": 'syntax = "proto3"; message Order { string item = 1; int32 count = 2; }',
            "JSON": '{"type":"object","properties":{"item":{"type":"string"},"count":{"type":"integer"}}}',
        }
        for schema_type, schema in schemas.items():
            with self.subTest(schema_type):
                topic = self.topic(schema_type)
                self.registry.register(topic, schema, schema_type)
                # The empty line is skipped, but counted.
                mismatch = lines([ESPRESSO]) + b"\n" + lines([TEA, {"item": "cake", "count": "many"}, ESPRESSO])
                self.assertRegex(self.refusal(USAGE, "produce", topic, "--schema", topic, stdin=mismatch), "line 4: .*count")
                self.assertIn("line 1: ", self.refusal(USAGE, "produce", topic, "--schema", topic, stdin=b"{no JSON\n" + lines([TEA])))
                self.assertEqual(self.values(topic), [ESPRESSO, TEA])
        self.assertIn("unknown-value", self.refusal(NOT_FOUND, "produce", "orders", "--schema", "unknown-value", stdin=lines([TEA])))

    def test_produce_counts_the_lines_of_a_long_input(self) -> None:
        orders = [{"item": "tea" * 20, "count": count} for count in range(5000)]
        self.assertIn("line 5001: ", self.refusal(USAGE, "produce", "orders", "--schema", "orders-value", stdin=lines([*orders, {}, *orders[:100]])))
        self.assertTrue(self.values("orders") == orders, "the topic has exactly the lines before the bad one")

    def test_produce_uses_the_latest_or_the_chosen_version(self) -> None:
        wider_id = self.registry.register("orders-value", WIDER_ORDER)
        self.output("produce", "orders", "--schema", "orders-value", stdin=lines([TEA]))
        self.output("produce", "orders", "--schema", "orders-value", "--schema-version", 1, stdin=lines([TEA]))
        self.assertEqual([row["value_schema_id"] for row in self.decoded("orders")], [wider_id, self.order_id])


class OtherRegistryTest(FloeTest):
    """A `floe dev` is the external registry."""

    def setUp(self) -> None:
        port = free_base_port()
        self.dev = DevCluster(floe_binary(), "--nodes", "1", "--schemas-port", str(port))
        self.addCleanup(self.dev.stop)
        self.other_port, self.other = port, Registry(port)
        super().setUp()

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Stops the registry, and reserves its port so that connections are refused."""
        self.dev.stop()
        with socket.socket() as reserved:
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", self.other_port))
            yield


class Import(OtherRegistryTest):
    def setUp(self) -> None:
        super().setUp()
        other = self.other
        # The ids have a gap, and the names of referrers sort before those of their references.
        other.register("gone", '"int"')
        other.ask("/subjects/gone", "DELETE")
        other.ask("/subjects/gone?permanent=true", "DELETE")
        references: list[object] = []
        for subject, file in (("shop/place.proto", "place.proto"), ("shop/customer.proto", "customer.proto"), ("events-value", "order.proto")):
            other.register(subject, (SHOP / file).read_text(), "PROTOBUF", references)
            references = [{"name": subject, "subject": subject, "version": 1}]
        self.order_id = other.register("orders-value", ORDER)
        other.ask("/config/orders-value", "PUT", {"compatibility": "NONE"})
        other.register("orders-value", LONGER_ORDER)
        other.ask("/subjects/orders-value/versions/1", "DELETE")
        other.register("returns-value", ORDER)
        other.register("notes-value", '{"type":"string"}', "JSON")
        other.ask("/subjects/notes-value", "DELETE")
        other.ask("/config", "PUT", {"compatibility": "FULL"})

    def assert_imported(self, source: object) -> None:
        listing = self.other.listing()
        for _ in range(2):
            self.assertEqual(self.floe.ask("schema", "import", source), {"versions": len(listing), "problems": []})
            self.assertEqual(self.registry.listing(), listing)

    def assert_usable(self) -> None:
        self.assertEqual([(row["subject"], row["version"]) for row in self.registry.listing() if row.get("deleted")], [("notes-value", 1), ("orders-value", 1)])
        self.produce_bytes(self.topic("orders"), framed(self.order_id, TEA_BYTES))
        self.output("produce", "orders", "--schema", "shop/customer.proto", stdin=b'{"home":{"city":"Oslo"}}')
        self.assertEqual(self.values("orders"), [TEA, {"name": "", "home": {"city": "Oslo", "latitude": 0}}])
        self.assertEqual(self.registry.register("refunds-value", ORDER), self.order_id)
        self.assertGreater(self.registry.register("new-value", '"boolean"'), max(row["id"] for row in self.other.listing()))

    def test_from_a_url_as_the_manual_describes(self) -> None:
        self.output("schema", "config", "--mode", "readonly")
        self.assert_imported(self.other.url)
        self.other.register("late-value", '"string"')
        self.assert_imported(self.other.url)
        self.output("schema", "config", "--mode", "readwrite")
        self.assertEqual([self.registry.ask(path)["compatibilityLevel"] for path in ("/config", "/config/orders-value")], ["FULL", "NONE"])
        self.assertEqual(self.registry.send("GET", "/config/returns-value")[1]["error_code"], 40408)
        self.assert_usable()

    def test_from_a_file(self) -> None:
        self.assert_imported(self.file("schemas.json", json.dumps(self.other.listing())))
        self.assertEqual(self.registry.ask("/config")["compatibilityLevel"], "BACKWARD")
        self.assert_usable()

    def test_a_conflicting_id_keeps_out_only_its_versions_and_their_referrers(self) -> None:
        self.registry.register("own-value", '"string"')
        taken = self.registry.register("own-key", '"long"')
        self.assertEqual(taken, self.other.ask("/subjects/shop%2Fplace.proto/versions/1")["id"])
        problems = self.refusal(PARTIAL, "schema", "import", self.other.url)
        kept_out = ("shop/place.proto", "shop/customer.proto", "events-value")
        for subject in kept_out:
            self.assertIn(f"version 1 of '{subject}'", problems)
        self.assertEqual(self.registry.ask(f"/schemas/ids/{taken}")["schema"], '"long"')
        self.assertEqual([row for row in self.registry.listing() if not row["subject"].startswith("own-")], [row for row in self.other.listing() if row["subject"] not in kept_out])

    def test_a_taken_version_keeps_its_id_and_a_skipped_id_is_never_allocated(self) -> None:
        self.registry.register("part-value", '"string"')
        listing = [
            {"subject": "part-value", "version": 1, "id": 5, "schema": ORDER},
            {"subject": "whole-value", "version": 1, "id": 6, "schema": '["Order"]', "references": [{"name": "Order", "subject": "part-value", "version": 1}]},
            {"subject": "contract-value", "version": 1, "id": 9000, "schema": '"int"', "ruleSet": {"domainRules": [{"name": "encrypt"}]}},
        ]
        for _ in range(2):
            self.assertIn("data contracts", self.refusal(PARTIAL, "schema", "import", self.file("schemas.json", json.dumps(listing))))
        exported = {row["id"]: row for row in json.loads(self.output("schema", "export"))}
        self.assertEqual((exported[5]["version"], exported[5]["deleted"], exported[6]["references"][0]["version"]), (2, True, 2))
        self.assertGreater(self.registry.register("new-value", '"long"'), 9000)

    def test_a_version_that_references_a_skipped_one_is_not_bound_to_a_local_version(self) -> None:
        self.registry.register("part-value", avro_record("Order", password="string"))
        listing = [
            {"subject": "part-value", "version": 1, "id": 5, "schema": ORDER, "metadata": {"tags": {"Order.item": ["PII"]}}},
            {"subject": "whole-value", "version": 1, "id": 6, "schema": '["Order"]', "references": [{"name": "Order", "subject": "part-value", "version": 1}]},
        ]
        self.assertIn("one of its references", self.refusal(PARTIAL, "schema", "import", self.file("schemas.json", json.dumps(listing))))
        self.assertEqual(self.registry.send("GET", "/schemas/ids/6")[0], 404)

    def test_a_live_version_whose_number_is_taken_is_a_problem_until_producers_can_use_it(self) -> None:
        self.registry.register("orders-value", '"string"')
        source = self.file("schemas.json", json.dumps([{"subject": "orders-value", "version": 1, "id": 5, "schema": ORDER}]))
        self.assertIn("producers cannot use", self.refusal(PARTIAL, "schema", "import", source))
        self.output("schema", "delete", "orders-value")
        self.assertEqual(self.registry.register("orders-value", ORDER), 5)
        self.output("schema", "import", source)

    def test_a_schema_that_the_parsers_reject_keeps_its_id(self) -> None:
        invalid = avro_record("Order", item="strng")
        source = self.file("schemas.json", json.dumps([{"subject": "old-value", "version": 3, "id": 70, "schema": invalid}]))
        self.assertIn("cannot decode its records", self.refusal(0, "schema", "import", source))
        self.assertEqual(self.registry.ask("/schemas/ids/70")["schema"], invalid)

    def test_versions_with_properties_are_imported_with_a_warning(self) -> None:
        listing = [{"subject": "s", "version": n, "id": n, "schema": ORDER, "metadata": {"properties": {"confluent:version": str(n)}}} for n in (1, 2)]
        self.assertIn("metadata.properties of version 2", self.refusal(0, "schema", "import", self.file("schemas.json", json.dumps(listing))))
        self.assertEqual([(row["id"], row["schema"]) for row in self.registry.listing()], [(1, ORDER), (2, ORDER)])

    def test_an_unreadable_source_changes_nothing(self) -> None:
        self.assertIn("not a list of schemas", self.refusal(USAGE, "schema", "import", self.file("schemas.json", json.dumps(self.other.listing())[:-1])))
        with self.outage():
            self.assertIn("nothing was imported", self.refusal(UNAVAILABLE, "schema", "import", self.other.url))
        self.assertEqual(self.registry.listing(), [])


class External(OtherRegistryTest):
    def more_settings(self) -> list[str]:
        return [f"http.schema_registry_url={self.other.url}"]

    def setUp(self) -> None:
        super().setUp()
        self.order_id = self.other.register("orders-value", ORDER)
        self.option = ("--schema-registry", self.other.url)
        self.topic("orders")

    def test_commands_and_the_console_use_it_instead_of_the_cluster(self) -> None:
        self.assertEqual(self.registry.register("orders-value", avro_record("Other", name="string", age="int")), self.order_id)
        self.other.register("shop/place.proto", (SHOP / "place.proto").read_text(), "PROTOBUF")
        self.other.register("customers-value", (SHOP / "customer.proto").read_text(), "PROTOBUF", [{"name": "shop/place.proto", "subject": "shop/place.proto", "version": 1}])
        customer = {"name": "Ada", "home": {"city": "Oslo", "latitude": 59.9}}
        self.output("produce", "orders", "--schema", "orders-value", *self.option, stdin=lines([TEA]))
        self.output("produce", "orders", "--schema", "customers-value", *self.option, stdin=lines([customer]))
        self.assertEqual(documents(self.output("consume", "orders", "--until-end", *self.option)), [TEA, customer])
        self.assertEqual([json.loads(record["value_schema"]["json"]) for record in self.floe.console_records("orders")], [TEA, customer])
        self.assertEqual(self.values("orders"), [{"name": "tea", "age": -100}, None])

    def test_a_group_does_not_commit_what_it_could_not_decode(self) -> None:
        consume = ("consume", "orders", "--group", "billing", "--until-end", "--format", "%o\\n")
        self.output("produce", "orders", "--schema", "orders-value", *self.option, stdin=lines([ESPRESSO] * 2))
        self.assertEqual(documents(self.output(*consume, *self.option)), [0, 1])
        self.produce_bytes("orders", framed(self.order_id, TEA_BYTES), b"text", framed(self.order_id, TEA_BYTES))
        with self.outage():
            done = self.floe.attempt(*consume, *self.option)
            self.assertEqual((done.returncode, done.stdout), (UNAVAILABLE, b""), done.stderr)
        self.assertEqual(documents(self.output(*consume)), [2, 3, 4])

    def test_during_an_outage_produce_fails_and_the_console_shows_bytes(self) -> None:
        self.produce_bytes("orders", framed(self.order_id, TEA_BYTES))
        with self.outage():
            self.refusal(UNAVAILABLE, "produce", "orders", "--schema", "orders-value", *self.option, stdin=lines([TEA]))
            [record] = self.floe.console_records("orders")
        self.assertEqual((record["value_hex"], record["value_schema"]["json"]), (framed(self.order_id, TEA_BYTES).hex(), None))
        self.assertTrue(record["value_schema"]["error"])


class Dev(unittest.TestCase):
    def take(self, port: int) -> socket.socket:
        try:
            return self.enterContext(socket.create_server(("127.0.0.1", port)))
        except OSError:
            self.skipTest(f"another program uses port {port}")

    def start(self) -> tuple[subprocess.Popen[bytes], int]:
        """Starts `floe dev` on its default ports, checks that its registry works, and returns that port."""
        for port in DEV_PORTS:
            self.take(port).close()
        dev = self.enterContext(spawned(floe_binary(), "dev", "--nodes", "1", "-o", "json"))
        url = json.loads(next_line(dev.stdout))["schema_registry"]
        port = int(url.removeprefix("http://127.0.0.1:"))
        self.assertEqual(Registry(port).register("orders-value", ORDER), 1)
        return dev, port

    def test_the_registry_has_the_usual_port(self) -> None:
        self.take(USUAL_PORT).close()
        self.assertEqual(self.start()[1], USUAL_PORT)

    def test_it_takes_a_free_port_if_the_usual_one_is_taken(self) -> None:
        self.take(USUAL_PORT)
        dev, port = self.start()
        self.assertNotEqual(port, USUAL_PORT)
        self.assertIn(f"instead of {USUAL_PORT}", next_line(dev.stderr).decode())
