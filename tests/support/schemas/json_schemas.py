"""Random JSON schemas, changes to them, and values. Few names and numbers are used, so that they collide."""

from __future__ import annotations

import copy
import json
from random import Random
from typing import Any

DRAFT_7 = "http://json-schema.org/draft-07/schema#"
DRAFT_2020 = "https://json-schema.org/draft/2020-12/schema"
CHOICES = ["allOf", "anyOf", "oneOf"]
NAMES = ["a", "b", "ab", "c"]
SCALARS = [None, True, False, -1, 0, 1, 2, 3, 4, 0.5, 1.5, 2.5, "", "a", "b", "ab", "abc"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
GROUPS = {
    "number": "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf",
    "string": "minLength maxLength pattern",
    "array": "items items prefixItems additionalItems minItems maxItems uniqueItems contains minContains "
    "maxContains unevaluatedItems",
    "object": "properties properties properties required additionalProperties additionalProperties "
    "patternProperties minProperties maxProperties propertyNames dependencies dependentRequired "
    "dependentSchemas unevaluatedProperties",
    "any": "type enum const allOf anyOf anyOf oneOf oneOf not if then else $ref",
}


def pair(random: Random) -> tuple[str, str]:
    """A schema and a changed one. Either may be invalid."""
    draft = random.choice([DRAFT_7, DRAFT_2020])
    old = {"$schema": draft, **_object(random, 2), "definitions": {"part": _object(random, 1)}}
    new = copy.deepcopy(old)
    for _ in range(random.randint(1, 2)):
        part = random.choice([new, *_subschemas(new)])
        keys = [key for key in part if key not in ("$schema", "definitions")]
        key = random.choice(keys or ["type"])
        action = random.randrange(5)
        if action == 0:
            part.pop(key, None)
        elif action == 1:
            part |= _object(random, 1)
        elif action == 2 and key in CHOICES and key in part:
            part[random.choice(CHOICES)] = [*part.pop(key), _schema(random, 1)][random.randrange(2) :]
        elif action == 2 and isinstance(part.get("properties"), dict):
            part["properties"][random.choice(NAMES)] = _schema(random, 1)
        else:
            part[key] = _argument(random, key, 1)
    return json.dumps(old), json.dumps(new)


def _subschemas(schema: dict[str, Any]) -> list[dict[str, Any]]:
    found = []
    for key, each in schema.items():
        if key in ("properties", "patternProperties", "definitions", "dependentSchemas"):
            found += each.values()
        elif not key.startswith("depend"):
            found += each if isinstance(each, list) else [each]
    return [part for each in found if isinstance(each, dict) for part in (each, *_subschemas(each))]


def _schema(random: Random, depth: int) -> Any:
    if depth < 0:
        return random.choice([True, False, *({"type": each} for each in TYPES)])
    return _object(random, depth) if random.random() < 0.85 else False


def _object(random: Random, depth: int) -> dict[str, Any]:
    group = random.choice([*GROUPS, "object", "any"])
    keys = random.choices(GROUPS[group].split(), k=random.randint(1, 3))
    schema = {key: _argument(random, key, depth) for key in keys}
    if group != "any" and random.random() < 0.8:
        schema["type"] = random.choice(["integer", "number"]) if group == "number" else group
    return schema


def _argument(random: Random, key: str, depth: int) -> Any:
    def schema() -> Any:
        return _schema(random, depth - random.randint(1, 2))

    names = random.sample(NAMES, random.randint(1, 2))
    plain = {
        "type": random.sample(TYPES, random.randint(1, 3)),
        "enum": random.sample(SCALARS, 3),
        "const": random.choice(SCALARS),
        "multipleOf": random.choice([0.5, 1, 2]),
        "pattern": random.choice(["^a", "b$"]),
        "uniqueItems": random.random() < 0.7,
        "required": names,
        "dependentRequired": {random.choice(NAMES): names},
        "$ref": random.choice(["#", "#/definitions/part", "#/definitions/part"]),
    }
    if key in plain:
        return plain[key]
    if key.lower().endswith(("minimum", "maximum")):
        return random.choice([0, 0.5, 1, 2, 2.5])
    if key.startswith(("min", "max")):
        return random.randint(0, 2)
    if key in ("properties", "dependentSchemas", "dependencies"):
        return {
            name: names if key == "dependencies" and random.random() < 0.5 else schema() for name in names
        }
    if key == "patternProperties":
        return {pattern: schema() for pattern in random.sample(["^a", "^b", "b$"], random.randint(1, 2))}
    if key.endswith(("Of", "prefixItems")) or (key == "items" and random.random() < 0.3):
        return [schema() for _ in range(random.randint(1, 3))]
    if key == "items":  # jsonschema fails on `additionalItems` beside a boolean `items`.
        return {"allOf": [found]} if isinstance(found := schema(), bool) else found
    return False if key == "additionalProperties" and random.random() < 0.5 else schema()


def values(random: Random, count: int) -> list[Any]:
    return SCALARS + [_container(random, 2) for _ in range(count)]


def _container(random: Random, depth: int) -> Any:
    def member() -> Any:
        return _container(random, depth - 1) if depth and random.random() < 0.25 else random.choice(SCALARS)

    size = random.choice([0, 1, 1, 1, 2, 2, 3])
    if random.random() < 0.4:
        return [member() for _ in range(size)]
    return {name: member() for name in random.sample([*NAMES, "other"], size)}
