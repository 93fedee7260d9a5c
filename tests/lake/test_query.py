"""`floe query`, with real nodes and DuckDB."""

# mypy: disable-error-code="import-not-found"

import json

import pyarrow.parquet

from . import samples
from .case import LIMIT_S, Case


class Columns(Case):
    def test_plain_json_has_a_typed_column_for_each_property(self) -> None:
        self.create("fleet.Positions-eu", partitions=3)
        self.produce("fleet.Positions-eu", [{"speed": 9, "Speed": "high", "id": 2**63}, {"speed": 10.5, "at": {"lat": 1}, "ok": True}, [1], "text"])

        rows = self.query("select max(speed) as top, max(Speed_2) as word, max(id)::text as id, max(\"at\".lat::int) as lat, bool_or(ok) as ok, count(*) as n from fleet_positions_eu")
        self.assertEqual(rows, [{"top": 10.5, "word": "high", "id": str(2**63), "lat": 1, "ok": True, "n": 4}])

    def test_names_and_values_of_producers_stay_data(self) -> None:
        self.create("names")
        marker = self.directory / "marker"
        names = ["it's", 'say "hi"', "a/b~c", "$.x", "*", "", f"x'); copy (select 1) to '{marker}'; --", f'x" from t;\n.shell touch {marker}\n', "floe_key"]
        self.produce("names", [{name: f"value {index}" for index, name in enumerate(names)} | {"color": "\x1b[31m", "zero\0byte": 1}])

        [row] = self.query("select * from names")
        self.assertEqual(list(row.values())[12:], [f"value {index}" for index in range(len(names))] + ["\x1b[31m"])
        self.assertEqual([row["it's"], row['say "hi"'], row["floe_key"]], ["value 0", "value 1", None])
        self.assertFalse(marker.exists())

        table = self.floe("query", "select color from names")
        self.assertNotIn("\x1b", table.stdout + table.stderr)
        self.assertIn("only in floe_value", table.stderr)

    def test_text_bytes_and_tombstones_are_rows(self) -> None:
        self.create("lines")
        self.produce_bytes("lines", [b"hello", b"\xff\xfe", None], key=b"k", headers=[("a", b"1"), ("a", None)], timestamp=1000)

        rows = self.query("select floe_key k, floe_value v, hex(floe_value_bytes) b, floe_deleted d, epoch_ms(floe_timestamp) t, len(floe_headers) h from lines order by floe_offset")
        common = {"k": "k", "v": None, "b": None, "d": False, "t": 1000, "h": 2}
        self.assertEqual(rows, [common | {"v": "hello"}, common | {"b": "FFFE"}, common | {"d": True}])

    def test_avro_keeps_its_types(self) -> None:
        self.create("avro")
        self.add_schema("avro-value", "avro", samples.AVRO)
        self.produce("avro", [samples.AVRO_VALUE, samples.AVRO_PRECISE_VALUE], "--schema", "avro-value")

        exact, precise = self.query("select columns(lambda c: c not like 'floe%' and c != 'seen'), epoch_us(seen) us, floe_value is null and floe_value_bytes is null as whole from avro")
        expected = samples.AVRO_VALUE | {"blob": "ab", "either": '"text"', "us": 1772366400000001, "whole": True}
        del expected["seen"]
        self.assertEqual(exact, expected)
        self.assertEqual(precise, expected | {"speed": "NaN", "stops": [], "counts": {}, "either": "3", "us": 1772366400000000, "whole": False})
        self.assertEqual(self.query("select count(*) n from avro where speed > 1e300"), [{"n": 1}])

    def test_each_protobuf_message_has_its_columns(self) -> None:
        self.create("proto")
        self.add_schema("proto-value", "protobuf", samples.PROTOBUF)
        self.produce("proto", [samples.PROTOBUF_VALUE], "--schema", "proto-value")
        self.produce("proto", [{"door": "C"}], "--schema", "proto-value", "--message", "Arrival")

        position, arrival = self.query("select lat, odometer, delta, year(seen) y, names[7] seven, arrivals, door from proto order by floe_offset")
        self.assertEqual(position, {"lat": 60.17, "odometer": str(2**64 - 1), "delta": -9007199254740993, "y": 2026, "seven": "seven", "arrivals": [{"door": "B"}], "door": None})
        self.assertEqual(arrival, dict.fromkeys(position) | {"door": "C"})

    def test_a_json_schema_types_framed_and_plain_values(self) -> None:
        self.create("typed")
        self.add_schema("typed-value", "json", samples.JSON_SCHEMA)
        self.produce("typed", [samples.JSON_VALUE], "--schema", "typed-value")
        self.produce("typed", [{"lat": 1, "extra": 2}, {"lat": "north"}])

        rows = self.query('select lat, count_2, floe_offset_2, "it\'s a ""b_c""" l, floe_value v, floe_error e from typed order by floe_offset', "--schema", "typed=typed-value")
        self.assertEqual(rows[0], {"lat": 60.17, "count_2": 3, "floe_offset_2": True, "l": ["x"], "v": None, "e": None})
        self.assertEqual([rows[1]["lat"], rows[1]["v"], rows[1]["e"]], [1, '{"lat": 1, "extra": 2}', None])
        self.assertEqual([rows[2]["lat"], rows[2]["v"]], [None, '{"lat": "north"}'])
        self.assertIn('"lat"', rows[2]["e"])

    def test_a_topic_that_gains_and_changes_its_schema_is_one_table(self) -> None:
        self.create("grown")
        self.produce("grown", [{"n": 1}])
        versions: list[tuple[str, dict[str, str], dict[str, object]]] = [("int", {"x": "int"}, {"x": 2}), ("long", {"x": "long", "y": "string"}, {"x": 2**40, "y": "b"})]
        for kind, place, value in versions:
            self.add_schema("grown-value", "avro", samples.record("R", n=kind, place=samples.record("P", **place)))
            # So many records end a file before the next schema appears.
            self.produce("grown", [{"n": value["x"], "place": value}] * 5000, "--schema", "grown-value")

        kept = self.directory / "it's \"[kept]\"*"
        rows = self.query("select sum(n)::bigint n, sum(place.x)::bigint x, count(place.y) y from grown", "--keep", kept)
        self.assertEqual(rows, [{"n": 1 + 5000 * (2 + 2**40), "x": 5000 * (2 + 2**40), "y": 5000}])

        self.assertEqual(len(list((kept / "grown").iterdir())), 2)
        places = pyarrow.parquet.read_table(kept / "grown")["place"].to_pylist()
        self.assertEqual([len(places), places.count({"x": 2**40, "y": "b"})], [10001, 5000])

    def test_numbers_are_neither_left_out_nor_rounded_when_their_type_changes(self) -> None:
        self.create("promoted")
        for kind, speed in [("int", 30), ("double", 90.5)]:
            self.add_schema("promoted-value", "avro", samples.record("R", speed=kind))
            self.produce("promoted", [{"speed": speed}], "--schema", "promoted-value")
        self.produce("promoted", [{"id": 2**53 + 1}, {"id": 1.5}])

        self.assertEqual(self.query("select avg(speed) speed, max(id::text) id from promoted"), [{"speed": 60.25, "id": str(2**53 + 1)}])


class Exactness(Case):
    NODES = (1, 2, 3)

    def test_undecoded_records_are_counted(self) -> None:
        self.create("damaged")
        self.produce_bytes("damaged", [b"\0\0\0\x7f\x7fabc", b'{"n": 1.5,}', b'{"n": 2}'])

        done = self.floe("query", "select count(*) as rows, count(floe_error) as errors, max(n) as n from damaged", "-o", "json")
        self.assertEqual(json.loads(done.stdout), [{"rows": 3, "errors": 2, "n": 2}])
        self.assertIn("2 of 3 records", done.stderr)

    def test_only_committed_records_are_rows(self) -> None:
        self.create("paid")
        producer = self.producer("till")
        for number, end in enumerate([producer.commit_transaction, producer.abort_transaction, producer.commit_transaction, producer.abort_transaction, producer.flush]):
            producer.begin_transaction()
            producer.produce("paid", json.dumps({"n": number}))
            producer.flush(LIMIT_S)
            end(LIMIT_S)

        done = self.floe("query", "select list(n order by n) as n from paid", "-o", "json")
        self.assertEqual(json.loads(done.stdout), [{"n": [0, 2]}])
        self.assertIn("still open", done.stderr)

    def test_an_answer_has_all_rows_of_its_range(self) -> None:
        self.create("many")
        self.create("none")
        self.produce("many", [{"n": number} for number in range(200)])

        self.assertEqual(self.floe("query", "select 'row' from many").stdout.count(" row "), 200)
        self.assertEqual(self.query("select min(n) n, (select count(*) from none) m from many", "--offset", 150), [{"n": 150, "m": 0}])
        self.assertIn("200", self.floe("query", "--topics", "ma*", stdin="select count(*) from many;").stdout)

    def test_a_time_selects_only_later_records_although_a_clock_was_ahead(self) -> None:
        self.create("clocks", "--config", "retention.ms=-1")
        for timestamp_ms in (1000, 4_000_000_000_000, 2000, 3000):
            self.produce_bytes("clocks", [b"x"], timestamp=timestamp_ms)

        self.assertEqual(self.query("select list(floe_offset order by floe_offset) o from clocks", "--offset", "@3000"), [{"o": [1, 3]}])

    def test_a_failure_prints_no_answer_and_leaves_no_files(self) -> None:
        self.create("large")
        self.create("a.b")
        self.create("a-b")
        self.produce("large", ["x" * 1000] * 10)

        cases: list[tuple[list[object], int, str]] = [
            (["from large", "--max-bytes", "5KiB"], 1, "--offset @-1h"),
            (["from large", "--max-bytes", "5KiB", "--keep", self.directory], 1, "--max-bytes"),
            (["select nothing from large"], 1, "nothing"),
            (["--ofset", "end", "from large"], 2, "--ofset"),
            (["from absent"], 3, "topic list"),
            (["from a_b"], 2, "would both be"),
            (["from large", "--schema", "large=absent"], 3, "absent"),
            (["from large", "--keep", self.home], 2, "not empty"),
        ]
        for arguments, code, words in cases:
            with self.subTest(arguments):
                done = self.floe("query", *arguments, code=code, TMPDIR=str(self.directory))
                self.assertIn(words, done.stderr)
                self.assertEqual([done.stdout, list(self.directory.iterdir())], ["", []])

        self.assertEqual(self.query("from a_b", "--topics", "a.b"), [])
        self.assertIn("pip install duckdb-cli", self.floe("query", "from large", code=1, PATH=str(self.directory)).stderr)

    def test_an_offline_partition_fails_the_query(self) -> None:
        self.floe("topic", "create", "single", "--partitions", 3, "--replication", 1)
        self.produce("single", list(range(30)))

        self.cluster.kill(3)
        self.addCleanup(self.cluster.start, 3)
        done = self.floe("query", "select count(*) from single", "--timeout", "3s", code=4)
        self.assertEqual(done.stdout, "")
        self.assertIn("single", done.stderr)
