"""`floe lake` with tables in a folder."""

import json
import math
import signal
import urllib.error
import urllib.request
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

from launcher.cluster import until

from . import samples
from .case import BASE_PORT, LIMIT_S
from .exporting import ExportCase
from .readers import Table

DAY_MS = 86_400_000


class Rows(ExportCase):
    def test_every_type_survives_a_merge(self) -> None:
        self.create("avro")
        self.add_schema("avro-value", "avro", samples.AVRO)
        for _ in range(16):
            self.produce("avro", [samples.AVRO_VALUE, samples.AVRO_PRECISE_VALUE], "--schema", "avro-value")
            self.export("avro")

        table = Table(self.destination, "avro")
        self.assertLess(len(table.pyiceberg().inspect.files()), 16)
        plain = ["flag", "small", "large", "ratio", "name", "state", "stops"]
        self.assert_rows(table, plain, [[value[name] for name in plain] for value in (samples.AVRO_VALUE, samples.AVRO_PRECISE_VALUE)] * 16)

        typed = {"blob": b"ab", "price": Decimal("-12.50"), "total": Decimal(str(samples.AVRO_VALUE["total"])), "day": date(2026, 3, 1), "either": '"text"', "speed": 12.25}
        for rows in (table.pyiceberg().scan().to_arrow().to_pylist(), table.spark("select * from {t}")):
            rows.sort(key=lambda row: row["floe_offset"])
            self.assertEqual({name: rows[0][name] for name in typed}, typed)
            self.assertEqual(dict(rows[0]["counts"]), {"a": 1, "b": 2})
            self.assertEqual(rows[0]["seen"].astimezone(UTC), datetime(2026, 3, 1, 12, 0, 0, 1, UTC))
            self.assertTrue(math.isnan(rows[1]["speed"]))

        columns = "columns(lambda c: c not in ('floe_value', 'floe_value_bytes'))::text"
        self.assertEqual(table.duckdb(f"select {columns} from t order by floe_offset::int"), self.query(f"select {columns} from avro order by floe_offset::int"))

    def test_protobuf_and_names_that_need_quotes(self) -> None:
        for topic, kind, schema, value in [("a.proto", "protobuf", samples.PROTOBUF, samples.PROTOBUF_VALUE), ("a.Json", "json", samples.JSON_SCHEMA, samples.JSON_VALUE)]:
            self.create(topic)
            self.add_schema(f"{topic}-value", kind, schema)
            self.produce(topic, [value], "--schema", f"{topic}-value")
        self.export("a.*")

        self.assert_rows(Table(self.destination, "a_proto"), ["lat", "delta", "arrivals"], [[60.17, -9007199254740993, [{"door": "B"}]]], "odometer > 5")
        table = Table(self.destination, "a_json")
        self.assert_rows(table, ["lat", "count_2", "floe_offset_2"], [[60.17, 3, True]])

        odd = 'it\'s a "b_c"'
        for [row] in (table.duckdb("from t"), table.pyiceberg().scan().to_arrow().to_pylist(), table.spark("select * from {t}")):
            self.assertEqual(row[odd], ["x"])

    def test_columns_follow_the_schemas(self) -> None:
        self.create("grown")
        versions: list[tuple[dict[str, object], object]] = [
            ({"n": "int", "speed": "float", "place": samples.record("P", x="int")}, {"n": 1, "speed": 0.5, "place": {"x": 1}}),
            ({"n": "long", "speed": "double", "place": samples.record("P", x="long", y="string")}, {"n": 2**40, "speed": 0.1, "place": {"x": 2**40, "y": "b"}}),
            ({"speed": "string"}, {"speed": "high"}),
        ]
        for fields, value in versions:
            self.add_schema("grown-value", "avro", samples.record("R", **fields))
            self.produce("grown", [value], "--schema", "grown-value")
            self.export("grown")

        table = Table(self.destination, "grown")
        rows: list[list[object]] = [[1, 0.5, None, {"x": 1, "y": None}], [2**40, 0.1, None, {"x": 2**40, "y": "b"}], [None, None, "high", None]]
        self.assert_rows(table, ["n", "speed", "speed_2", "place"], rows)
        for where, expected in [("n = 1", [[0]]), ("n > 1", [[1]]), ("n is null", [[2]]), ("speed_2 >= 'high'", [[2]])]:
            self.assert_rows(table, ["floe_offset"], expected, where)

    def test_a_table_remembers_the_schema_of_plain_json(self) -> None:
        self.create("plain")
        self.add_schema("shape", "json", samples.JSON_SCHEMA)
        for lat, options in [(1.5, ["--schema", "plain=shape"]), (2.5, [])]:
            self.produce("plain", [{"lat": lat}])
            self.export("plain", *options)

        self.assert_rows(Table(self.destination, "plain"), ["lat"], [[1.5], [2.5]])

    def test_bad_records_and_timestamps_are_rows(self) -> None:
        self.create("bad", "--config", "retention.ms=-1")
        self.add_schema("bad-value", "avro", samples.record("R", n="long"))
        framed = b"\0" + self.schema_id("bad-value").to_bytes(4)
        for value, timestamp_ms in [(framed + b"\2", DAY_MS - 1), (framed + b"\xff", DAY_MS), (b"\0\0\0\x7f\x7fabc", 2**62), (None, 5 * DAY_MS), (b"text", 1)]:
            self.produce_bytes("bad", [value], timestamp=timestamp_ms, key="k" * 100 + str(timestamp_ms))
        self.export("bad")

        table = Table(self.destination, "bad")
        self.assert_rows(table, ["n", "floe_deleted"], [[1, False], [None, False], [None, False], [None, True], [None, False]])
        for where, offsets in [
            ("floe_error is not null", [1, 2]),
            ("floe_timestamp is null", [2]),
            ("floe_timestamp < '1970-01-02T00:00:00+00:00'", [0, 4]),
            ("floe_timestamp >= '1970-01-02T00:00:00+00:00'", [1, 3]),
            (f"floe_key = '{'k' * 100}1'", [4]),
            ("floe_value = 'text'", [4]),
        ]:
            self.assert_rows(table, ["floe_offset"], [[offset] for offset in offsets], where)
        self.assertEqual(self.status("bad")["undecoded_rows"], 2)


class Operation(ExportCase):
    NODES = (1, 2, 3)

    def probe(self, path: str) -> str:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{BASE_PORT + 70}/{path}", timeout=LIMIT_S) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as refusal:
            with refusal:
                return f"{refusal.code} {refusal.read().decode()}"

    def test_a_topic_that_is_created_again_stops_its_table_and_no_other(self) -> None:
        self.create("fleet.a")
        self.produce("fleet.a", ["old", "old"])
        exporter = self.follow("fleet.*,later", "--listen", f"127.0.0.1:{BASE_PORT + 70}")
        self.await_rows("fleet_a", 2)
        until(lambda: 'floe_lake_rows_total{topic="fleet.a"} 2' in self.probe("metrics"), "the metrics have the rows")
        self.assertIn("503", self.probe("readyz"))
        self.create("later")
        until(lambda: "503" not in self.probe("readyz"), "the exporter has all its topics")

        self.floe("topic", "delete", "fleet.a", "--yes")
        self.assertEqual(self.status("fleet_a")["state"], "no_topic")
        for topic in ("fleet.a", "fleet.b"):
            self.create(topic)
            self.produce(topic, ["new"] * 3)
        until(lambda: 'floe_lake_stopped{topic="fleet.a"} 1' in self.probe("metrics"), "the table has stopped")
        self.assertIn("503", self.probe("readyz"))
        self.assertIn("floe lake resume fleet_a", self.status("fleet_a", code=1)["reason"])
        until(lambda: self.status("fleet_b", code=1)["state"] == "current", "the other table is current", ignoring=[ValueError])

        self.lake("resume", "fleet.a", "--from", "start", "--dry-run")
        self.assertEqual(self.status("fleet_a", code=1)["generation"], 0)
        self.lake("resume", "fleet.a", "--from", "start")
        self.assertIn("--all-partitions", self.lake("resume", "fleet.a", "--from", "start", code=1).stderr)

        self.await_rows("fleet_a", 5)
        self.assert_rows(Table(self.destination, "fleet_a"), ["floe_generation", "floe_value"], [[0, '"old"']] * 2 + [[1, '"new"']] * 3)
        until(lambda: "503" not in self.probe("readyz"), "the exporter is ready")
        exporter.send_signal(signal.SIGTERM)
        self.assertEqual(exporter.wait(LIMIT_S), 0)

    def test_lag_and_skipped_records_are_reported(self) -> None:
        self.create("trimmed")
        self.produce("trimmed", [0, 1])
        self.export("trimmed", "--group", "watched")
        self.produce("trimmed", [2, 3, 4, 5])
        status = self.status("trimmed")
        self.assertEqual([status["state"], status["lag_offsets"]], ["behind", 4])
        self.assertEqual([it["lag"] for it in self.cluster.ask("group", "describe", "watched")["partitions"]], [4])

        self.floe("topic", "delete-records", "trimmed", "--before", 5, "--yes")
        self.assertIn("retention has removed", self.export("trimmed").stderr)
        self.assertIn("offsets 2 to 4 of partition 0", self.lake("status").stderr)
        self.assert_rows(Table(self.destination, "trimmed"), ["floe_offset"], [[0], [1], [5]])

    def test_an_offline_partition_is_waited_for_and_never_counts_as_current(self) -> None:
        self.floe("topic", "create", "single", "--partitions", 3, "--replication", 1)
        self.produce("single", list(range(30)))
        self.export("single")
        self.produce("single", list(range(30)))

        self.cluster.kill(3)
        self.assertEqual(self.status("single", code=5)["state"], "unknown")
        self.export("single", "--timeout", "1s", code=4)
        self.follow("single")
        self.cluster.start(3)
        self.await_rows("single", 60)

    def test_a_table_that_another_program_has_written_stops(self) -> None:
        self.create("shared")
        self.produce("shared", [0, 1])
        self.export("shared")
        table = Table(self.destination, "shared")
        table.spark("delete from {t} where floe_offset = 0")

        self.produce("shared", [2])
        self.assertIn("needs a catalog", self.export("shared", code=1).stderr)
        self.assertEqual(table.spark("select floe_offset from {t}"), [{"floe_offset": 1}])

    def test_wrong_options_are_refused_before_anything_is_copied(self) -> None:
        for topic in ("x.y", "x-y", "plain"):
            self.create(topic)
        config = self.directory / "lake.toml"

        for options, text, code, words in [
            (["--topics", "absent"], "", 3, "absent"),
            (["--topics", "x*"], "", 2, "would both be"),
            (["--memory", "1MiB"], "", 2, "at least"),
            (["--retention", "1h"], "", 2, "at least 1d"),
            ([], "[catalogue]", 2, "lake.toml:1"),
            ([], '[remote]\nregion = "x"', 2, "s3://"),
            ([], '[catalog]\nurl = "catalog"', 2, "http[s]://"),
            ([], '[catalog]\nurl = "http://127.0.0.1:1"\nclient_id = "a"', 2, "token_url"),
            (["--retention", "7d"], '[catalog]\nurl = "http://127.0.0.1:1"', 2, "--retention"),
        ]:
            with self.subTest(options=options, text=text):
                config.write_text(text)
                self.assertIn(words, self.export("plain", "--config", config, *options, code=code).stderr)
                self.assertEqual(list(Path(self.destination).glob("*")), [])


class Restore(ExportCase):
    SETTINGS = ("remote.url={home}/bucket", "http.records=true")

    def test_records_that_are_only_in_the_bucket_are_read_and_continue_a_table(self) -> None:
        self.create("undone", "--set", "remote.storage.enable=true", partitions=3)
        self.produce("undone", list(range(30)))
        self.export("undone")

        def restore() -> None:
            """Afterwards no node has the records on its disk or in its cache."""
            self.floe("topic", "delete", "undone", "--yes")
            self.floe("topic", "restore", "undone")

        restore()
        self.assertEqual(self.status("undone")["state"], "current")
        restore()
        self.assertEqual(self.query("select count(*) n from undone"), [{"n": 30}])
        restore()
        self.assertEqual(len(json.loads(self.cluster.http(1, "api/v1/topics/undone/records?from=start"))["records"]), 30)

        self.produce("undone", [30])
        self.export("undone")
        self.assertEqual(self.status("undone")["rows"], 31)


class Access(ExportCase):
    def test_missing_acls_fail_the_start_and_a_hidden_schema_stops_nothing(self) -> None:
        for topic in ("open", "hidden"):
            self.create(topic)
        self.add_schema("hidden-value", "avro", samples.record("R", salary="long"))
        self.produce_bytes("open", [b"\0" + self.schema_id("hidden-value").to_bytes(4) + b"\2", b"text"])

        password = self.directory / "password"
        password.write_text("a long enough password")
        local = ["--local", self.cluster.data_directory(1)]
        self.floe("user", "create", "boss", "--superuser", "--new-password-file", password, *local)
        self.floe("user", "create", "exporter", "--new-password-file", password, *local)
        self.floe("access", "close", "--yes", "--user", "boss", "--password-file", password)

        self.options = ["--user", "exporter", "--password-file", password]
        self.floe("acl", "add", "--allow", "exporter", "--operation", "read", "--topic", "open", *local)
        self.assertIn("floe-lake", self.export("open", code=1).stderr)

        self.floe("acl", "add", "--allow", "exporter", "--operation", "read", "--group", "floe-lake", *local)
        self.export("open")
        [first, second] = Table(self.destination, "open").duckdb("from t order by floe_offset")
        self.assertNotIn("salary", first)
        self.assertEqual([first["floe_error"] is None, second["floe_value"]], [False, "text"])
