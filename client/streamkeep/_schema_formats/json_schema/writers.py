"""What is certain about the values that a writer may write."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cached_property
from typing import Any

from streamkeep._schema_formats.json_schema.nodes import KINDS, Node, kind_of

_FEW_VALUES: dict[str, list[Any]] = {"null": [None], "boolean": [False, True]}

Bound = tuple[Fraction, bool]
"""A lower bound, and whether it is exclusive. Upper bounds are negated, so that greater is always tighter."""


@dataclass(frozen=True)
class Writer:
    """The values of the given `kinds` that match all of `nodes`, and none of `excluded`."""

    nodes: tuple[Node, ...] = ()
    kinds: frozenset[str] = frozenset(KINDS)
    excluded: tuple[Node, ...] = ()
    choices: tuple[tuple[Node, str], ...] = ()
    """Each `anyOf` and `oneOf` among the nodes for which no branch is among them yet."""

    def narrowed(self, schemas: Iterable[Node]) -> Writer:
        """The values that also match `schemas`."""
        nodes, kinds = dict.fromkeys(self.nodes), self.kinds
        excluded, choices = list(self.excluded), list(self.choices)
        pending = list(schemas)
        while pending:
            if (node := pending.pop()) not in nodes:
                nodes[node] = None
                kinds &= node.kinds
                pending += node.each("allOf")
                excluded += node.each("not")
                choices += [(node, keyword) for keyword in ("anyOf", "oneOf") if keyword in node.children]
        if any(not each.values and not each.children and each.kinds >= kinds for each in excluded):
            kinds = frozenset()
        return Writer(tuple(nodes), kinds, tuple(excluded), tuple(choices))

    def of_kind(self, kind: str) -> Writer:
        return replace(self, kinds=self.kinds & {kind})

    def branches(self) -> list[Writer]:
        """Split the values by the first of the `choices`."""
        (node, keyword), *rest = self.choices
        found = []
        for branch in node.each(keyword):
            rivals = [each for each in node.each("oneOf") if each is not branch] if keyword == "oneOf" else []
            found.append(
                Writer(self.nodes, self.kinds, (*self.excluded, *rivals), tuple(rest)).narrowed([branch])
            )
        return found

    def values(self, keyword: str) -> list[Any]:
        return [node.values[keyword] for node in self.nodes if keyword in node.values]

    def each(self, keyword: str) -> list[Node]:
        return [child for node in self.nodes for child in node.each(keyword)]

    def for_property(self, name: str) -> list[Node]:
        return [each for node in self.nodes for each in node.for_property(name, if_unsure=False)]

    def for_item(self, index: int) -> list[Node]:
        return [each for node in self.nodes for each in node.for_item(index)]

    @cached_property
    def listed(self) -> list[Any] | None:
        """Every value, if they can be listed."""
        if enums := self.values("enum"):
            values = [each for each in min(enums, key=len) if kind_of(each) in self.kinds]
        elif self.kinds <= _FEW_VALUES.keys():
            values = [each for kind in sorted(self.kinds) for each in _FEW_VALUES[kind]]
        else:
            return None
        values = [each for each in values if all(node.accepts(each) is not False for node in self.nodes)]
        return [each for each in values if not any(node.accepts(each) for node in self.excluded)]

    @cached_property
    def required(self) -> frozenset[str]:
        return frozenset(name for names in self.values("required") for name in names)

    @cached_property
    def possible_names(self) -> list[str] | None:
        """The properties that an object may have, or None if it is open."""
        for node in self.nodes:
            if is_nothing(node.each("additionalProperties")) and not node.named("patternProperties"):
                return [name for name in node.named("properties") if not is_nothing(self.for_property(name))]
        return None

    def size(self, unit: str) -> tuple[float, float]:
        """The least and the greatest `Length` of a string, or number of `Items` or `Properties`."""
        least, greatest = self.values(f"min{unit}"), self.values(f"max{unit}")
        if unit == "Properties":
            least.append(len(self.required))
            greatest += [] if self.possible_names is None else [len(self.possible_names)]
        elif unit == "Items":
            indexes = range(max((len(node.named("prefixItems")) for node in self.nodes), default=0) + 1)
            greatest += [index for index in indexes if is_nothing(self.for_item(index))]
        return max(least, default=0), min(greatest, default=math.inf)

    def bound(self, side: str) -> Bound | None:
        """The tightest `minimum` or `maximum` of a number."""
        return max((each for node in self.nodes for each in bounds_of(node, side, self.kinds)), default=None)


def bounds_of(node: Node, side: str, kinds: frozenset[str]) -> list[Bound]:
    found = []
    for keyword, is_exclusive in ((side, False), (f"exclusive{side.title()}", True)):
        if keyword in node.values:
            limit = exact(node.values[keyword]) * (1 if side == "minimum" else -1)
            least_integer = math.floor(limit) + 1 if is_exclusive else math.ceil(limit)
            found.append((limit, is_exclusive) if "number" in kinds else (Fraction(least_integer), False))
    return found


def exact(number: float) -> Fraction:
    """The decimal number that the author wrote, and not its binary approximation."""
    return Fraction(repr(number))


def is_nothing(schemas: list[Node]) -> bool:
    """Whether it is plain that no value matches all of `schemas`."""
    return bool(schemas) and not Writer().narrowed(schemas).kinds
