"""`enum` and `const` take 1 and 1.0 for one value, but draft 4's type integer tells them apart."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import Any

from streamkeep._schema_formats.json_schema.nodes import PLAIN_INTEGER, Node, kind_of

_MAX_SPELLINGS = 256
_MAX_EXACT = 2**53


def list_spellings(nodes: Sequence[Node]) -> str | None:
    """Make the nodes list every spelling of their values, if any of them can tell the difference.

    Returns the path of a node with a value that has too many.
    """
    if not any(PLAIN_INTEGER in each.values for each in nodes):
        return None
    for node in (each for each in nodes if "enum" in each.values):
        found = [_some_spellings(each) for each in node.values["enum"]]
        if any(len(each) > _MAX_SPELLINGS for each in found):
            return node.path
        node.values["enum"] = [spelling for each in found for spelling in each]
    return None


def _some_spellings(value: Any) -> list[Any]:
    return list(islice(_spellings(value), _MAX_SPELLINGS + 1))


def _spellings(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        yield from map(list, product(*map(_some_spellings, value)))
    elif isinstance(value, dict):
        yield from (dict(zip(value, each, strict=True)) for each in _spellings(list(value.values())))
    elif kind_of(value) == "integer":
        yield int(value)
        if isinstance(value, float) or abs(value) <= _MAX_EXACT:
            yield float(value)
    else:
        yield value
