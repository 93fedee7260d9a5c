"""The console with the schema registry: decoded records, the filter on a field, and the pages of subjects."""

import csv
import io
import json
import os
import unittest
from pathlib import Path
from urllib.parse import quote

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, Dev

FLOE = os.environ["FLOE_BIN"]
# The first integer that a JavaScript number cannot hold.
LONG = 2**53 + 1
CITIES = ["Paris", "Oslo", "Paris, Texas"]
CUSTOMER = {"type": "record", "name": "Customer", "fields": [{"name": "city", "type": "string"}]}
ORDER_FIELDS = [{"name": "id", "type": "long"}, {"name": "customer", "type": CUSTOMER}]
AVRO = json.dumps({"type": "record", "name": "Order", "fields": ORDER_FIELDS})
CUSTOMER_PROTO = 'syntax = "proto3";\n\nmessage Customer {\n  string city = 1;\n}\n'
ORDER_PROTO = 'syntax = "proto3";\n\nimport "customer.proto";\n\nmessage Order {\n  int64 id = 1;\n  Customer customer = 2;\n}\n'
FORMATS = ("avro", "protobuf")
LONG_SUBJECT = "com.example.shop.fulfilment.warehouse.events.OrderPickedAndPacked" * 3


def order(topic_format: str, number: int, city: str) -> dict[str, object]:
    """An order as the console shows it. In Protobuf's JSON, a 64-bit integer is a string."""
    return {"id": LONG + number if topic_format == "avro" else str(LONG + number), "customer": {"city": city}}


class SchemasTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))
        cls.register("avro-value", "avro", AVRO)
        cls.register("shop/customer.proto", "protobuf", CUSTOMER_PROTO)
        cls.register("protobuf-value", "protobuf", ORDER_PROTO, "--reference", "customer.proto=shop/customer.proto:1")
        for name in FORMATS:
            cls.create(name)
            for number, city in enumerate(CITIES):
                cls.send(name, name, number, city)

    @classmethod
    def register(cls, subject: str, schema_type: str, text: str, *options: str) -> None:
        cls.dev.command("schema", "add", subject, "-", "--type", schema_type, *options, stdin=text)

    @classmethod
    def create(cls, topic: str) -> None:
        cls.dev.command("topic", "create", topic, "--partitions", "1", "--set", "key.index.enable=true")

    @classmethod
    def send(cls, topic: str, topic_format: str, number: int, city: str) -> None:
        line = json.dumps(order(topic_format, number, city))
        cls.dev.command("produce", topic, "--schema", f"{topic_format}-value", "--key", f"order-{number}", stdin=line)

    def setUp(self) -> None:
        self.visitor = Visitor(self.enterContext(chromium()))
        self.page = self.visitor.page
        self.page.on("dialog", lambda _: self.visitor.complaints.append("a script ran"))

    def tearDown(self) -> None:
        self.assertEqual(self.visitor.complaints, [])

    def schema_id(self, subject: str) -> int:
        return int(self.dev.ask("GET", f"schema?subject={quote(subject)}")["shown"]["id"])

    def open(self, path: str) -> None:
        self.page.goto(self.dev.url + path)

    def await_orders(self, topic_format: str, *orders: tuple[int, str]) -> None:
        """Waits until the list has exactly these orders, in any order."""
        note = f"schema id {self.schema_id(f'{topic_format}-value')}"
        expected = sorted(f"{note} {json.dumps(order(topic_format, *one), separators=(',', ':'))}" for one in orders)
        self.visitor.wait_until(lambda: sorted(self.page.locator(".records summary code").all_text_contents()) == expected, f"the page lists {expected}")

    def open_orders(self, topic_format: str) -> None:
        self.open(f"/topics/{topic_format}?from=start")
        self.await_orders(topic_format, *enumerate(CITIES))

    def find(self, text: str = "", field: str = "") -> None:
        self.page.get_by_label("Text", exact=True).fill(text)
        self.page.get_by_label("Where", exact=True).fill(field)
        self.page.get_by_role("button", name="Find").click()

    def export(self, file_format: str) -> str:
        self.page.get_by_role("button", name="Export").click()
        self.page.locator("select[name=format]").select_option(file_format)
        with self.page.expect_download() as download:
            self.page.locator("dialog").get_by_role("button", name="Export").click()
        self.page.get_by_role("button", name="Close").click()
        return Path(download.value.path()).read_bytes().decode("utf-8-sig")

    def facts(self) -> dict[str, str]:
        return dict(self.page.evaluate("[...document.querySelectorAll(':is(.records, .schema) .facts > div')].map((one) => [...one.children].map((part) => part.textContent.trim()))"))

    def test_records_are_shown_as_json_with_exact_numbers_and_as_bytes_on_request(self) -> None:
        for name in FORMATS:
            with self.subTest(name):
                self.open_orders(name)
                self.page.locator(".records summary").first.click()
                self.assertEqual(self.visitor.text(".records pre"), json.dumps(order(name, 0, "Paris"), indent=2))
                self.assertRegex(self.facts()["Value"], rf"^\d+ B, schema id {self.schema_id(f'{name}-value')}$")
                self.page.get_by_label("Value format").select_option("hex")
                prefix = self.schema_id(f"{name}-value").to_bytes(5, "big").hex(" ")
                self.assertRegex(self.visitor.text(".records pre"), rf"^0000  {prefix} ")
                self.assertRegex(self.page.locator(".records code").last.inner_text(), rf"hex {prefix} .* {b'Texas'.hex(' ')}$")

    def compose(self, topic: str, **fields: str) -> None:
        self.open(f"/topics/{topic}")
        self.page.get_by_role("button", name="Send a record").click()
        for name, text in fields.items():
            self.page.locator(f"dialog [name={name}]").fill(text)

    def submit(self, expected: str = "The record was written") -> None:
        self.page.get_by_role("button", name="Send", exact=True).click()
        self.page.locator("dialog").get_by_text(expected).wait_for()

    def test_a_sent_record_is_encoded_with_exact_numbers(self) -> None:
        # The bytes are the zigzag and the plain varint of LONG. Protobuf's begin with the index of the second message.
        avro_long = "8280808080808020"
        cases = {
            "avro": (json.dumps({"type": "record", "name": "Sent", "fields": ORDER_FIELDS[:1]}), avro_long),
            "protobuf": ('syntax = "proto3"; message Other {} message Sent { int64 id = 1; }', "0202088180808080808010"),
            "json": ('{"required": ["id"]}', f'{{"id":{LONG}}}'.encode().hex()),
        }
        for name, (schema, payload) in cases.items():
            with self.subTest(name):
                topic = f"sent-{name}"
                self.create(topic)
                self.register(f"{topic}-key", "avro", '"long"')
                self.register(f"{topic}-value", name, schema)

                self.compose(topic, key=str(LONG), value=f'{{"id":{LONG}}}')
                if name == "protobuf":
                    self.page.get_by_label("Message").fill("Sent")
                self.submit()

                stored = self.dev.ask("GET", f"topics/{topic}/records/0/0")
                for part, expected in (("key", avro_long), ("value", payload)):
                    found = stored.get(f"{part}_hex") or stored[part].encode().hex()
                    self.assertEqual(found, f"{self.schema_id(f'{topic}-{part}'):010x}{expected}")
                self.open(f"/topics/{topic}")
                self.assertIn(str(LONG), self.visitor.text(".records code"))

    def test_plain_text_reaches_a_topic_with_a_subject_only_on_request(self) -> None:
        self.create("strict")
        self.register("strict-value", "avro", AVRO)
        self.compose("strict", value="{}")
        self.submit("cannot be encoded with 'strict-value'")

        self.page.get_by_label("Encode this JSON").uncheck()
        self.page.get_by_text("will fail on plain text").wait_for()
        self.submit("at offset 0")

        self.page.route("**/strict/schemas", lambda route: route.fulfill(status=503, json={"error": "no registry"}))
        self.compose("strict", value="{}")
        self.page.get_by_role("button", name="Send", exact=True).click()
        self.page.get_by_label("Send plain text, although").check()
        self.submit("at offset 1")

        self.dev.ask("POST", "topics/strict/records", {"value": "{}"})
        self.assertEqual([row["value"] for row in self.dev.ask("GET", "topics/strict/records")["records"]], ["{}"] * 3)
        self.visitor.complaints[:] = [one for one in self.visitor.complaints if "status of 400" not in one and "status of 503" not in one]

    def test_two_versions_are_compared_line_by_line(self) -> None:
        for doc, default in (("first", LONG - 1), (HOSTILE, LONG)):
            fields = [{"name": "id", "type": "long", "default": default}]
            self.register("compared-value", "avro", json.dumps({"type": "record", "name": "Compared", "doc": doc, "fields": fields}))
        self.page.set_viewport_size({"width": 360, "height": 740})

        for shown, other in (("2", "1"), ("1", "2")):
            self.open(f"/schema?subject=compared-value&version={shown}")
            self.page.get_by_label("Compare with").select_option(other)
            self.page.get_by_text("Lines from version 1 to 2: 2 added, 2 removed").wait_for()

            for tag, doc, default in (("del", "first", LONG - 1), ("ins", HOSTILE, LONG)):
                lines = {line.strip("+-, ") for line in self.page.locator(f".diff {tag}").all_inner_texts()}
                self.assertEqual(lines, {f'"doc": "{doc}"', f'"default": {default}'})
            self.assertLessEqual(self.visitor.overflow(), 0, "no sideways scrolling")

    def test_keys_are_decoded(self) -> None:
        self.create("keyed")
        self.register("keyed-key", "avro", '"long"')
        self.dev.command("produce", "keyed", "--key-schema", "keyed-key", "--key", str(LONG), stdin="plain")
        for query in ("", "?tab=latest"):
            self.open(f"/topics/keyed{query}")
            self.assertEqual(self.visitor.text(".records .key"), str(LONG))
            self.page.locator(".records summary").click()
            self.page.locator(".records pre").wait_for()
            self.assertEqual(self.facts()["Key"], f"schema id {self.schema_id('keyed-key')} {LONG}")

    def test_the_live_view_decodes_and_filters(self) -> None:
        for name in FORMATS:
            with self.subTest(name):
                self.create(f"live-{name}")
                self.open(f"/topics/live-{name}?field=customer.city%3DParis")
                self.page.get_by_text("No matching records.").wait_for()
                with self.page.expect_response(lambda response: response.request.resource_type == "eventsource"):
                    self.page.get_by_role("button", name="Watch live").click()
                self.send(f"live-{name}", name, 0, "Oslo")
                self.send(f"live-{name}", name, 1, "Paris")
                self.await_orders(name, (1, "Paris"))

    def test_the_latest_values_are_decoded_and_follow_updates(self) -> None:
        for name in FORMATS:
            with self.subTest(name):
                self.create(f"latest-{name}")
                self.send(f"latest-{name}", name, 0, "Paris")
                self.open(f"/topics/latest-{name}?tab=latest")
                self.await_orders(name, (0, "Paris"))
                self.send(f"latest-{name}", name, 0, "Oslo")
                self.await_orders(name, (0, "Oslo"))

    def test_a_field_and_a_text_are_found_in_decoded_records(self) -> None:
        for name in FORMATS:
            with self.subTest(name):
                self.open_orders(name)
                self.find(field="customer.city=Paris")
                self.await_orders(name, (0, "Paris"))
                # The encoded record contains neither the name of a field nor the digits of a number.
                self.find(text='"CITY":"paris')
                self.await_orders(name, (0, "Paris"), (2, "Paris, Texas"))
                self.find(text=str(LONG + 1))
                self.await_orders(name, (1, "Oslo"))
                self.find(field=f"id={LONG}")
                self.await_orders(name, (0, "Paris"))
                self.find(field=f'id>{LONG} and customer.city!="Paris, Texas"')
                self.await_orders(name, (1, "Oslo"))
                self.find(field=f"id={LONG - 1}")
                self.page.get_by_text("No matching records.").wait_for()
                self.page.get_by_role("link", name="Clear").click()
                self.await_orders(name, *enumerate(CITIES))

    def test_a_field_without_a_value_is_refused_with_an_example(self) -> None:
        self.open_orders("avro")
        self.find(field="customer.city")
        self.assertRegex(self.visitor.text(".refusal"), r"\w=\w")
        self.visitor.complaints[:] = [one for one in self.visitor.complaints if "status of 400" not in one]

    def test_a_value_that_is_not_decoded_is_shown_as_bytes_with_the_reason(self) -> None:
        self.create("broken")
        self.dev.produce("broken", [{"value_hex": f"{schema_id:010x}ff"} for schema_id in (4242, self.schema_id("avro-value"))])
        self.open("/topics/broken?from=start")
        self.assertEqual(self.visitor.text(".records code"), "schema id 4242, hex 00 00 00 10 92 ff")
        for offset, reason in enumerate(("4242", r"\w")):
            record = self.page.locator(".records li").nth(offset)
            record.locator("summary").click()
            self.assertRegex(record.get_by_text("The value is not decoded").inner_text(), f"decoded: .*{reason}")
            self.assertIn("0000  00 00 00", record.locator("pre").inner_text())

    def test_json_lines_keep_their_fields_and_restore_the_bytes_and_csv_has_the_json(self) -> None:
        for name in FORMATS:
            with self.subTest(name):
                self.open_orders(name)
                exported = self.export("jsonl")
                rows = [json.loads(line) for line in exported.splitlines()]
                self.assertEqual(rows, [self.dev.ask("GET", f"topics/{name}/records/0/{offset}") for offset in range(len(CITIES))])
                self.assertNotRegex(exported, "_schema|_decoded")
                self.create(f"restored-{name}")
                self.dev.command("produce", f"restored-{name}", "--input", "json", stdin=exported)
                for row in rows:
                    self.assertEqual(self.dev.ask("GET", f"topics/restored-{name}/records/0/{row['offset']}"), {**row, "topic": f"restored-{name}"})
                cells = [(row["value_format"], json.loads(row["value"])) for row in csv.DictReader(io.StringIO(self.export("csv"), newline=""))]
                self.assertEqual(cells, [("json", order(name, *one)) for one in enumerate(CITIES)])

    def test_the_decoded_export_equals_that_of_the_command_also_for_a_long_value(self) -> None:
        self.create("long")
        for number, city in enumerate(("Oslo", "x" * 20_000)):
            self.send("long", "avro", number, city)
        self.open("/topics/long?from=start")
        self.page.locator(".records li").nth(1).wait_for()

        printed = self.dev.command("consume", "long", "--until-end", "--decode", "-o", "json")
        rows = [json.loads(line) for line in self.export("decoded").splitlines()]
        self.assertEqual(rows, [json.loads(line) for line in printed.splitlines()])
        self.assertEqual(rows[1]["value_decoded"], order("avro", 1, "x" * 20_000))

    def test_fields_are_shown_as_columns_in_a_wide_window(self) -> None:
        self.create("mixed")
        self.send("mixed", "avro", 0, "Oslo")
        self.dev.produce("mixed", [{"key": "k", "value": value} for value in (json.dumps({"id": 1.50, HOSTILE: HOSTILE}), "no JSON")])
        self.page.set_viewport_size({"width": 1900, "height": 900})
        self.open("/topics/mixed?from=start")
        self.page.get_by_label("Columns").check()

        self.page.locator(".headings .columns").wait_for()
        cells = [row.locator("span").all_text_contents() for row in self.page.locator(".columns").all()]
        self.assertEqual(cells, [["id", "customer.city", HOSTILE], [str(LONG), "Oslo", ""], ["1.5", "", HOSTILE]])
        self.assertEqual(self.page.locator(".records summary code").last.inner_text(), "no JSON")
        self.assertGreater(self.page.evaluate("document.querySelector('.records').offsetWidth"), 1700, "other pages are at most 1,080 pixels wide")

    def test_a_subject_is_found_and_leads_to_its_versions_and_references(self) -> None:
        second = ORDER_PROTO.replace("2;\n", "2;\n  string note = 3;\n")
        for text in (ORDER_PROTO, second):
            self.register("invoices-value", "protobuf", text, "--reference", "customer.proto=shop/customer.proto:1")
        self.open("/")
        self.page.get_by_role("link", name="Schemas").click()
        self.page.get_by_role("link", name="avro-value", exact=True).wait_for()
        self.page.get_by_label("Subject prefix").fill("invoices")
        self.page.get_by_role("button", name="Find").click()
        cells = ["invoices-value", "PROTOBUF", "2", str(self.schema_id("invoices-value")), "BACKWARD"]
        self.visitor.wait_until(lambda: self.page.locator("td").all_inner_texts() == cells, f"the table has only {cells}")

        self.page.get_by_role("link", name="invoices-value").click()
        self.assertEqual(self.visitor.text("pre"), second)
        self.assertEqual(self.visitor.text("header [aria-current]"), "Schemas")
        expected = {"Version": "1 2", "Id": cells[3], "Type": "PROTOBUF", "Compatibility": "BACKWARD", "Mode": "READWRITE"}
        self.assertEqual(self.facts(), expected | {"Imports customer.proto": "shop/customer.proto, version 1"})
        self.page.get_by_role("link", name="1", exact=True).click()
        self.visitor.wait_until(lambda: self.visitor.text("pre") == ORDER_PROTO, "the first version is shown")
        self.assertEqual(self.facts()["Id"], str(self.schema_id("protobuf-value")), "equal schemas share an id")
        self.page.get_by_role("link", name="shop/customer.proto").click()
        self.visitor.wait_until(lambda: self.visitor.text("pre") == CUSTOMER_PROTO, "the referenced version is shown")
        self.assertEqual(self.visitor.text("h1"), "shop/customer.proto")

    def test_a_deleted_version_is_marked_and_a_missing_one_is_reported(self) -> None:
        for text in ('"int"', '"long"'):
            self.register("counts-value", "avro", text)
        self.dev.command("schema", "delete", "counts-value", "--version", "1")
        self.open("/schema?subject=counts-value")
        self.page.get_by_role("link", name="1", exact=True).click()
        self.page.get_by_text("1 (deleted)").wait_for()
        self.assertEqual(self.visitor.text("pre"), '"int"')
        self.open("/schema?subject=nobody-value")
        self.assertIn("nobody-value", self.visitor.text(".refusal"))
        self.visitor.complaints[:] = [one for one in self.visitor.complaints if "status of 404" not in one]

    def test_subjects_schemas_and_decoded_values_stay_text(self) -> None:
        subject, schema = f"{HOSTILE}&version=9#", {"title": f"</pre>{HOSTILE}", "type": "object"}
        self.register(subject, "json", json.dumps(schema))
        self.register("markup-value", "json", '{"type": "object"}', "--reference", f"<b>name</b>={subject}:1")
        self.open("/schemas")
        self.page.get_by_role("link", name=subject).wait_for()
        self.assertEqual(self.page.locator("main img").count(), 0)
        self.page.get_by_role("link", name="markup-value").click()
        self.page.get_by_text("Imports <b>name</b>").wait_for()
        self.assertEqual(self.page.locator("main img, dt b").count(), 0)
        self.page.get_by_role("link", name=subject).click()
        self.page.get_by_role("heading", name=subject).wait_for()
        self.assertEqual(json.loads(self.visitor.text("pre")), schema)
        self.assertEqual(self.page.locator("main img").count(), 0)

        self.create("markup")
        self.send("markup", "avro", 0, HOSTILE)
        self.open("/topics/markup")
        self.await_orders("avro", (0, HOSTILE))
        self.page.locator(".records summary").click()
        self.assertIn(HOSTILE, self.visitor.text(".records pre"))
        self.assertEqual(self.page.locator("main img").count(), 0)

    def test_the_navigation_the_filters_and_long_names_fit_a_phone(self) -> None:
        self.register(LONG_SUBJECT, "avro", json.dumps(CUSTOMER))
        self.register("long-import", "json", "{}")
        self.register("long-importer", "json", '{"title": "long"}', "--reference", f"{LONG_SUBJECT}=long-import:1")
        self.page.set_viewport_size({"width": 360, "height": 740})
        for path, ready in (("/schemas", "td"), (f"/schema?subject={LONG_SUBJECT}", "pre"), ("/schema?subject=long-importer", "pre"), ("/topics/avro", ".records li")):
            with self.subTest(path):
                self.open(path)
                self.page.locator(ready).first.wait_for()
                self.assertLessEqual(self.visitor.overflow(), 0, "no sideways scrolling")
        self.assertIn("Schemas", self.visitor.tab_stops())
        self.find(field="customer.city=Paris")
        self.await_orders("avro", (0, "Paris"))
        self.assertTrue(self.page.get_by_label("Where", exact=True).evaluate("(input) => input.scrollWidth <= input.clientWidth"), "the whole condition is visible")
        self.page.locator(".records summary").click()
        self.page.locator(".records pre").wait_for()
        self.assertLessEqual(self.visitor.overflow(), 0, "no sideways scrolling")


if __name__ == "__main__":
    unittest.main()
