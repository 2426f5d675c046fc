"""Proves that a reader's JSON schema accepts every value that a writer's allows.

Whatever cannot be proved is a problem. So a pair may be refused although it is compatible, but never the
other way round. The writer's keywords are facts that a proof may use or ignore; each of the reader's must
be proved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from streamkeep._schema_formats.json_schema.nodes import ANYTHING, KINDS, Node, are_same
from streamkeep._schema_formats.json_schema.restrictions import Restrictions
from streamkeep._schema_formats.json_schema.writers import Writer, exact, is_nothing
from streamkeep._schema_formats.json_text import excerpt
from streamkeep._schema_formats.model import MAX_PROBLEMS, Problem

_SIZE_UNITS = {"string": "Length", "array": "Items", "object": "Properties"}
_MAX_DISJOINT_DEPTH = 4


class Prover:
    def __init__(self) -> None:
        self._refuted: dict[tuple[Node, Writer], list[Problem]] = {}
        # In order: the goals that are being proved, and those proved on the assumption that these hold.
        self._assumed: dict[tuple[Node, Writer], None] = {}

    def problems(self, reader: Node, written: Iterable[Node]) -> list[Problem]:
        return self._prove(reader, Writer().narrowed(written))

    def _prove(self, reader: Node, writer: Writer) -> list[Problem]:
        """A goal that recurs is about a smaller value, so assuming it is induction on the value's size."""
        goal = (reader, writer)
        if goal in self._assumed:
            return []
        if goal in self._refuted:
            return self._refuted[goal]
        count = len(self._assumed)
        self._assumed[goal] = None
        if found := list(dict.fromkeys(islice(self._problems(reader, writer), MAX_PROBLEMS))):
            self._refuted[goal] = found
            while len(self._assumed) > count:
                self._assumed.popitem()
        return found

    def _problems(self, reader: Node, writer: Writer) -> Iterator[Problem]:
        if not writer.kinds or any(are_same(reader, node) for node in writer.nodes):
            return
        if writer.listed is not None:
            if refused := [value for value in writer.listed if not reader.accepts(value)]:
                yield Problem(reader.path, f"the writer allows {excerpt(refused)}, and the reader does not")
        elif not writer.choices:
            yield from self._by_kind(reader, writer)
        elif any(self._by_kind(reader, writer)):
            for branch in writer.branches():
                yield from self._prove(reader, branch)

    def _by_kind(self, reader: Node, writer: Writer) -> Iterator[Problem]:
        kinds = [kind for kind in KINDS if kind in writer.kinds and not _is_empty(writer.of_kind(kind))]
        if refused := [kind for kind in kinds if kind not in reader.kinds]:
            reason = f"the writer allows the type {', '.join(refused)}, and the reader does not"
            yield Problem(f"{reader.path}/type" if reader.kinds else reader.path, reason)
        for kind in (kind for kind in kinds if kind in reader.kinds):
            part = writer.of_kind(kind)
            if part.listed is not None:
                yield from self._prove(reader, part)
                continue
            if "enum" in reader.values:
                reason = (
                    f"the reader allows only {excerpt(reader.values['enum'])}, and the writer allows more"
                )
                yield Problem(reader.path, reason)
            yield from Restrictions(reader, part, self._prove).problems()
            yield from self._combinations(reader, part)

    def _combinations(self, reader: Node, writer: Writer) -> Iterator[Problem]:
        for schema in reader.each("allOf"):
            yield from self._prove(schema, writer)
        for keyword in ("anyOf", "oneOf"):
            if keyword in reader.children and not _is_shared(reader, writer, keyword):
                yield from self._choice(reader, writer, keyword)
        for schema in reader.each("not"):
            if not self._are_disjoint(schema, writer):
                yield Problem(schema.path, "the writer may allow a value that the reader excludes")
        if condition := reader.one("if"):
            yield from self._condition(condition, reader, writer)

    def _choice(self, reader: Node, writer: Writer, keyword: str) -> Iterator[Problem]:
        branches, attempts = reader.each(keyword), []
        for index, branch in enumerate(branches):
            attempts.append(self._prove(branch, writer))
            if attempts[-1]:
                continue
            for rival in branches[:index] + branches[index + 1 :] if keyword == "oneOf" else ():
                if not self._are_disjoint(rival, writer):
                    reason = f"a value may match both this and {branch.path}, which oneOf forbids; use anyOf"
                    yield Problem(rival.path, reason)
            return
        (kind,) = writer.kinds
        yield Problem(f"{reader.path}/{keyword}", f"no branch accepts every {kind} that the writer allows")
        close = [
            found
            for found, each in zip(attempts, branches, strict=True)
            if not self._are_disjoint(each, writer)
        ]
        yield from min(close, key=len, default=[])

    def _condition(self, condition: Node, reader: Node, writer: Writer) -> Iterator[Problem]:
        alike = [node for node in writer.nodes if any(are_same(condition, each) for each in node.each("if"))]
        if (then := reader.one("then")) and not self._are_disjoint(condition, writer):
            given = [condition, *(node.one("then") or ANYTHING for node in alike)]
            yield from self._prove(then, writer.narrowed(given))
        if (otherwise := reader.one("else")) and self._prove(condition, writer):
            yield from self._prove(otherwise, writer.narrowed(node.one("else") or ANYTHING for node in alike))

    def _are_disjoint(self, schema: Node, writer: Writer) -> bool:
        """Whether it is certain that none of the writer's values matches `schema`."""
        if _is_empty(writer.narrowed([schema])):
            return True
        if any(are_same(schema, each) for each in writer.excluded):
            return True
        alone = Writer(kinds=writer.kinds).narrowed([schema])
        if any(not self._prove(each, alone) for each in writer.excluded):
            return True
        return any(not self._prove(each, writer) for each in schema.each("not"))


def _is_shared(reader: Node, writer: Writer, keyword: str) -> bool:
    """Whether the writer has the same branches."""
    mine = Node("", children={keyword: reader.children[keyword]})
    return any(are_same(mine, Node("", children={keyword: node.named(keyword)})) for node in writer.nodes)


def _is_empty(writer: Writer, depth: int = 0) -> bool:
    """Whether it is certain that there is no such value."""
    if writer.listed is not None:
        return not writer.listed
    if all(_has_contradiction(writer.of_kind(kind), kind, depth) for kind in writer.kinds):
        return True
    can_split = bool(writer.choices) and depth < _MAX_DISJOINT_DEPTH
    return can_split and all(_is_empty(branch, depth + 1) for branch in writer.branches())


def _has_contradiction(writer: Writer, kind: str, depth: int) -> bool:
    if kind in ("integer", "number"):
        return _has_no_number(writer, kind)
    if kind not in _SIZE_UNITS:
        return not writer.listed
    least, greatest = writer.size(_SIZE_UNITS[kind])
    if least > greatest or kind != "object":
        return least > greatest
    parts = [writer.for_property(name) for name in sorted(writer.required)]
    if depth >= _MAX_DISJOINT_DEPTH:
        return any(map(is_nothing, parts))
    return any(_is_empty(Writer().narrowed(schemas), depth + 1) for schemas in parts)


def _has_no_number(writer: Writer, kind: str) -> bool:
    if kind == "number" and any(exact(step).denominator == 1 for step in writer.values("multipleOf")):
        return True
    low, high = writer.bound("minimum"), writer.bound("maximum")
    if low is None or high is None:
        return False
    return low[0] >= -high[0] if low[1] or high[1] else low[0] > -high[0]
