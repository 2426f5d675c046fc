"""Sorts the sets in a pydantic model's JSON.

A set's own order differs between processes, which would send equal keys to different partitions.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

from pydantic import BaseModel, RootModel
from pydantic_core import from_json, to_json

Fields: TypeAlias = Mapping[type, Iterable[tuple[str, str]]]
"""For some models, the only fields that can contain a set, each with its name in JSON."""


def with_sorted_sets(model: BaseModel, data: bytes, fields: Fields) -> bytes:
    """`data` is the JSON that pydantic has written for the model."""
    written = from_json(data)
    _sort_sets(model, written, fields)
    return to_json(written)


def _sort_sets(value: Any, written: Any, fields: Fields) -> None:
    if type(written) not in (list, dict):
        return
    if type(value) in fields:
        for name, alias in fields[type(value)]:
            _sort_sets(vars(value).get(name), written.get(alias), fields)
    elif isinstance(value, RootModel):
        _sort_sets(value.root, written, fields)
    else:
        for part, written_part in _parts(value, written):
            _sort_sets(part, written_part, fields)
        if isinstance(value, set | frozenset) and isinstance(written, list):
            written.sort(key=_rank)


def _parts(value: Any, written: list[Any] | dict[str, Any]) -> Iterable[tuple[Any, Any]]:
    """Pair each part of a value with its JSON. A custom serializer may have written anything."""
    if isinstance(written, list):
        is_collection = isinstance(value, list | tuple | deque | set | frozenset)
        return zip(value, written, strict=False) if is_collection else ()
    if isinstance(value, BaseModel):
        fields = type(value).model_fields.items()
        return [(vars(value).get(name), written.get(it.serialization_alias or name)) for name, it in fields]
    if dataclasses.is_dataclass(value):
        return [(getattr(value, each.name), written.get(each.name)) for each in dataclasses.fields(value)]
    return zip(value.values(), written.values(), strict=False) if isinstance(value, Mapping) else ()


def _rank(item: Any) -> tuple[int, Any]:
    if isinstance(item, int | float):
        return 0, item
    return (1, item) if isinstance(item, str) else (2, to_json(item))
