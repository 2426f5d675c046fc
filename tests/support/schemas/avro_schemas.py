"""Random Avro schemas, changes to them, and values."""

from __future__ import annotations

import copy
import json
from decimal import Decimal
from random import Random
from typing import Any

SAMPLES: dict[str, list[Any]] = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, -(2**31)],
    "long": [7, 2**62],
    "float": [1.5],
    "double": [2.5, 1e300],
    "string": ["", "größe"],
    "bytes": [b"", b"text"],  # The specification lets bytes become a string, so they must be UTF-8.
}
DEFAULTS = {name: values[0] for name, values in SAMPLES.items()} | {"bytes": "", "array": [], "map": {}}


def pair(random: Random) -> tuple[str, str]:
    """A schema, and a changed one that may be invalid."""
    old = _record(random, 2)
    new = copy.deepcopy(old)
    for _ in range(random.randint(1, 2)):
        _change(random, random.choice([each for each in _objects(new) if "name" in each or "scale" in each]))
    return json.dumps(old), json.dumps(new)


def _name(random: Random) -> str:
    return f"n{random.getrandbits(32):x}"


def _record(random: Random, depth: int) -> dict[str, Any]:
    name = _name(random)
    fields = [_field(random, depth) for _ in range(random.randint(1, 3))]
    if random.random() < 0.15:
        fields.append({"name": "next", "type": ["null", name]})
    return {"type": "record", "name": name, "namespace": "shop", "fields": fields}


def _field(random: Random, depth: int) -> dict[str, Any]:
    field = {"name": _name(random), "type": _type(random, depth)}
    first = field["type"][0] if isinstance(field["type"], list) else field["type"]
    if _kind(first) in DEFAULTS and random.random() < 0.5:
        field["default"] = DEFAULTS[_kind(first)]
    return field


def _kind(schema: Any) -> str:
    return schema if isinstance(schema, str) else schema["type"]


def _type(random: Random, depth: int, *, in_union: bool = False) -> Any:
    choice = random.randrange(12 if depth else 7)
    if choice < 4:
        return random.choice(list(SAMPLES))
    if choice == 4:
        return {"type": "enum", "name": _name(random), "symbols": random.sample("ABCD", 2)}
    if choice == 5:
        return {"type": "fixed", "name": _name(random), "size": 2}
    if choice == 6 and not in_union:
        return {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}
    if choice in (7, 8):
        kind, key = random.choice([("array", "items"), ("map", "values")])
        return {"type": kind, key: _type(random, depth - 1)}
    if choice == 9 or in_union:
        return _record(random, max(depth - 1, 0))
    return list(
        {_kind(each): each for each in (_type(random, depth - 1, in_union=True) for _ in "123")}.values()
    )


def _objects(value: Any) -> list[dict[str, Any]]:
    if isinstance(value, dict):
        return [value, *_objects(list(value.values()))]
    return [found for each in value for found in _objects(each)] if isinstance(value, list) else []


def _change(random: Random, part: dict[str, Any]) -> None:
    if "scale" in part:
        part[random.choice(["scale", "precision"])] += random.choice([-1, 1])
    elif random.random() < 0.2:
        part["aliases"] = random.choice([[], [part["name"]]])
        part["name"] = _name(random)
    elif "fields" in part:
        part["fields"] = random.sample(
            [*part["fields"], _field(random, 1)], len(part["fields"]) + random.randrange(2)
        )
    elif "symbols" in part:
        part["symbols"] = random.sample("ABCD", random.randint(1, 4))
        part.pop("default", None)
        part |= random.choice([{}, {"default": part["symbols"][0]}])
    elif "size" in part:
        part["size"] += 1
    else:
        old, other = part["type"], _type(random, 0, in_union=True)
        part.pop("default", None)
        wider = [*old, other] if isinstance(old, list) else [other, old]
        part["type"] = random.choice([wider, other, random.choice(["long", "double", "string", "bytes"])])


def value(random: Random, schema: Any, names: dict[str, Any] | None = None) -> Any:
    """A value in fastavro's notation, in which a tuple selects a union's branch."""
    names = {} if names is None else names
    if isinstance(schema, list):
        branch = random.choice(schema)
        name = branch.get("name", branch["type"]) if isinstance(branch, dict) else branch
        is_named = name not in DEFAULTS
        return (f"shop.{name}" if is_named else name, value(random, branch, names))
    if isinstance(schema, str):
        return random.choice(SAMPLES[schema]) if schema in SAMPLES else value(random, names[schema], names)
    if schema["type"] == "record":
        names[schema["name"]] = schema
        return {each["name"]: value(random, each["type"], names) for each in schema["fields"]}
    if schema["type"] == "array":
        return [value(random, schema["items"], names) for _ in range(2)]
    if schema["type"] == "map":
        return {"key": value(random, schema["values"], names)}
    if schema["type"] == "enum":
        return random.choice(schema["symbols"])
    return bytes(schema["size"]) if "size" in schema else Decimal(1).scaleb(-schema["scale"])
