"""The child process that parses schemas: its failures and hostile input affect only one request."""

import http.server
import itertools
import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from launcher.cluster import until

from .case import USAGE, FloeTest, avro_record, documents, framed, lines
from .nodes import LIMIT_S, parent_of

KILLS = 5
INVALID, TOO_LARGE, BUSY = 42201, 42209, 50001
PROTO3 = 'syntax = "proto3";\n'
ABORTED = "the parser needs more than|crashes the parser"
MESSAGE_CHARACTERS_MAX = 4000


def varint(number: int) -> bytes:
    groups = [number >> shift & 0x7F for shift in range(0, max(number.bit_length(), 1), 7)]
    return bytes([group | 0x80 for group in groups[:-1]] + groups[-1:])


def avro_long(number: int) -> bytes:
    return varint(2 * number)


class ParserTest(FloeTest):
    def setUp(self) -> None:
        super().setUp()
        self.numbers = itertools.count()

    def register_new(self) -> int:
        """Registers a schema that the node has never seen, which needs the parser."""
        name = f"Record{next(self.numbers)}"
        return self.floe.registry().register(name, avro_record(name, item="string"))

    def parser(self) -> int:
        """Returns the process id of the node's child."""
        self.register_new()
        [process] = self.floe.parsers()
        return process


class Failures(ParserTest):
    def test_killing_the_parser_fails_nothing(self) -> None:
        ids, is_over, killed = [self.register_new()], threading.Event(), set()

        def keep_registering() -> None:
            while not is_over.is_set():
                ids.append(self.register_new())

        def await_registrations() -> None:
            target = len(ids) + 3
            until(lambda: len(ids) >= target or registering.done(), "more schemas are registered", LIMIT_S)

        with self.floe.writing("producer") as report, ThreadPoolExecutor() as pool:
            registering = pool.submit(keep_registering)
            try:
                for _ in range(KILLS):
                    await_registrations()
                    for process in self.floe.parsers():
                        os.kill(process, signal.SIGKILL)
                        killed.add(process)
                await_registrations()
            finally:
                is_over.set()
            registering.result()
        self.assertEqual(len(killed), KILLS)
        self.assertEqual(sorted(row["id"] for row in self.registry.listing()), ids)
        self.assertEqual(report["errors"], 0)
        self.assertGreater(report["records"], 0)
        self.floe.check_records()

    def test_a_stopped_parser_fails_one_request(self) -> None:
        known, stopped = self.register_new(), self.parser()
        request = ("POST", "/subjects/orders-value/versions", {"schema": avro_record("Order", item="string")})
        os.kill(stopped, signal.SIGSTOP)
        self.assertEqual(self.registry.ask(f"/schemas/ids/{known}")["id"], known)
        status, error = self.registry.send(*request)
        self.assertEqual((status, error.get("error_code")), (500, BUSY), error)
        self.assertEqual(self.registry.send(*request)[0], 200)
        self.assertIsNone(parent_of(stopped))

    def test_the_parser_ends_with_its_node(self) -> None:
        parser = self.parser()
        self.floe.kill(1)
        until(lambda: parent_of(parser) is None, "the parser has ended", LIMIT_S)
        self.floe.start(1, seeds=self.nodes)
        self.assertEqual(self.register_new(), 2)


class Memory(ParserTest):
    def more_settings(self) -> list[str]:
        return ["limits.memory=256 MiB"]

    def test_a_schema_beyond_the_memory_limit_fails_one_request(self) -> None:
        """Each pattern is within its own limit, and together they need far more than a quarter of the node's memory."""
        first, patterns = self.parser(), [{"pattern": f"{number}(a{{100}}){{100}}"} for number in range(1000)]
        status, error = self.registry.send("POST", "/subjects/large/versions", {"schema": json.dumps({"allOf": patterns}), "schemaType": "JSON"})
        self.assertEqual((status, error.get("error_code")), (422, INVALID), error)
        self.assertIn("more than 64 MiB", error["message"])
        self.assertIsNone(parent_of(first))
        self.assertNotEqual(self.parser(), first)


class Hostile(ParserTest):
    def setUp(self) -> None:
        super().setUp()
        self.topic("healthy")

    def assert_serving(self) -> None:
        schema_id = self.register_new()
        self.produce_bytes("healthy", framed(schema_id, b"\x06tea"))
        shown = self.floe.console_records("healthy")[-1]["value_schema"]
        self.assertEqual((shown["id"], shown["json"]), (schema_id, '{"item":"tea"}'))

    def assert_clear(self, message: str) -> None:
        """A parser has refused the input itself, with a short reason, before it reached the limits of time and memory."""
        self.assertNotRegex(message[:MESSAGE_CHARACTERS_MAX], ABORTED)
        self.assertIn(len(message), range(1, MESSAGE_CHARACTERS_MAX), message[:500])

    def assert_refused(self, schema_type: str, schema: str, code: int = INVALID) -> str:
        _, error = self.registry.send("POST", f"/subjects/hostile-{next(self.numbers)}/versions", {"schema": schema, "schemaType": schema_type})
        self.assertEqual(error.get("error_code"), code, str(error)[:500])
        self.assert_clear(error["message"])
        return str(error["message"])

    def test_deep_huge_and_circular_schemas_are_refused(self) -> None:
        depth = 15_000
        invalid = {
            "nested Avro arrays": ("AVRO", '{"type":"array","items":' * depth + '"int"' + "}" * depth),
            "nested Avro unions": ("AVRO", "[" * depth + '"int"' + "]" * depth),
            "nested JSON Schemas": ("JSON", '{"not":' * depth + "{}" + "}" * depth),
            "nested regular expression": ("JSON", json.dumps({"pattern": "(" * depth + "a" + ")" * depth})),
            "huge regular expression": ("JSON", json.dumps({"pattern": "((a{1000}){1000}){1000}"})),
            "nested messages": ("PROTOBUF", PROTO3 + "message M {" * depth + "}" * depth),
            "nested options": ("PROTOBUF", PROTO3 + "option (o) = " + "{a:" * depth + "1" + "}" * depth + ";"),
        }
        for name, (schema_type, schema) in invalid.items():
            with self.subTest(name):
                self.assert_refused(schema_type, schema)
        for schema_type, schema in {"AVRO": avro_record("A" * (600 << 10)), "JSON": json.dumps({"title": "a" * (600 << 10)}), "PROTOBUF": PROTO3 + "//" * (300 << 10)}.items():
            with self.subTest(f"huge {schema_type}"):
                self.assert_refused(schema_type, schema, TOO_LARGE)
        with self.subTest("a reference to itself"):
            body = {"schema": PROTO3 + 'import "a.proto";', "schemaType": "PROTOBUF", "references": [{"name": "a.proto", "subject": "a.proto", "version": 1}]}
            self.assertEqual(self.registry.send("POST", "/subjects/a.proto/versions", body)[1].get("error_code"), INVALID)
        self.assertEqual(self.registry.listing(), [])
        self.assert_serving()

    def test_recursive_schemas_can_evolve(self) -> None:
        """A check that follows every path through these schemas does not end."""

        def avro(leaf: str) -> str:
            schema: Any = json.loads(avro_record("R0", leaf=leaf, root=["null", "R20"]))
            for level in range(1, 21):
                schema = json.loads(avro_record(f"R{level}", left=schema, right=f"R{level - 1}", middle=f"R{level - 1}"))
            return json.dumps(schema)

        def json_schema(leaf: str) -> str:
            levels = {f"r{level}": {"properties": {side: {"$ref": f"#/definitions/r{level + 1}"} for side in ("left", "right")}} for level in range(60)}
            return json.dumps({"properties": {"top": {"$ref": "#/definitions/r0"}}, "definitions": {**levels, "r60": {"properties": {"root": {"$ref": "#"}, "leaf": {"type": leaf}}}}})

        def protobuf(leaf: str) -> str:
            return PROTO3 + "".join(f"message R{level} {{ R{level + 1} left = 1; R{level + 1} right = 2; }}" for level in range(60)) + f"message R60 {{ R0 root = 1; {leaf} leaf = 2; }}"

        for schema_type, schema, leaves in (("AVRO", avro, ("int", "long")), ("JSON", json_schema, ("integer", "number")), ("PROTOBUF", protobuf, ("int32", "int64"))):
            with self.subTest(schema_type):
                for leaf in leaves:
                    self.registry.register(schema_type, schema(leaf), schema_type)
                status, error = self.registry.send("POST", f"/subjects/{schema_type}/versions", {"schema": schema("string"), "schemaType": schema_type})
                self.assertEqual(status, 409, error)
                self.assert_clear(error["message"])
        self.assert_serving()

    def test_a_schema_can_name_no_file_and_no_url(self) -> None:
        requests: list[object] = []

        class Recorder(http.server.BaseHTTPRequestHandler):
            def handle(self) -> None:
                requests.append(self.client_address)

        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Recorder))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}"
        # Both files are valid, so a parser that read them would accept the schemas.
        json_file, proto_file = self.file("local.json", '{"type":"object"}'), self.file("local.proto", PROTO3 + "message Local {}")
        schemas = [
            *(("JSON", json.dumps({"$ref": place})) for place in (f"{url}/a.json", json_file.as_uri(), str(json_file), os.path.relpath(json_file))),
            *(("JSON", json.dumps({"$id": base, "$ref": "local.json"})) for base in (f"{url}/", f"{self.directory.as_uri()}/")),
            *(("PROTOBUF", f'{PROTO3}import "{place}"; message M {{ Local local = 1; }}') for place in (f"{url}/local.proto", proto_file, os.path.relpath(proto_file))),
        ]
        for schema_type, schema in schemas:
            with self.subTest(schema):
                self.assertRegex(self.assert_refused(schema_type, schema), r"(a|local)\.(json|proto)|line 2, column 8: .*import path")

        # An import keeps invalid schemas, which then reach the parser of a command.
        listing = [{"subject": f"imported-{number}", "version": 1, "id": number, "schemaType": schema_type, "schema": schema} for number, (schema_type, schema) in enumerate(schemas, 1)]
        self.output("schema", "import", self.file("schemas.json", json.dumps(listing)))
        for version in listing:
            with self.subTest(imported=version["schema"]):
                self.refusal(USAGE, "produce", "healthy", "--schema", version["subject"], stdin=b"{}")
        # An unknown dialect may be accepted or refused.
        self.assertIn(self.registry.send("POST", "/subjects/dialect/versions", {"schema": json.dumps({"$schema": f"{url}/dialect"}), "schemaType": "JSON"})[0], (200, 422))
        self.assert_serving()
        self.assertEqual(requests, [])

    def test_hostile_records_are_shown_as_bytes(self) -> None:
        def array(items: object) -> str:
            return json.dumps({"type": "array", "items": items})

        nested = b""
        for _ in range(20_000):
            nested = b"\x0a" + varint(len(nested)) + nested
        # The type and the schema, a hostile payload, and a valid payload with its JSON.
        cases: dict[str, tuple[str, str, bytes, bytes, object]] = {
            "array of nulls": ("AVRO", array("null"), avro_long(2**60) + b"\0", b"\x02\0", [None]),
            "many blocks of nulls": ("AVRO", array("null"), avro_long(100_000) * 100_000 + b"\0", b"\0", []),
            "arrays of empty records": ("AVRO", array(json.loads(array(json.loads(avro_record("Empty"))))), avro_long(50_000) + (avro_long(50_000) + b"\0") * 50_000 + b"\0", b"\x02\x02\0\0", [[{}]]),
            "huge string": ("AVRO", '"string"', avro_long(2**40) + b"tea", b"\x06tea", "tea"),
            "long Avro list": ("AVRO", avro_record("Link", next=["null", "Link"]), b"\x02" * 500_000 + b"\0", b"\x02\0", {"next": {"next": None}}),
            "long Protobuf list": ("PROTOBUF", PROTO3 + "message Link { Link next = 1; }", b"\0" + nested, b"\0\x0a\0", {"next": {}}),
            "many message indexes": ("PROTOBUF", PROTO3 + "message Empty {}", avro_long(2**40) + b"\0", b"\0", {}),
            "nested JSON": ("JSON", "{}", b"[" * 400_000, b"[[]]", [[]]),
        }
        for number, (name, (schema_type, schema, hostile, valid, expected)) in enumerate(cases.items()):
            with self.subTest(name):
                topic = self.topic(f"hostile-{number}")
                schema_id = self.registry.register(topic, schema, schema_type)
                self.produce_bytes(topic, framed(schema_id, hostile), framed(schema_id, valid))
                done = self.floe.attempt("consume", topic, "--until-end", "--decode", "-o", "json")
                self.assertEqual([row.get("value_decoded") for row in documents(done.stdout)], [None, expected])
                self.assertIn("offset 0 ", done.stderr.decode())
                self.assert_clear(done.stderr.decode())
                first, second = (record["value_schema"] for record in self.floe.console_records(topic))
                self.assert_clear(first["error"] or "")
                self.assertEqual(json.loads(second["json"]), expected)
        self.assert_serving()

    def test_endless_schemas_fail_their_records(self) -> None:
        """A record that contains itself has no finite value, and one that doubles at each level has a huge value of zero bytes."""
        doubling: Any = json.loads(avro_record("R0"))
        for level in range(1, 31):
            doubling = json.loads(avro_record(f"R{level}", left=doubling, right=f"R{level - 1}"))
        for topic, schema in {"endless": avro_record("Endless", next="Endless"), "doubling": json.dumps(doubling)}.items():
            with self.subTest(topic):
                self.produce_bytes(self.topic(topic), framed(self.registry.register(topic, schema), b""))
                self.assert_clear(self.floe.console_records(topic)[0]["value_schema"]["error"] or "")
        self.assert_serving()

    def test_produce_refuses_hostile_lines(self) -> None:
        almost = lines(["a" * 5000 + "!"])
        cases = {
            "nested repetition": ("JSON", json.dumps({"pattern": "^(a+)+$"}), almost),
            "repetition with lookahead": ("JSON", json.dumps({"pattern": "^((?=a)a+|a)+$"}), almost),
            "repetition with a backreference": ("JSON", json.dumps({"pattern": r"^(a+)+\1$"}), almost),
            "nested JSON": ("JSON", "{}", b"[" * 400_000),
            "nested Avro": ("AVRO", avro_record("Link", next=["null", "Link"]), b'{"next":' * 50_000 + b"null" + b"}" * 50_000),
            "nested Protobuf": ("PROTOBUF", PROTO3 + "message Link { Link next = 1; }", b'{"next":' * 50_000 + b"{}" + b"}" * 50_000),
        }
        topic = self.topic("hostile")
        for name, (schema_type, schema, line) in cases.items():
            with self.subTest(name):
                subject = name.replace(" ", "-")
                self.registry.register(subject, schema, schema_type)
                message = self.refusal(USAGE, "produce", topic, "--schema", subject, stdin=line)
                self.assertIn("line 1: ", message)
                self.assert_clear(message)
        self.assertEqual(self.decoded(topic), [])
        self.assert_serving()
