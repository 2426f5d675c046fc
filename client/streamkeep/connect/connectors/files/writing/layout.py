"""Validates a batch of records, and determines their output folders and columns. No I/O.

Decoded rows take many times the memory of their records. They are therefore not kept, and are decoded again
when their file is written.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.files.writing.paths import Level, folder_of
from streamkeep.connect.records import JsonKey
from streamkeep.connect.schemas import registry_hint
from streamkeep.datatypes.batches import full_types
from streamkeep.datatypes.columns import (
    CONVERSION_ERRORS,
    common_type,
    converter,
    kind_of,
)
from streamkeep.datatypes.declarations import TEXT, ColumnType, parse_type
from streamkeep.datatypes.inference import DecimalChoice
from streamkeep.datatypes.times import TimeFormats, format_of, iso_text, time_of_ms
from streamkeep.datatypes.values import decode, decode_object
from streamkeep_common.settings.moments import TimeError

MAX_COLUMNS = 1_000
_MAX_DEPTH = 200
_NOT_IN_PARQUET = ("duration", "interval")
_METADATA = {
    "_key": "text",
    "_partition": "integer",
    "_offset": "integer",
    "_timestamp": "timestamp",
    "_deleted": "boolean",
}


class Contents(NamedTuple):
    """The contents of the files that a sink is about to write: the records grouped by output folder, with one
    file per folder, and the column types that all these files share.
    """

    folders: dict[str, list[Record]]
    columns: Mapping[str, ColumnType | str]


class Layout:
    """Converts records to rows and assigns them to folders. `tabular` is true for CSV and Parquet."""

    def __init__(
        self,
        partition_by: Sequence[str],
        columns: Mapping[str, str],
        *,
        metadata: bool,
        tabular: bool,
        time_formats: TimeFormats = None,
    ) -> None:
        for name, column_type in columns.items():
            if parse_type(column_type).contains(*_NOT_IN_PARQUET):
                raise ValueError(f"columns: files have no type for durations; declare {name!r} as text")
        self._levels = [Level(text, time_formats) for text in partition_by]
        self._converters = {
            name: converter(column_type, format_of(time_formats, name))
            for name, column_type in columns.items()
        }
        self._declared = dict(columns)
        self._metadata = _METADATA if metadata else {}
        self._tabular = tabular

    def arrange(self, records: Sequence[Record], choose_decimal: DecimalChoice | None = None) -> Contents:
        """Group the records by output folder, and infer the column types: full types if `choose_decimal` is
        given, and otherwise basic ones.

        Raises Rejected for the first invalid record, together with all others that are invalid for the same
        reason.
        """
        folders, rejected = defaultdict(list), defaultdict(list)
        kinds: defaultdict[str, set[str]] = defaultdict(set, {name: set() for name in self._declared})
        for index, record in enumerate(records):
            try:
                row = self.row(record)
                self._check(record, row)
                folders[folder_of(self._levels, row, record.timestamp_ms)].append(record)
                if self._tabular:
                    _add_kinds(kinds, row)
            except ValueError as error:
                rejected[str(error)].append(index)
        if rejected:
            cause = next(iter(rejected))
            raise Rejected(cause, *rejected[cause])
        inferred = {name: common_type(each) for name, each in kinds.items() if name not in self._metadata}
        full = self._full_types(records, choose_decimal) if choose_decimal else {}
        return Contents(folders, {**inferred, **full, **self._declared, **self._metadata})

    def _full_types(self, records: Sequence[Record], choose: DecimalChoice) -> dict[str, ColumnType]:
        types = full_types(
            lambda: ((decode_object(it.value), it.headers) for it in records if it.value), choose
        )
        return {name: TEXT if each.contains(*_NOT_IN_PARQUET) else each for name, each in types.items()}

    def row(self, record: Record) -> dict[str, Any]:
        """Return the record's fields as a dict, with the metadata columns if they are enabled."""
        if record.value is None and not self._metadata:
            raise ValueError(
                "a tombstone has no value to write; set metadata = true to write it as a row with its key"
            )
        try:
            row = {} if record.value is None else decode_object(record.value)
        except ValueError:
            raise ValueError(f"the value is not a JSON object{registry_hint(record.value)}") from None
        if taken := self._metadata.keys() & row.keys():
            raise ValueError(
                f"the field {min(taken)!r} is a metadata column; rename it or set metadata = false"
            )
        return row | _metadata_of(record) if self._metadata else row

    def _check(self, record: Record, row: dict[str, Any]) -> None:
        if self._tabular and not (row or self._declared):
            raise ValueError("the value has no fields to write as columns")
        if record.value and record.value.count(b"[") + record.value.count(b"{") > _MAX_DEPTH:
            _check_depth(row)
        for name, convert in self._converters.items():
            try:
                if row.get(name) is not None:
                    convert(row[name])
            except TimeError as error:
                raise ValueError(
                    f"the field {name!r} does not fit the type {self._declared[name]}: it {error}"
                ) from None
            except CONVERSION_ERRORS:
                raise ValueError(f"the field {name!r} does not fit the type {self._declared[name]}") from None


def _metadata_of(record: Record) -> dict[str, Any]:
    timestamp = iso_text(time_of_ms(record.timestamp_ms), "milliseconds")
    key = None if record.key is None else record.key.decode(errors="backslashreplace")
    if isinstance(record.key, JsonKey) and record.key.startswith(b'"'):
        key = decode(record.key)
    return dict(
        zip(_METADATA, (key, record.partition, record.offset, timestamp, record.value is None), strict=True)
    )


def _add_kinds(kinds: defaultdict[str, set[str]], row: dict[str, Any]) -> None:
    if len(kinds) + len(row) > MAX_COLUMNS and len(kinds.keys() | row.keys()) > MAX_COLUMNS:
        raise ValueError(
            f"the file would have more than {MAX_COLUMNS} columns; use the format 'jsonl' instead"
        )
    for name, value in row.items():
        kinds[name].add(kind_of(value))


def _check_depth(row: dict[str, Any]) -> None:
    """Raise ValueError if the row is nested too deeply. A value near the recursion limit could otherwise pass
    validation and fail when it is written, which is too late to reject it."""
    level: list[Any] = [row]
    for _ in range(_MAX_DEPTH):
        children = (child for each in level for child in (each.values() if isinstance(each, dict) else each))
        if not (level := [child for child in children if isinstance(child, dict | list)]):
            return
    raise ValueError(f"the value is nested more than {_MAX_DEPTH} levels deep")
