"""The console's record list: columns, binary formats, key search, export and resending."""

import csv
import io
import json
import os
import re
import unittest
from pathlib import Path

from browser.browser import Visitor, chromium
from browser.dev import Dev

FLOE = os.environ["FLOE_BIN"]
FORMULAS = ["=1+1", "+1", "-1+1", "@SUM(A1)", " =1+1", "\t=1+1", "\r=1+1", "\uff1d1+1", "a;=1+1;", 'a;"=1+1', "a\n=1+1"]


class RecordsTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))

    def setUp(self) -> None:
        self.visitor = Visitor(self.enterContext(chromium()))
        self.page = self.visitor.page

    def tearDown(self) -> None:
        self.assertEqual(self.visitor.complaints, [])

    def create(self, topic: str, partitions: int = 1) -> None:
        self.dev.ask("POST", "topics", {"name": topic, "partitions": partitions})

    def open(self, path: str, rows: int) -> None:
        self.page.goto(f"{self.dev.url}/topics/{path}")
        self.await_rows(rows)

    def await_rows(self, rows: int) -> None:
        self.visitor.wait_for(f"document.querySelectorAll('.records li').length === {rows}")

    def export(self, file_format: str, scope: str = "listed") -> str:
        self.page.get_by_role("button", name="Export").click()
        self.page.locator("select[name=format]").select_option(file_format)
        self.page.locator("select[name=scope]").select_option(scope)
        with self.page.expect_download() as download:
            self.page.locator("dialog").get_by_role("button", name="Export").click()
        self.assertTrue(download.value.suggested_filename.endswith(f".{file_format}"))
        self.outcome = self.page.get_by_text("Records saved").inner_text()
        self.page.get_by_role("button", name="Close").click()
        return Path(download.value.path()).read_bytes().decode("utf-8-sig")

    def test_binary_records_are_readable_and_integer_keys_are_found(self) -> None:
        self.create("binary")
        framed = "0000000007" + b"Espresso".hex()
        self.dev.produce("binary", [{"key_hex": f"{42:016x}", "value_hex": framed}, {"key": "other", "value_hex": "4be47365ff"}])
        self.open("binary", 2)
        self.assertRegex(self.visitor.text(".headings"), r"(?s)Time \(.+\).*Partition.*Offset.*Key.*Value")
        self.assertEqual(self.page.locator(".records .offset").all_inner_texts(), ["1", "0"])
        self.page.get_by_label("Value format").select_option("text")
        self.assertEqual(self.visitor.text(".records code"), "Latin-1 Käseÿ")
        self.page.get_by_label("Value format").select_option("auto")

        self.page.get_by_text("More filters").click()
        self.page.locator("select[name=key_type]").select_option("integer")
        self.page.get_by_placeholder("exact key").fill("42")
        self.page.get_by_role("button", name="Find").click()
        self.await_rows(1)
        self.assertEqual(self.visitor.text(".records .key"), "int64 42")
        self.assertIn("schema id 7", self.visitor.text(".records code"))
        self.page.locator(".records summary").click()
        self.assertRegex(self.visitor.text(".records pre"), r"^0000  00 00 00 00 07 45 .* \.{5}Espresso$")
        self.page.get_by_label("Key format").select_option("hex")
        self.assertEqual(self.visitor.text(".records .key"), "hex 00 00 00 00 00 00 00 2a")

    def test_a_key_is_found_in_every_partition(self) -> None:
        self.create("spread", 12)
        for partition in range(12):
            self.dev.ask("POST", "topics/spread/records", {"key": "k", "value": "Espresso", "partition": partition})
        self.open("spread?key=k&contains=ESPRESSO", 12)
        self.assertEqual(sorted(map(int, self.page.locator(".records .partition").all_inner_texts())), list(range(12)))

    def test_json_lines_hold_whole_records_and_can_be_imported(self) -> None:
        for topic in ("original", "imported"):
            self.create(topic)
        records: list[dict[str, str | None]] = [{"key": str(number), "value": "a\nb"} for number in range(120)]
        records += [{"key": "long", "value": "x" * 40_000}, {"key": "gone", "value": None}, {"value_hex": "ff00"}]
        self.dev.produce("original", records)
        self.open("original?from=start", 50)
        self.assertEqual(len(self.export("jsonl").splitlines()), 50)
        exported = self.export("jsonl", "all")
        rows = [json.loads(line) for line in exported.splitlines()]
        self.assertEqual([row["offset"] for row in rows], list(range(len(records))))
        self.assertEqual(rows[120]["value"], "x" * 40_000)
        self.dev.command("produce", "imported", "--input", "json", stdin=exported)
        for row in rows[-4:]:
            self.assertEqual(self.dev.ask("GET", f"topics/imported/records/0/{row['offset']}"), {**row, "topic": "imported"})

    def test_no_cell_of_a_csv_file_is_a_formula(self) -> None:
        self.create("formulas")
        plain = 'Käse, "aged"\nsecond line'
        self.dev.produce("formulas", [{"key": text, "value": text} for text in [*FORMULAS, plain]])
        self.open("formulas?from=start", len(FORMULAS) + 1)
        exported = self.export("csv")
        rows = list(csv.DictReader(io.StringIO(exported, newline="")))
        self.assertEqual([row["value"].replace("'", "") for row in rows], [*FORMULAS, plain])
        for delimiter in ",;\t":
            cells = [cell for row in csv.reader(io.StringIO(exported, newline=""), delimiter=delimiter) for cell in row]
            self.assertEqual([cell for cell in cells if re.match(r"\s*[=+\-@\uff1d]", cell)], [], repr(delimiter))

    def test_a_tombstone_with_headers_is_sent_and_resent_to_another_topic(self) -> None:
        for topic in ("dead-letters", "retries"):
            self.create(topic)
        self.open("dead-letters", 0)
        dialog = self.page.locator("dialog")
        self.page.get_by_role("button", name="Send a record").click()
        dialog.locator("[name=key]").fill("order-1")
        dialog.locator("[name=tombstone]").check()
        dialog.locator("[name=headers]").fill("trace=a=b\nattempt=3")
        dialog.get_by_role("button", name="Send", exact=True).click()
        dialog.get_by_text("The record was written").wait_for()
        self.open("dead-letters", 1)
        self.page.locator(".records summary").click()
        self.assertIn("tombstone", self.visitor.text(".records .facts"))
        self.page.get_by_role("button", name="Send again").click()
        dialog.get_by_label("Destination topic").fill("retries")
        dialog.get_by_role("button", name="Send again").click()
        dialog.get_by_text("of retries").wait_for()
        copy = self.dev.ask("GET", "topics/retries/records/0/0")
        headers = [{"key": "trace", "value": "a=b"}, {"key": "attempt", "value": "3"}]
        self.assertEqual((copy["key"], copy["value"], copy["headers"]), ("order-1", None, headers))

    def test_the_default_export_is_in_offset_order_whatever_the_timestamps_are(self) -> None:
        self.dev.ask("POST", "topics", {"name": "prices", "partitions": 2, "configs": {"retention.ms": "-1"}})
        lines = [json.dumps({"partition": n % 2, "key": str(n % 2), "value": str(n), "timestamp_ms": n * 7 % 11}) for n in range(80)]
        self.dev.command("produce", "prices", "--input", "json", stdin="\n".join(lines))
        self.open("prices", 50)
        for scope, total in (("listed", 50), ("all", 80)):
            rows = [json.loads(line) for line in self.export("jsonl", scope).splitlines()]
            self.assertEqual(len(rows), total)
            for partition in (0, 1):
                offsets = [row["offset"] for row in rows if row["partition"] == partition]
                self.assertEqual(offsets, list(range(40 - len(offsets), 40)))

    def test_an_export_has_the_keys_that_compaction_moved_and_warns_of_expired_tombstones(self) -> None:
        configs = {"cleanup.policy": "compact", "max.compaction.lag.ms": "200", "delete.retention.ms": "0"}
        self.dev.ask("POST", "topics", {"name": "table", "partitions": 1, "configs": configs})
        self.dev.produce("table", [{"key": str(key), "value": "old"} for key in range(80)])
        self.open("table", 50)
        self.dev.produce("table", [{"key": "0", "value": "new"}])
        self.visitor.wait_until(lambda: self.dev.ask("GET", "topics/table/records?from=start&limit=1")["records"][0]["offset"], "compacted")
        values = {row["key"]: row["value"] for row in map(json.loads, self.export("jsonl", "all").splitlines())}
        self.assertEqual((len(values), values.get("0")), (80, "new"))
        self.assertIn("The file may contain deleted keys", self.outcome)

    def test_latin_1_text_and_negative_numbers_keep_their_meaning(self) -> None:
        self.create("balances")
        self.dev.produce("balances", [{"key_hex": "Jörg".encode("latin-1").hex(), "value": "-12.5"}, {"key_hex": "fffffffe", "value": "-1\n+1"}])
        self.open("balances?from=start", 2)
        self.assertEqual(self.page.locator(".records .key").all_inner_texts(), ["Latin-1 Jörg", "int32 -2"])
        rows = csv.DictReader(io.StringIO(self.export("csv"), newline=""))
        self.assertEqual([row["value"] for row in rows], ["-12.5", "'-1\n'+1"])


if __name__ == "__main__":
    unittest.main()
