"""Schemas that use every type, each with values."""

from typing import Any


def record(name: str, /, **fields: object) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


def logical(base: str, name: str, **options: int) -> dict[str, Any]:
    return {"type": base, "logicalType": name, **options}


AVRO = record(
    "Everything",
    flag="boolean",
    small="int",
    large="long",
    ratio="float",
    speed=["null", "double"],
    name="string",
    blob="bytes",
    state={"type": "enum", "name": "State", "symbols": ["OPEN", "DONE"]},
    price=logical("bytes", "decimal", precision=9, scale=2),
    total=logical("bytes", "decimal", precision=30, scale=4),
    day=logical("int", "date"),
    seen=logical("long", "timestamp-nanos"),
    stops={"type": "array", "items": ["null", record("Stop", lat="double", tags={"type": "array", "items": "string"})]},
    counts={"type": "map", "values": "long"},
    either=["int", "string"],
    parent=["null", "Everything"],
)
AVRO_VALUE = {
    "flag": True,
    "small": -7,
    "large": 9007199254740993,
    "ratio": 0.5,
    "speed": 12.25,
    "name": "Åsa 'the' \"courier\"",
    "blob": "YWI=",
    "state": "DONE",
    "price": "-12.50",
    "total": "-12345678901234567890123456.0001",
    "day": "2026-03-01",
    "seen": "2026-03-01T12:00:00.000001Z",
    "stops": [{"lat": 1.5, "tags": ["a", "b"]}, None, {"lat": 2.5, "tags": []}],
    "counts": {"a": 1, "b": 2},
    "either": "text",
    "parent": None,
}
# A table has no place for its nanosecond.
AVRO_PRECISE_VALUE = AVRO_VALUE | {"speed": "NaN", "seen": "2026-03-01T12:00:00.000000001Z", "stops": [], "counts": {}, "either": 3}

PROTOBUF = """
syntax = "proto3";
import "google/protobuf/timestamp.proto";
message Position {
  double lat = 1;
  uint64 odometer = 2;
  sint64 delta = 3;
  google.protobuf.Timestamp seen = 4;
  map<int32, string> names = 5;
  repeated Arrival arrivals = 6;
}
message Arrival { string door = 1; }
"""
PROTOBUF_VALUE = {
    "lat": 60.17,
    "odometer": "18446744073709551615",
    "delta": "-9007199254740993",
    "seen": "2026-03-01T12:00:00Z",
    "names": {"7": "seven"},
    "arrivals": [{"door": "B"}],
}

JSON_SCHEMA = {
    "type": "object",
    "properties": {
        "lat": {"type": ["number", "null"]},
        "count": {"$ref": "#/definitions/count"},
        "Count": {"type": "string"},
        "floe_offset": {"type": "boolean"},
        "it's a \"b.c\"": {"type": "array", "items": {"type": "string"}},
    },
    "definitions": {"count": {"type": "integer"}},
}
JSON_VALUE = {"lat": 60.17, "count": 3, "Count": "three", "floe_offset": True, "it's a \"b.c\"": ["x"]}
