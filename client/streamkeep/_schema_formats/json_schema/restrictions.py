"""Checks the reader's keywords for one kind of value against what the writer guarantees."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from streamkeep._schema_formats.json_schema.nodes import ANYTHING, PLAIN_INTEGER, Node, are_same
from streamkeep._schema_formats.json_schema.writers import Writer, bounds_of, exact, is_nothing
from streamkeep._schema_formats.json_text import excerpt
from streamkeep._schema_formats.model import Problem

_LITERAL_PREFIX = re.compile(r"\^((?:[\w-](?![*?{]))*)[^|]*", re.ASCII)


@dataclass(frozen=True)
class Restrictions:
    """`writer` has one kind of value. `prove` compares a schema that a keyword holds."""

    reader: Node
    writer: Writer
    prove: Callable[[Node, Writer], list[Problem]]

    def problems(self) -> Iterator[Problem]:
        (kind,) = self.writer.kinds
        if kind in ("integer", "number"):
            yield from self._number()
        elif kind == "string":
            yield from self._size("Length")
            yield from self._unchanged("pattern", "format")
        elif kind == "array":
            yield from self._array()
        elif kind == "object":
            yield from self._object()

    def _number(self) -> Iterator[Problem]:
        for side in ("minimum", "maximum"):
            needed = max(bounds_of(self.reader, side, self.writer.kinds), default=None)
            given = self.writer.bound(side)
            if needed is not None and (given is None or given < needed):
                keyword = side if side in self.reader.values else f"exclusive{side.title()}"
                yield self._problem(keyword, f"the writer allows numbers beyond the reader's {side}")
        if PLAIN_INTEGER in self.reader.values and not self.writer.values(PLAIN_INTEGER):
            yield self._problem("type", "the writer allows integers such as 1.0, and draft 4 does not")
        if "multipleOf" in self.reader.values:
            steps = self.writer.values("multipleOf") + ([1] if "integer" in self.writer.kinds else [])
            if all(exact(step) % exact(self.reader.values["multipleOf"]) for step in steps):
                yield self._stricter("multipleOf")

    def _size(self, unit: str) -> Iterator[Problem]:
        least, greatest = self.writer.size(unit)
        if least < self.reader.values.get(f"min{unit}", least):
            yield self._stricter(f"min{unit}")
        if greatest > self.reader.values.get(f"max{unit}", greatest):
            yield self._stricter(f"max{unit}")

    def _unchanged(self, *keywords: str) -> Iterator[Problem]:
        for keyword in keywords:
            if keyword in self.reader.values and self.reader.values[keyword] not in self.writer.values(
                keyword
            ):
                yield self._stricter(keyword)

    def _array(self) -> Iterator[Problem]:
        yield from self._size("Items")
        _, greatest = self.writer.size("Items")
        if (
            self.reader.values.get("uniqueItems")
            and greatest > 1
            and not any(self.writer.values("uniqueItems"))
        ):
            yield self._stricter("uniqueItems")
        positions = max(len(node.named("prefixItems")) for node in (self.reader, *self.writer.nodes)) + 1
        for index in range(int(min(positions, greatest))):
            for schema in self.reader.for_item(index):
                yield from self._part(schema, self.writer.for_item(index))
        if (wanted := self.reader.one("contains")) and not any(
            self._contains(wanted, node) for node in self.writer.nodes
        ):
            yield self._problem("contains", "the writer's arrays need not contain what the reader's must")
        yield from self._not_comparable("unevaluatedItems")

    def _contains(self, wanted: Node, node: Node) -> bool:
        given, limits = node.one("contains"), self.reader.values
        if given is None or node.values.get("minContains", 1) < limits.get("minContains", 1):
            return False
        if "maxContains" not in limits:
            return not self._part(wanted, [given])
        is_bounded = "maxContains" in node.values and node.values["maxContains"] <= limits["maxContains"]
        return is_bounded and are_same(wanted, given)

    def _object(self) -> Iterator[Problem]:
        yield from self._size("Properties")
        for name in self.reader.values.get("required", ()):
            if name not in self.writer.required:
                yield self._problem(
                    "required", f"the reader requires {excerpt(name)}, and the writer does not"
                )
        nodes = (self.reader, *self.writer.nodes)
        for name in dict.fromkeys(name for node in nodes for name in node.named("properties")):
            yield from self._property(name)
        for pattern, schema in self.reader.named("patternProperties").items():
            yield from self._unnamed_properties(schema, pattern)
        for schema in self.reader.each("additionalProperties"):
            yield from self._unnamed_properties(schema, None)
        yield from self._dependencies()
        for schema in self.reader.each("propertyNames"):
            names = self.writer.possible_names
            if names is None or not all(schema.accepts(name) for name in names):
                yield from self.prove(
                    schema, Writer().of_kind("string").narrowed(self.writer.each("propertyNames"))
                )
        yield from self._not_comparable("unevaluatedProperties")

    def _property(self, name: str) -> Iterator[Problem]:
        written = self.writer.for_property(name)
        for schema in self.reader.for_property(name, if_unsure=True):
            found = self._part(schema, written)
            if found and not schema.kinds:
                yield Problem(schema.path, f"the writer may write {excerpt(name)}, which the reader forbids")
            elif found and all(each.source is True for each in written):
                yield Problem(
                    schema.path,
                    f"the writer's object is open, so {excerpt(name)} may have any value; properties can be "
                    'added only to an object with "additionalProperties": false',
                )
            else:
                yield from found

    def _unnamed_properties(self, schema: Node, pattern: str | None) -> list[Problem]:
        """Compare the unlisted properties that match `pattern`, or else none of the reader's patterns."""
        attempts = []
        for node in self.writer.nodes or [ANYTHING]:
            patterns = node.named("patternProperties")
            if pattern in patterns:
                written = [patterns[pattern]]
            else:
                written = [node.one("additionalProperties") or ANYTHING]
                written += [each for other, each in patterns.items() if self._may_overlap(pattern, other)]
            attempts.append([problem for each in written for problem in self._part(schema, [each])])
        found = min(attempts, key=len)
        if found and not schema.kinds:
            return [
                Problem(schema.path, "the writer may write additional properties that the reader forbids")
            ]
        return found

    def _may_overlap(self, pattern: str | None, written: str) -> bool:
        if pattern is None:
            return written not in self.reader.named("patternProperties")
        one, other = _LITERAL_PREFIX.fullmatch(pattern), _LITERAL_PREFIX.fullmatch(written)
        return not (one and other) or one[1].startswith(other[1]) or other[1].startswith(one[1])

    def _dependencies(self) -> Iterator[Problem]:
        for name, needed in self.reader.values.get("dependentRequired", {}).items():
            given = [
                each for known in self.writer.values("dependentRequired") for each in known.get(name, ())
            ]
            missing = sorted(set(needed) - {name, *given, *self.writer.required})
            if missing and not is_nothing(self.writer.for_property(name)):
                reason = (
                    f"with {excerpt(name)} the reader requires {excerpt(missing)}, and the writer does not"
                )
                yield Problem(self.reader.path, reason)
        for name, schema in self.reader.named("dependentSchemas").items():
            if not is_nothing(self.writer.for_property(name)):
                known = [node.named("dependentSchemas") for node in self.writer.nodes]
                yield from self.prove(
                    schema, self.writer.narrowed(each[name] for each in known if name in each)
                )

    def _not_comparable(self, keyword: str) -> Iterator[Problem]:
        if (schema := self.reader.one(keyword)) and self._part(schema, []):
            yield self._problem(
                keyword, f"an object or array with {keyword} beside other schemas must not change"
            )

    def _part(self, schema: Node, written: list[Node]) -> list[Problem]:
        return self.prove(schema, Writer().narrowed(written))

    def _stricter(self, keyword: str) -> Problem:
        given = self.writer.values(keyword)
        theirs = f"the writer's is {excerpt(given[0])}" if given else "the writer has none"
        return self._problem(
            keyword, f"the reader's {keyword} is {excerpt(self.reader.values[keyword])}, and {theirs}"
        )

    def _problem(self, keyword: str, reason: str) -> Problem:
        return Problem(f"{self.reader.path}/{keyword}", reason)
