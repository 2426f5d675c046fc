"""Writes published decimals to JSON Lines as numbers, since readers sort strings as text. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from itertools import groupby
from typing import Any

import msgspec

from streamkeep.connect import Record
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.records import headers_of
from streamkeep.datatypes.declarations import JSON, TEXT, ColumnType, published_types
from streamkeep.datatypes.field_changes import FieldPath

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_DOUBLE_DIGITS = 15


def publishes_decimals(records: Sequence[Record]) -> bool:
    types = {each for each, _ in groupby(map(published_types, headers_of(records)))}
    return any(each.contains("decimal") for each in types if each)


class JsonDecimals:
    """Notes in `folder` which parts it makes numbers. Columns declared as text or JSON are left alone."""

    def __init__(self, folder: FolderColumns, declared: Mapping[str, ColumnType]) -> None:
        self._folder = folder
        self._as_they_are = [name for name, each in declared.items() if each in (TEXT, JSON)]
        self._declared = declared

    def as_numbers(self, rows: list[dict[str, Any]], published: ColumnType) -> list[dict[str, Any]]:
        """Take rows and types with the folder's names. Raises ValueError for a string that is no number."""
        kept = {self._folder.column_path((name,))[0] for name in self._as_they_are}
        types = {it: each for it, each in published.members.items() if each.contains("decimal")}
        types = {name: each for name, each in types.items() if name not in kept}
        return [self._object(row, types, ()) for row in rows] if types else rows

    def _object(
        self, fields: dict[str, Any], types: Mapping[str, ColumnType], path: FieldPath
    ) -> dict[str, Any]:
        return fields | {it: self._value(fields[it], types[it], (*path, it)) for it in types if it in fields}

    def _value(self, value: Any, published: ColumnType, path: FieldPath) -> Any:
        if published.kind == "decimal" and isinstance(value, str):
            return self._number(value, published, path)
        if published.kind == "list" and isinstance(value, list):
            return [self._value(each, published.children[-1], path) for each in value]
        if published.kind == "map" and isinstance(value, dict):
            return {key: self._value(each, published.children[-1], path) for key, each in value.items()}
        return self._object(value, published.members, path) if isinstance(value, dict) else value

    def _number(self, text: str, published: ColumnType, path: FieldPath) -> str | msgspec.Raw:
        if self._folder.has_earlier_files and path not in self._folder.numbers:
            return text
        if not (number := _NUMBER.fullmatch(text)):
            raise _unfit(path, "is no JSON number, such as NaN")
        # A reader that samples only integers would round the later values.
        if not any(number.groups()) and (published.size is None or published.size[1] > 0):
            text += ".0"
        if not _is_read_exactly(text) and (path[0],) not in self._declared_columns():
            raise _unfit(path, "readers would round to a double", can_be_number=len(path) == 1)
        self._folder.numbers.add(path)
        return msgspec.Raw(text)

    def _declared_columns(self) -> list[FieldPath]:
        return [self._folder.column_path((name,)) for name in self._declared]


def _is_read_exactly(number: str) -> bool:
    """DuckDB, pandas and Polars take a number for a 64-bit integer, or else for a double."""
    if len(number) <= _DOUBLE_DIGITS:
        return True
    exact = Decimal(number)
    return (
        -(2**63) <= exact < 2**63 if number.lstrip("-").isdigit() else exact == Decimal(repr(float(number)))
    )


def _unfit(path: FieldPath, why: str, *, can_be_number: bool = False) -> ValueError:
    column = json.dumps(path[0], ensure_ascii=False)
    as_number = f'. To write numbers with all their digits anyway, set `columns = {{ {column} = "double" }}`'
    return ValueError(
        f"the field {'.'.join(path)!r} has a decimal that {why}. To write its values as strings, which "
        f'queries must cast, set `columns = {{ {column} = "text" }}`{as_number if can_be_number else ""}'
    )
