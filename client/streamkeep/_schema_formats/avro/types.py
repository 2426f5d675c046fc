"""Avro's types as a graph, and which defaults they allow."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any

PRIMITIVES = frozenset({"null", "boolean", "int", "long", "float", "double", "bytes", "string"})
_INTEGER_BITS = {"int": 32, "long": 64}
_NOT_FINITE = ("NaN", "Infinity", "-Infinity")


@dataclass(eq=False, repr=False)
class Type:
    kind: str
    """A primitive's name, or record, enum, fixed, array, map or union."""
    attributes: dict[str, Any] = field(default_factory=dict)
    """The JSON object that defines the type."""
    name: str = ""
    """The full name of a record, an enum or a fixed."""
    aliases: list[str] = field(default_factory=list)
    """Full names."""
    members: list[Type] = field(default_factory=list)
    """A union's branches, or the one type of an array's items or a map's values."""
    fields: dict[str, Field] = field(default_factory=dict)

    @property
    def logical_type(self) -> str:
        """The logical type, or "" if there is none. The specification ignores an invalid one."""
        name, size = self.attributes.get("logicalType"), self.attributes.get("size")
        if not isinstance(name, str) or self.kind == "record":
            return ""
        is_invalid = (name == "decimal" and self.decimal_problem) or (name == "duration" and size != 12)
        return "" if is_invalid else name

    @property
    def decimal_problem(self) -> str:
        """Why the attributes are not those of a valid decimal, or ""."""
        precision, scale = self.attributes.get("precision", 0), self.attributes.get("scale", 0)
        if not (is_count(precision) and is_count(scale) and precision >= max(scale, 1)):
            return 'a decimal needs a positive "precision", and a "scale" from 0 up to that'
        if self.kind == "fixed" and precision > math.floor(math.log10(2) * (8 * self.attributes["size"] - 1)):
            return f"{self.attributes['size']} bytes cannot hold {precision} digits"
        return ""

    def __str__(self) -> str:
        if self.kind == "union":
            return f"[{', '.join(each.name or each.kind for each in self.members[:10])}]"
        return f"{self.kind} {self.name}".rstrip()


@dataclass(eq=False, repr=False)
class Field:
    name: str
    type: Type
    aliases: list[str]
    attributes: dict[str, Any]

    @property
    def has_valid_default(self) -> bool:
        return "default" in self.attributes and allows(self.type, self.attributes["default"])


def is_count(value: Any) -> bool:
    return type(value) is int and 0 <= value < 2**31


def allows(expected: Type, value: Any) -> bool:
    """Whether `value` is the JSON encoding of a default of this type."""
    if expected.kind == "union":
        return any(allows(branch, value) for branch in expected.members)
    if isinstance(value, list):
        return expected.kind == "array" and all(allows(expected.members[0], each) for each in value)
    if not isinstance(value, dict):
        return _allows_text(expected, value) if isinstance(value, str) else _allows_literal(expected, value)
    if expected.kind == "map":
        return all(allows(expected.members[0], each) for each in value.values())
    return expected.kind == "record" and all(
        allows(each.type, value[name]) if name in value else each.has_valid_default
        for name, each in expected.fields.items()
    )


def _allows_text(expected: Type, value: str) -> bool:
    if expected.kind == "enum":
        return value in expected.attributes["symbols"]
    if expected.kind in ("bytes", "fixed"):
        has_right_size = expected.kind == "bytes" or len(value) == expected.attributes["size"]
        return has_right_size and max(value, default="") <= "\xff"
    return expected.kind == "string" or (expected.kind in ("float", "double") and value in _NOT_FINITE)


def _allows_literal(expected: Type, value: float | None) -> bool:
    if value is None or isinstance(value, bool):
        return expected.kind == ("null" if value is None else "boolean")
    if bits := _INTEGER_BITS.get(expected.kind):
        return isinstance(value, int) and -(1 << bits - 1) <= value < 1 << bits - 1
    return expected.kind in ("float", "double")
