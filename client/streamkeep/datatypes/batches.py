"""Chooses the full column types for a sink, which sees all the records that it is about to write. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any

from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import TEXT, ColumnType, published_types
from streamkeep.datatypes.inference import DecimalChoice, Shape

Rows = Iterable[tuple[dict[str, Any], Sequence[tuple[str, bytes]]]]
"""The fields and the headers of records."""

_DECODED_ROWS = 1_000


def full_types(
    rows: Callable[[], Rows], choose_decimal: DecimalChoice | None = None
) -> dict[str, ColumnType]:
    """Return for each field the published or else the inferred type. It is text unless every value fits.

    `rows` is called twice, because decoded rows take too much memory to be kept.
    """
    shape, remaining = Shape(), iter(rows())
    while chunk := list(islice(remaining, _DECODED_ROWS)):
        published = {id(each): each for each in (published_types(headers) for _, headers in chunk)}
        shape.add_objects([fields for fields, _ in chunk], filter(None, published.values()))
    types = {name: member.column_type() for name, member in shape.members.items()}
    if choose_decimal:
        types = {
            it: shape.members[it].with_decimals(each, choose_decimal, (it,)) for it, each in types.items()
        }
    converters = {name: Conversion("known").to(each) for name, each in types.items()}
    for fields, _ in rows():
        for name, value in fields.items():
            try:
                if value is not None and name in converters:
                    converters[name](value)
            except CONVERSION_ERRORS:
                types[name] = TEXT
                del converters[name]
    return types
