"""Lists what each string in a JSON schema stands for, such as a date or bytes. No I/O."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator

from streamkeep._schema_formats.json_schema.nodes import Node, edges
from streamkeep._schema_formats.meanings import Meanings, Slot

_TYPED_FORMATS = ("date-time", "date", "time", "duration", "uuid")
"""The formats that make a string another type of value. Others, such as `email`, only restrict text."""
_COMBINATIONS = frozenset({"allOf", "anyOf", "oneOf"})
_MAX_PLACES = 20_000
"""Definitions that refer to each other can expand exponentially. The outermost places are listed."""


def meanings_of(root: Node) -> Meanings:
    slots = []
    pending = deque([("", frozenset([root]), frozenset[frozenset[Node]]())])
    for _ in range(_MAX_PLACES):
        if not pending:
            break
        path, schemas, outer = pending.popleft()
        nodes = _combined(schemas)
        if meaning := _meaning(nodes):
            label = f"the string at {path or '/'}"
            slots.append(Slot([path], label, meaning, "add a property with another name instead"))
        if schemas not in outer:
            parts = defaultdict(set)
            for step, part in _parts(nodes):
                parts[step].add(part)
            pending += ((f"{path}/{it}", frozenset(parts[it]), outer | {schemas}) for it in sorted(parts))
    return Meanings(slots)


def _combined(schemas: frozenset[Node]) -> list[Node]:
    """Return these schemas, and those that they apply to the same value."""
    nodes, seen = list(schemas), set(schemas)
    for node in nodes:
        for each in edges(node, _COMBINATIONS):
            if each not in seen:
                seen.add(each)
                nodes.append(each)
    return nodes


def _parts(nodes: list[Node]) -> Iterator[tuple[str, Node]]:
    for node in nodes:
        yield from node.named("properties").items()
        yield from ((f"[{index}]", each) for index, each in node.named("prefixItems").items())
        yield from (("[]", each) for each in node.each("items"))
        yield from (("{}", each) for each in node.each("additionalProperties"))


def _meaning(nodes: list[Node]) -> str:
    """Return "" if the schemas declare no string, or strings of several meanings."""
    strings = [each for each in nodes if "string" in each.kinds and isinstance(each.source, dict)]
    if not any("type" in each.source for each in strings):
        return ""
    found = {f"a {name}" for each in strings if (name := each.values.get("format")) in _TYPED_FORMATS}
    found |= {f"bytes in {name}" for each in strings if (name := each.source.get("contentEncoding"))}
    return "" if len(found) > 1 else next(iter(found), "plain text")
