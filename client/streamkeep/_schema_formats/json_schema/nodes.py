"""JSON schemas as a graph, in which every draft has the same keywords and references are edges."""

from __future__ import annotations

import re
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

KINDS = ("null", "boolean", "integer", "number", "string", "array", "object")
"""Every value is of exactly one kind: here, a number is one that is not an integer."""

PLAIN_INTEGER = "plainInteger"
"""A keyword of our own for the type integer of draft 4, which unlike later drafts excludes 1.0."""

IN_PLACE = frozenset({"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas"})
"""The keywords whose schemas apply to the value itself, and not to a part of it."""


@dataclass(eq=False, repr=False)
class Node:
    """A schema. The keywords are those of 2020-12, and only those that restrict values."""

    path: str
    source: Any = True
    accepts: Callable[[Any], bool | None] = lambda _: True
    """Validates a value. None means that jsonschema cannot tell, as with a pattern that Python lacks."""
    kinds: frozenset[str] = frozenset(KINDS)
    values: dict[str, Any] = field(default_factory=dict)
    """The keywords that hold plain values. `const` appears as `enum`."""
    children: dict[str, dict[Any, Node]] = field(default_factory=dict)
    """The keywords that hold schemas, by name or position. `$ref` appears in `allOf`."""

    def one(self, keyword: str) -> Node | None:
        return self.named(keyword).get(0)

    def each(self, keyword: str) -> list[Node]:
        return list(self.named(keyword).values())

    def named(self, keyword: str) -> dict[Any, Node]:
        return self.children.get(keyword, {})

    def for_item(self, index: int) -> list[Node]:
        """The schemas that an array's item must match."""
        prefix = self.named("prefixItems")
        return [prefix[index]] if index in prefix else self.each("items")

    def for_property(self, name: str, *, if_unsure: bool) -> list[Node]:
        """The schemas that a property must match. `if_unsure` includes those that only may apply."""
        found = [self.named("properties")[name]] if name in self.named("properties") else []
        doubtful = []
        for pattern, schema in self.named("patternProperties").items():
            compiled = compile_pattern(pattern)
            if isinstance(compiled, re.error):
                doubtful.append(schema)
            elif compiled.search(name):
                found.append(schema)
        if doubtful and not if_unsure:
            return found
        return (found or self.each("additionalProperties")) + doubtful


ANYTHING = Node("#")


def compile_pattern(pattern: str) -> re.Pattern[str] | re.error:
    with warnings.catch_warnings(action="ignore"):
        try:
            return re.compile(pattern)
        except re.error as error:
            return error
        except OverflowError as error:
            return re.error(str(error))


def kind_of(value: Any) -> str:
    if isinstance(value, float):
        return "integer" if value.is_integer() else "number"
    kinds = {type(None): "null", bool: "boolean", int: "integer", str: "string", list: "array"}
    return kinds.get(type(value), "object")


def are_same(first: Node, second: Node) -> bool:
    """Whether two schemas differ at most in annotations, and in where their parts are defined."""
    pending, seen = [(first, second)], set()
    while pending:
        pair = one, other = pending.pop()
        if pair in seen:
            continue
        seen.add(pair)
        if one.kinds != other.kinds or one.children.keys() != other.children.keys():
            return False
        if _comparable(one.values) != _comparable(other.values):
            return False
        for keyword, children in one.children.items():
            if children.keys() != other.children[keyword].keys():
                return False
            pending += [(child, other.children[keyword][key]) for key, child in children.items()]
    return True


def _comparable(value: Any) -> Any:
    """In Python, unlike in JSON, true equals 1."""
    if isinstance(value, dict):
        return {key: _comparable(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_comparable(each) for each in value]
    return (value,) if isinstance(value, bool) else value


def edges(node: Node, keywords: frozenset[str] | None = None) -> Iterator[Node]:
    for keyword, children in node.children.items():
        if keywords is None or keyword in keywords:
            yield from children.values()
