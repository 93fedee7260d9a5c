"""Generates two versions of an Avro schema with values, and reports how fastavro writes and reads them.

Usage: differential.py FIRST_SEED COUNT. It prints one case per line for crates/registry/tests/api/differential.rs, which
requires the same bytes and the same readings from the Rust client.

A value is kept as fastavro takes it, with logical types in their underlying form and each union as a pair of the branch's name and its value.
"""

# mypy: disable-error-code="import-not-found,import-untyped"

import copy
import datetime
import decimal
import io
import json
import math
import random
import struct
import sys
import uuid
from dataclasses import dataclass, field
from typing import Any

import fastavro
from fastavro.read import SchemaResolutionError
from fastavro.write import LOGICAL_WRITERS

VALUES_PER_VERSION = 4
DEPTH_MAX = 4
PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
LOGICAL_TYPES = {"date": "int", "timestamp-micros": "long", "uuid": "string", "decimal": "bytes"}
PROMOTIONS = {"int": ["long", "float", "double"], "long": ["float", "double"], "float": ["double"], "string": ["bytes"], "bytes": ["string"]}
PYTHON_TYPES: dict[str, tuple[type, ...]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "int": (int, datetime.date),
    "long": (int, datetime.datetime),
    "float": (float,),
    "double": (float,),
    "bytes": (bytes, decimal.Decimal),
    "fixed": (bytes,),
    "string": (str, uuid.UUID),
    "enum": (str,),
    "array": (list,),
    "map": (dict,),
    "record": (dict,),
}
# The kinds that plain JSON does not tell apart.
LOOKALIKES = [{"int", "long", "float", "double"}, {"string", "enum"}, {"array", "bytes", "fixed"}, {"record", "map"}]


@dataclass(eq=False)
class Field:
    name: str
    type: "Type"
    has_default: bool
    aliases: list[str] = field(default_factory=list)
    default: Any = None


@dataclass(eq=False)
class Type:
    kind: str
    full_name: str = ""
    attributes: dict[str, Any] = field(default_factory=dict)
    # The branches of a union, or the one type that an array or a map contains.
    inner: list["Type"] = field(default_factory=list)
    fields: list[Field] = field(default_factory=list)
    # A union that leads back to an enclosing record. Null stays its first branch, so that values end.
    is_recursive: bool = False

    @property
    def name(self) -> str:
        return self.full_name or self.kind

    @property
    def simple_name(self) -> str:
        return self.name.rpartition(".")[2]

    def branch(self, name: str) -> Type:
        return next(it for it in self.inner if it.name == name)

    def rivals(self, branch: Type) -> list[Type]:
        return [it for it in self.inner if it is not branch and any({it.kind, branch.kind} <= kinds for kinds in LOOKALIKES)]

    def reachable(self, found: list["Type"]) -> list["Type"]:
        if self not in found:
            found.append(self)
            for inner in [*self.inner, *(it.type for it in self.fields)]:
                inner.reachable(found)
        return found


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.count = 0
        self.complete: list[Type] = []

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def word(self, prefix: str) -> str:
        self.count += 1
        return f"{prefix}{self.count}"

    def full_name(self) -> str:
        return self.random.choice(["shop.", "shop.v2.", "my-shop."]) + self.word("T")

    def any_type(self, enclosing: list[Type], depth: int) -> Type:
        if depth < DEPTH_MAX and self.chance(0.25):
            return self.union(enclosing, depth)
        if enclosing and self.chance(0.04):
            return Type("union", inner=[Type("null"), self.random.choice(enclosing)], is_recursive=True)
        return self.plain_type(enclosing, depth)

    def plain_type(self, enclosing: list[Type], depth: int) -> Type:
        containers = ["record", "record", "array", "map"] if depth < DEPTH_MAX else []
        kind = self.random.choice(["primitive", "primitive", "primitive", "logical", "enum", "fixed", "reference", *containers])

        if kind == "reference" and self.complete:
            return self.random.choice(self.complete)
        if kind == "logical":
            logical = self.random.choice(list(LOGICAL_TYPES))
            digits = {"precision": 20, "scale": 2} if logical == "decimal" else {}
            return Type(LOGICAL_TYPES[logical], attributes={"logicalType": logical, **digits})
        if kind in ("array", "map"):
            return Type(kind, inner=[self.any_type(enclosing, depth + 1)])
        if kind in ("record", "enum", "fixed"):
            return self.named_type(kind, enclosing, depth)
        return Type(self.random.choice(PRIMITIVES))

    def named_type(self, kind: str, enclosing: list[Type], depth: int) -> Type:
        named = Type(kind, self.full_name())
        if kind == "record":
            named.fields = [self.new_field([*enclosing, named], depth + 1) for _ in range(self.random.randrange(0 if depth else 2, 5))]
        elif kind == "enum":
            named.attributes["symbols"] = self.random.sample(["A", "B", "C", "D"], self.random.randint(1, 4))
        else:
            named.attributes["size"] = self.random.randint(1, 3)

        # A reference to a type that leads back to an unfinished record could make values endless.
        if not any(it in enclosing for it in named.reachable([])):
            self.complete.append(named)
        return named

    def new_field(self, enclosing: list[Type], depth: int) -> Field:
        return Field(self.word("f"), self.any_type(enclosing, depth), has_default=self.chance(0.5))

    def union(self, enclosing: list[Type], depth: int) -> Type:
        union = Type("union", inner=[Type("null")] if self.chance(0.5) else [])
        for _ in range(self.random.randint(1, 4)):
            add_branch(union, self.plain_type(enclosing, depth + 1))

        # A twin has the same content, so only its name distinguishes it.
        for original in [it for it in union.inner if it.full_name and self.chance(0.4)]:
            fields = [copy.copy(it) for it in original.fields]
            union.inner.append(Type(original.kind, self.full_name(), copy.deepcopy(original.attributes), fields=fields))

        self.random.shuffle(union.inner)
        return union

    def evolve(self, root: Type) -> Type:
        evolved = copy.deepcopy(root)
        self.complete = []

        for it in evolved.reachable([]):
            if it.full_name and self.chance(0.15):
                it.attributes["aliases"] = [it.full_name]
                it.full_name = self.full_name()

            if it.kind == "record":
                self.evolve_record(it)
            elif it.kind == "enum":
                it.attributes["symbols"] = self.random.sample(["A", "B", "C", "D", "E"], self.random.randint(3, 5))
                if self.chance(0.5):
                    it.attributes["default"] = it.attributes["symbols"][-1]
            elif it.kind == "union" and not it.is_recursive:
                # The older version would promote the new branch to another. fastavro ignores logical types there, but the Rust client does not.
                added = self.plain_type([], DEPTH_MAX)
                if self.chance(0.3) and all("logicalType" not in branch.attributes for branch in [added, *it.inner]):
                    add_branch(it, added)
                self.random.shuffle(it.inner)
        return evolved

    def evolve_record(self, record: Type) -> None:
        record.fields = [it for it in record.fields if self.chance(0.85)]
        for it in record.fields:
            if self.chance(0.1):
                it.aliases = [it.name]
                it.name = self.word("f")
            if it.type.kind in PROMOTIONS and not it.type.attributes and self.chance(0.3):
                it.type = Type(self.random.choice(PROMOTIONS[it.type.kind]))
            if it.type.kind not in ("union", "null") and self.chance(0.1):
                it.type = Type("union", inner=self.random.sample([Type("null"), it.type], 2))

        while self.chance(0.4):
            added = self.new_field([], DEPTH_MAX - 1)
            added.has_default = self.chance(0.95)
            record.fields.append(added)
        self.random.shuffle(record.fields)

    def choose_defaults(self, root: Type) -> None:
        types = root.reachable([])

        # fastavro does not name the branch of a default, so the first branch must be the one that its Python type suggests.
        for union in [it for it in types if it.kind == "union"]:
            first = PYTHON_TYPES[union.inner[0].kind][0]
            union.inner.sort(key=lambda it: bool(it.full_name) or PYTHON_TYPES[it.kind][0] is not first)

        for it in [it for record in types for it in record.fields if it.has_default]:
            it.default = self.value(it.type, DEPTH_MAX - 1, is_default=True)

    def value(self, of: Type, depth: int, is_default: bool = False) -> Any:
        def inner(inner_type: Type) -> Any:
            return self.value(inner_type, depth + 1, is_default)

        size = self.random.choice([0, 1, 1, 2, 2, 3]) if depth <= DEPTH_MAX else 0
        if of.kind == "union":
            branch = of.inner[0] if is_default or (of.is_recursive and depth > DEPTH_MAX) else self.random.choice(of.inner)
            return (branch.name, self.value(branch, depth, is_default))
        if of.kind == "record":
            return {it.name: it.default if it.has_default and not is_default and self.chance(0.3) else inner(it.type) for it in of.fields}
        if of.kind == "array":
            return [inner(of.inner[0]) for _ in range(size)]
        if of.kind == "map":
            return {f"k{index}é": inner(of.inner[0]) for index in range(size)}
        return self.scalar(of, is_default)

    def integer(self, bits: int) -> int:
        bound = 1 << self.random.choice([bits - 1, self.random.randrange(bits)])
        return self.random.choice([-bound, bound - 1, self.random.randrange(-bound, bound)])

    def scalar(self, of: Type, is_default: bool) -> Any:
        match of.attributes.get("logicalType", of.kind):
            case "boolean":
                return self.chance(0.5)
            case "int" | "long" | "date" | "timestamp-micros" as kind:
                return self.integer({"int": 32, "long": 64, "date": 18, "timestamp-micros": 52}[kind])
            case "float" | "double":
                special = [0.0, -0.0, 1e-40, 0.1] if is_default else [-0.0, math.inf, math.nan, 0.1]
                number = self.random.choice(special) if self.chance(0.1) else self.random.uniform(-1, 1) * 10.0 ** self.random.randint(-20, 20)
                return underlying(of, number)
            case "decimal":
                return underlying(of, decimal.Decimal(self.integer(64)).scaleb(-2))
            case "uuid":
                return str(uuid.UUID(int=self.random.getrandbits(128)))
            case "string":
                return "".join(self.random.choices("aZ \0é€🧊", k=self.random.choice([0, 1, 5, 70])))
            case "bytes" | "fixed":
                return self.random.randbytes(of.attributes.get("size", self.random.randrange(4)))
            case "enum":
                return self.random.choice(of.attributes["symbols"])
        return None

    def typed(self, of: Type, value: Any, omits: bool) -> Any:
        """Describes a Rust value. Its fields and variants are in another order than the schema's."""
        if of.kind == "union":
            branch = of.branch(value[0])
            content = self.typed(branch, value[1], omits)
            if len(of.inner) == 2 and any(it.kind == "null" for it in of.inner):
                return {"Optional": None if branch.kind == "null" else content}

            variants = self.random.sample([it.simple_name.capitalize() for it in of.inner], len(of.inner))
            return {"Variant": {"variants": variants, "position": variants.index(branch.simple_name.capitalize()), "content": content}}
        if of.kind == "record":
            fields = [[it.name, self.typed(it.type, value[it.name], omits)] for it in given_fields(of, value, omits)]
            return {"Struct": {"name": of.simple_name, "fields": self.random.sample(fields, len(fields))}}
        if of.kind == "array":
            return {"Array": [self.typed(of.inner[0], it, omits) for it in value]}
        if of.kind == "map":
            return {"Map": [[key, self.typed(of.inner[0], it, omits)] for key, it in value.items()]}
        if of.kind == "enum":
            return {"Symbol": {"name": of.simple_name, "symbol": value}}
        if of.kind in ("float", "double"):
            return {of.kind.capitalize(): int.from_bytes(struct.pack(">f" if of.kind == "float" else ">d", value))}
        if of.kind in ("bytes", "fixed"):
            return {"Bytes": list(value)}
        return "Null" if of.kind == "null" else {of.kind.capitalize(): value}


def add_branch(union: Type, branch: Type) -> None:
    """Python has one type for both integers and one for both fractions, so a union gets only one of each."""

    def identity(of: Type) -> str:
        return {"long": "int", "double": "float"}.get(of.kind, of.name)

    if all(identity(it) != identity(branch) for it in union.inner):
        union.inner.append(branch)


def given_fields(record: Type, value: Any, omits: bool) -> list[Field]:
    return [it for it in record.fields if not (omits and it.has_default and repr(value[it.name]) == repr(it.default))]


def schema_json(of: Type, defined: set[str]) -> Any:
    if of.kind == "union":
        return [schema_json(it, defined) for it in of.inner]
    if of.full_name in defined or (of.kind in PRIMITIVES and not of.attributes):
        return of.name

    schema = {"type": of.kind, **of.attributes}
    if of.full_name:
        defined.add(of.full_name)
        schema["name"] = of.full_name
    if of.inner:
        schema["items" if of.kind == "array" else "values"] = schema_json(of.inner[0], defined)
    if of.kind == "record":
        schema["fields"] = [
            {"name": it.name, "aliases": it.aliases, "type": schema_json(it.type, defined), **({"default": as_json(it.type, it.default, "default")} if it.has_default else {})} for it in of.fields
        ]
    return schema


def as_json(of: Type, value: Any, purpose: str) -> Any:
    """Spells a value for the purpose "default" in a schema, or as a `serde_json::Value` to "write" or to "read"."""
    if of.kind == "union":
        branch = of.branch(value[0])
        plain = as_json(branch, value[1], purpose)
        is_tagged = bool(branch.full_name) or branch.kind == "bytes" or (purpose == "write" and branch.kind in LOOKALIKES[0] and any(it.attributes for it in [branch, *of.rivals(branch)]))
        return {branch.name: plain} if purpose != "default" and is_tagged and of.rivals(branch) else plain
    if of.kind == "record":
        return {it.name: as_json(it.type, value[it.name], purpose) for it in given_fields(of, value, omits=purpose == "write")}
    if of.kind == "array":
        return [as_json(of.inner[0], it, purpose) for it in value]
    if of.kind == "map":
        return {key: as_json(of.inner[0], it, purpose) for key, it in value.items()}
    if of.kind in ("bytes", "fixed"):
        return value.decode("latin-1") if purpose == "default" else list(value)
    return value


def json_text(of: Type, value: Any, purpose: str) -> str | None:
    try:
        return json.dumps(as_json(of, value, purpose), allow_nan=False)
    except ValueError:
        return None


def underlying(of: Type, value: Any) -> Any:
    """Converts what fastavro has read to this file's form of values."""
    name = None
    if isinstance(value, tuple):
        name, value = value

    if of.kind == "union":
        candidates = [it for it in of.inner if it.name == name] or [it for it in of.inner if type(value) in PYTHON_TYPES[it.kind]]
        branch = min(candidates, key=lambda it: bool(it.full_name))
        return (branch.name, underlying(branch, value))
    if of.kind == "record":
        return {it.name: underlying(it.type, value[it.name]) for it in of.fields}
    if of.kind == "array":
        return [underlying(of.inner[0], it) for it in value]
    if of.kind == "map":
        return {key: underlying(of.inner[0], it) for key, it in value.items()}
    if of.kind == "float":
        return struct.unpack("f", struct.pack("f", value))[0]
    if "logicalType" in of.attributes:
        return LOGICAL_WRITERS[f"{of.kind}-{of.attributes['logicalType']}"](value, schema_json(of, set()))
    return value


def has_empty_container(of: Type, value: Any) -> bool:
    if of.kind == "union":
        return has_empty_container(of.branch(value[0]), value[1])
    if of.kind in ("array", "map"):
        return not value or any(has_empty_container(of.inner[0], it) for it in (value.values() if of.kind == "map" else value))
    return any(has_empty_container(it.type, value[it.name]) for it in of.fields)


def sample(generator: Generator, writer: Type, versions: list[Type]) -> Any:
    value = generator.value(writer, 0)
    writer_schema = fastavro.parse_schema(schema_json(writer, set()))
    payload = io.BytesIO()
    fastavro.schemaless_writer(payload, writer_schema, value)

    readings: list[Any] = []
    for reader in versions:
        reader_schema = fastavro.parse_schema(schema_json(reader, set()))
        try:
            read = underlying(reader, fastavro.schemaless_reader(io.BytesIO(payload.getvalue()), writer_schema, reader_schema, return_named_type=True))
        except (SchemaResolutionError, UnicodeDecodeError):
            # fastavro compares the item types of an empty array or map, whereas the Rust client compares only those of items.
            assert reader is not writer
            readings.append("Unspecified" if has_empty_container(writer, value) else "Refused")
            continue

        assert reader is not writer or repr(read) == repr(value), (read, value)
        readings.append({"Value": {"typed": generator.typed(reader, read, omits=False), "json": json_text(reader, read, "read")}})

    return {"typed": generator.typed(writer, value, omits=True), "json": json_text(writer, value, "write"), "payload": list(payload.getvalue()), "readings": readings}


def case(seed: int) -> Any:
    generator = Generator(seed)
    first = generator.named_type("record", [], 0) if generator.chance(0.8) else generator.union([], 0)
    versions = [first, generator.evolve(first)]
    for version in versions:
        generator.choose_defaults(version)

    return [{"schema": json.dumps(schema_json(it, set())), "samples": [sample(generator, it, versions) for _ in range(VALUES_PER_VERSION)]} for it in versions]


def main(first_seed: int, count: int) -> None:
    for seed in range(first_seed, first_seed + count):
        print(json.dumps({"seed": seed, "versions": case(seed)}))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
