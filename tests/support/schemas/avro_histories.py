"""Random Avro schemas whose unions have lookalike branches, their successors, and Apache Avro as judge."""

from __future__ import annotations

import copy
import json
from datetime import UTC, date, datetime
from decimal import Decimal
from io import BytesIO
from typing import Any, NamedTuple

import avro.io
import avro.schema

_PRIMITIVES = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, 5, -(2**31)],
    "long": [5, 2**40, 2**62 + 1],
    "float": [1.5, 5.0],
    "double": [1.5, 0.1],
    "string": ["", "A", "größe"],
    "bytes": [b"", b"ab"],
}
_LOGICAL = {
    "date": ({"type": "int"}, date(2024, 3, 25)),
    "timestamp-millis": ({"type": "long"}, datetime(2024, 3, 25, 8, tzinfo=UTC)),
    "decimal": ({"type": "bytes", "precision": 5, "scale": 2}, Decimal("1.50")),
}
_DEFAULTS = [
    ("string", "web"),
    ("long", 7),
    (["null", "int"], None),
    ({"type": "array", "items": "int"}, [1]),
]


class Chosen(NamedTuple):
    """A union's value, with the index of its branch."""

    index: int
    value: Any


def random_schema(random):
    return _union(random, 2) if random.random() < 0.3 else _record(random, 2)


def _name(random):
    return f"n{random.getrandbits(32):x}"


def _record(random, depth):
    fields = [{"name": _name(random), "type": _type(random, depth)} for _ in range(random.randint(1, 3))]
    return {"type": "record", "name": f"shop.{_name(random)}", "fields": fields}


def _type(random, depth):
    return _union(random, depth) if random.random() < 0.5 else _branch(random, depth)


def _branch(random, depth):
    match random.randrange(9 if depth else 6):
        case 0:
            return {"type": "enum", "name": f"shop.{_name(random)}", "symbols": random.sample("ABC", 2)}
        case 1:
            return {"type": "fixed", "name": f"shop.{_name(random)}", "size": 2}
        case 2:
            return _LOGICAL[name := random.choice(list(_LOGICAL))][0] | {"logicalType": name}
        case 6:
            kind, key = random.choice([("array", "items"), ("map", "values")])
            return {"type": kind, key: _type(random, depth - 1)}
        case 7 | 8:
            return _record(random, depth - 1)
    return random.choice(list(_PRIMITIVES))


def _union(random, depth):
    branches = [_branch(random, depth) for _ in range(random.randint(2, 4))]
    branches += [_twin(random, each) for each in branches if "name" in _parts(each) and random.random() < 0.7]
    random.shuffle(branches)
    return list({_parts(each).get("name") or _parts(each)["type"]: each for each in branches}.values())


def _parts(schema):
    return {"type": schema} if isinstance(schema, str) else schema


def _twin(random, schema):
    """Return a type with the same values and other names."""
    twin = copy.deepcopy(schema)
    for each in _objects(twin):
        if each.get("type") in ("record", "enum", "fixed"):
            each["name"] = f"shop.{_name(random)}"
    return twin


def _objects(part):
    if isinstance(part, dict):
        return [part, *_objects(list(part.values()))]
    return [found for each in part for found in _objects(each)] if isinstance(part, list) else []


def successor(random, old):
    """Return a compatible schema, and the old one with its aliases applied, as Apache's library cannot."""
    new, aliased = copy.deepcopy(old), copy.deepcopy(old)
    records = [[each for each in _objects(it) if each.get("type") == "record"] for it in (new, aliased)]
    for record, same in zip(*records, strict=True):
        if not any(each is record for each in _objects(new)):  # It is in a field that was dropped.
            continue
        for field, written in zip(list(record["fields"]), same["fields"], strict=True):
            if (change := random.randrange(6)) == 0:
                field["aliases"] = [field["name"]]
                field["name"] = written["name"] = _name(random)
            elif change == 1:
                record["fields"].remove(field)
            elif change == 2 and field["type"] in ("int", "float"):
                field["type"] = {"int": "long", "float": "double"}[field["type"]]
            elif change == 3 and not isinstance(field["type"], list) and field["type"] != "null":
                field["type"] = ["null", field["type"]]
        if random.random() < 0.5:
            kind, default = random.choice(_DEFAULTS)
            record["fields"].insert(0, {"name": _name(random), "type": kind, "default": default})
        if random.random() < 0.2:
            record["aliases"] = [record["name"]]
            record["name"] = same["name"] = f"shop.{_name(random)}"
    return new, aliased


def random_value(random, schema):
    if isinstance(schema, list):
        return Chosen(index := random.randrange(len(schema)), random_value(random, schema[index]))
    if isinstance(schema, str):
        return random.choice(_PRIMITIVES[schema])
    if schema["type"] == "record":
        return {each["name"]: random_value(random, each["type"]) for each in schema["fields"]}
    if schema["type"] in ("array", "map"):
        items = [
            random_value(random, schema.get("items") or schema["values"]) for _ in range(random.randrange(3))
        ]
        return items if schema["type"] == "array" else dict(zip("kl", items, strict=False))
    if "logicalType" in schema:
        return _LOGICAL[schema["logicalType"]][1]
    return random.choice(schema["symbols"]) if "symbols" in schema else b"ab"


class _Writer(avro.io.DatumWriter):
    def write_union(self, writers_schema, datum, encoder):
        encoder.write_long(datum.index)
        self.write_data(writers_schema.schemas[datum.index], datum.value, encoder)


class _Reader(avro.io.DatumReader):
    """Prefers the reader's branch of the writer's own type, as Java does, to the first that fits."""

    def read_data(self, writers_schema, readers_schema, decoder):
        if readers_schema.type == "union" and writers_schema.type != "union":
            same = [it for it in readers_schema.schemas if _identity(it) == _identity(writers_schema)]
            readers_schema = same[0] if same else readers_schema
        return super().read_data(writers_schema, readers_schema, decoder)


def _identity(schema):
    return getattr(schema, "fullname", schema.type)


def written_by_apache(schema, value):
    _Writer().write_data(
        avro.schema.parse(json.dumps(schema)), value, avro.io.BinaryEncoder(out := BytesIO())
    )
    return out.getvalue()


def read_by_apache(data, writer, reader):
    schemas = (avro.schema.parse(json.dumps(each)) for each in (writer, reader))
    return _Reader(*schemas).read(avro.io.BinaryDecoder(BytesIO(data)))
