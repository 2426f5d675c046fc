"""Validates the records of a flush, and determines their output folders and columns. No I/O."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from streamkeep.connect import Record, Refused, Rejected
from streamkeep.connect.connectors.files.writing.column_choice import UNDECLARED, ColumnChoice
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.paths import Level, folder_of
from streamkeep.connect.connectors.files.writing.renaming import Renaming
from streamkeep.connect.connectors.files.writing.rows import RECORD_TYPE, Rows, changes_of, chunks_of
from streamkeep.connect.connectors.files.writing.table_renames import table_of
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion, Converter
from streamkeep.datatypes.declarations import NULL, TEXT, ColumnType, hinted_types
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.times import TimeFormats, format_of, time_of_ms
from streamkeep.datatypes.values import decode_object
from streamkeep_common.settings.moments import TimeError

MAX_COLUMNS = 1_000
_MAX_FOLDER_COLUMNS = 10 * MAX_COLUMNS
_MAX_DEPTH = 200
_USUAL_TIMES_MS = range(10**13)
_EXACT = Conversion("known", truncates_times=True, counts_months=True)


class Column(NamedTuple):
    """A column of a file, and the function that converts its values that are not null."""

    column_type: ColumnType
    convert: Converter


class Contents(NamedTuple):
    """The contents of the files that a sink is about to write, which all have the same columns."""

    folders: dict[str, list[Record]]
    """The records of each output folder's file."""
    columns: Mapping[str, Column]
    """The columns of the records' own fields. Only Parquet has types for those that are not declared."""
    rows: Rows
    folder_columns: FolderColumns
    """The columns that the topic's folder has with these files."""


@dataclass(frozen=True, kw_only=True)
class Layout:
    """The settings that turn records into files."""

    file_format: str
    levels: Sequence[Level] = ()
    declared: Mapping[str, ColumnType]
    metadata: bool
    has_schemas: bool = False
    time_formats: TimeFormats = None
    default_decimal: ColumnType = UNDECLARED

    def keeps_names(self, records: Sequence[Record]) -> bool:
        """Return whether fields get the folder's names. In text files, only those with a schema do."""
        return self.file_format == "parquet" or self.has_schemas or any(map(table_of, records))

    def needs_catalog(self, records: Sequence[Record]) -> bool:
        return self.keeps_names(records) or any(level.needs_field for level in self.levels)

    def arrange(self, records: Sequence[Record], folder: FolderColumns, sink: str) -> Contents:
        """Group the records by output folder, and choose columns that merge with those of `folder`.

        Raises Rejected for the first invalid record, together with all others that are invalid for the same
        reason, and Refused if no record is at fault. `sink` is the connector's name.
        """
        return _Flush(self, records, folder, sink).contents()


class _Flush:
    def __init__(self, layout: Layout, records: Sequence[Record], folder: FolderColumns, sink: str) -> None:
        self._layout = layout
        self._records = records
        self._before, self._folder = folder, folder.draft()
        self._choice = ColumnChoice(self._folder, layout.default_decimal, sink)
        self._rows = Rows(
            self._folder if layout.keeps_names(records) else None, layout.declared, metadata=layout.metadata
        )
        self._folders: defaultdict[str, list[Record]] = defaultdict(list)
        self._rejected: defaultdict[str, list[int]] = defaultdict(list)
        self._names: dict[str, None] = {}
        self._shapes: dict[Renaming, Shape] = {}
        self._hints: dict[str, ColumnType] = {}
        self._paths_use_metadata = any(level.field.startswith("_") for level in layout.levels)

    def contents(self) -> Contents:
        self._add_record_type()
        for start, chunk in chunks_of(self._records):
            self._read(start, chunk)
        if self._rejected:
            cause = next(iter(self._rejected))
            raise Rejected(cause, *self._rejected[cause])
        self._check_path_fields()
        if RECORD_TYPE in self._names:  # It gives way to a field, as it does in `streamctl sql`.
            self._rows.metadata.pop(RECORD_TYPE, None)
        declared = self._declared()
        columns = {name: Column(TEXT, str) for name in (*declared, *self._names)}
        checks = {name: each.convert for name, each in declared.items()}
        if self._layout.file_format == "parquet":
            checks |= self._choose_types(declared)
            types = {name: self._folder.types[name] for name in columns}
            columns = {name: Column(each, _EXACT.to(each)) for name, each in types.items()}
        self._check_values(checks, declared)
        return Contents(self._folders, columns | declared, self._rows, self._folder)

    # --- rows and their folders ---

    def _add_record_type(self) -> None:
        """Even without the other metadata, rows say what they are once the topic has shown a second type."""
        if not self._layout.has_schemas:
            return
        known = self._folder.record_types
        for name in sorted({changes_of(each).record_type for each in self._records} - {""}):
            if len(known) < 2:
                known.add(name)
        if self._layout.metadata or len(known) > 1:
            self._rows.metadata[RECORD_TYPE] = TEXT

    def _read(self, start: int, records: Sequence[Record]) -> None:
        alike: defaultdict[Renaming, list[dict[str, Any]]] = defaultdict(list)
        has_types = self._layout.file_format == "parquet"
        for index, record in enumerate(records, start):
            try:
                fields = self._rows.fields(record)
                self._check(record, fields)
                self._folders[self._folder_of(record, fields) if self._layout.levels else ""].append(record)
            except ValueError as error:
                self._rejected[str(error)].append(index)
                continue
            if has_types and fields:
                alike[self._rows.renaming(record)].append(fields)
                if record.headers:
                    self._hints |= hinted_types(record.headers)
        for renaming, rows in alike.items():
            published = renaming.published
            self._shapes.setdefault(renaming, Shape()).add_objects(rows, [published] if published else [])

    def _check(self, record: Record, fields: dict[str, Any]) -> None:
        layout, value = self._layout, record.value or b""
        if layout.metadata and (record.timestamp_ms or 0) not in _USUAL_TIMES_MS:
            time_of_ms(record.timestamp_ms)
        if len(value) > _MAX_DEPTH and value.count(b"[") + value.count(b"{") > _MAX_DEPTH:
            _check_depth(fields)
        if layout.file_format == "jsonl":
            if RECORD_TYPE in fields:
                self._names[RECORD_TYPE] = None
        elif not (fields or layout.declared or layout.metadata):
            raise ValueError("the value has no fields to write as columns")
        elif not fields.keys() <= self._names.keys():
            if len({*self._names, *fields, *layout.declared, *self._rows.metadata}) > MAX_COLUMNS:
                raise ValueError(
                    f"the file would have more than {MAX_COLUMNS} columns; use the format 'jsonl' instead"
                )
            self._names |= dict.fromkeys(fields)

    def _folder_of(self, record: Record, fields: dict[str, Any]) -> str:
        if record.value is None and record.key and record.key.startswith(b"{"):
            with suppress(ValueError):  # A tombstone joins the rows that it deletes, if its key says where.
                fields = {
                    self._folder.column_path((it,))[0]: each for it, each in decode_object(record.key).items()
                }
        row = self._rows.with_metadata(record, fields) if self._paths_use_metadata else fields
        return folder_of(self._layout.levels, row, record.timestamp_ms, self._folder)

    def _check_path_fields(self) -> None:
        """Refuse a field that neither a record nor a schema has had, since all rows would go astray."""
        folder = self._folder
        for level in self._layout.levels if any(each.value for each in self._records) else ():
            is_expected = level.field in folder.path_fields or level.field in self._layout.declared
            paths = map(folder.column_path, level.paths)
            if level.needs_field and not is_expected and folder.names.keys().isdisjoint(paths):
                example = "timestamp" if level.is_time else "text"
                raise Refused(
                    f"partition_by: no record has had the field {level.field!r}. Correct its name. If it is "
                    "only rare, declare it with its type, as in "
                    f'`columns = {{ {json.dumps(level.field, ensure_ascii=False)} = "{example}" }}`'
                )

    # --- columns ---

    def _declared(self) -> dict[str, Column]:
        """Return the declared columns, under the folder's names for their fields."""
        layout, columns = self._layout, {}
        nested = {level.field for level in layout.levels if len(level.paths) > 1} - self._names.keys()
        for name, column_type in layout.declared.items():
            if name not in nested and name not in self._rows.metadata:
                time_format = format_of(layout.time_formats, name)
                conversion = Conversion("declared", time_format, truncates_times=True, counts_months=True)
                columns[self._folder.column_path((name,))[0]] = Column(
                    column_type, conversion.to(column_type)
                )
        return columns

    def _choose_types(self, declared: Mapping[str, Column]) -> dict[str, Converter]:
        """Note each column's type in the folder. Return the checks for those whose values may not fit."""
        shapes: defaultdict[str, dict[Renaming, Shape]] = defaultdict(dict)
        for renaming, rows in self._shapes.items():
            for name, shape in rows.members.items():
                shapes[name][renaming] = shape
        for name, column in declared.items():
            self._choice.declare(name, column.column_type, list(shapes.pop(name, {}).values()))
        checks = {}
        for name, own in shapes.items():
            for renaming, shape in own.items():
                self._choice.add(name, renaming.field_of(name), shape.with_hint(self._hints.get(name)))
            chosen = self._folder.types[name]
            if not all(shape.surely_fits(chosen) for shape in own.values()):
                checks[name] = _EXACT.to(self._choice.checked_type(chosen, (name,)))
        if len(self._folder.types) > max(_MAX_FOLDER_COLUMNS, len(self._before.types)):
            raise Refused(
                f"with the field {next(reversed(self._folder.types))!r}, the folder would have more than "
                f"{_MAX_FOLDER_COLUMNS} columns; use the format 'jsonl' instead"
            )
        return checks

    def _check_values(self, checks: Mapping[str, Converter], declared: Mapping[str, Column]) -> None:
        """Raise Rejected for all values that do not fit the first column that has some."""
        misfits: defaultdict[str, dict[int, Exception]] = defaultdict(dict)
        for start, chunk in chunks_of(self._records) if checks else ():
            for name, values in self._rows.columns(chunk, checks).items():
                convert = checks[name]
                for index, value in enumerate(values, start):
                    try:
                        if value is not None:
                            convert(value)
                    except CONVERSION_ERRORS as error:
                        misfits[name][index] = error.with_traceback(None)
        for name, errors in misfits.items():
            raise Rejected(self._misfit(name, errors, declared.get(name)), *errors)

    def _misfit(self, name: str, errors: Mapping[int, Exception], declared: Column | None) -> str:
        index, error = next(iter(errors.items()))
        column_type = declared.column_type if declared else self._folder.types[name]
        text = f"the field {name!r} does not fit the type {column_type}"
        if isinstance(error, TimeError):
            return f"{text}: it {error}"
        if self._layout.file_format != "parquet":
            return text
        record, stored = self._records[index], self._before.types.get(name, NULL)
        value, field = self._rows.fields(record)[name], self._rows.renaming(record).field_of(name)
        time_format = format_of(self._layout.time_formats, name)
        return f"{text}. {self._choice.advice(name, field, stored, value, time_format)}"


def _check_depth(row: dict[str, Any]) -> None:
    """Raise ValueError if the row is nested too deeply. A value near the recursion limit could otherwise pass
    validation and fail when it is written, which is too late to reject it."""
    level: list[Any] = [row]
    for _ in range(_MAX_DEPTH):
        children = (child for each in level for child in (each.values() if isinstance(each, dict) else each))
        if not (level := [child for child in children if isinstance(child, dict | list)]):
            return
    raise ValueError(f"the value is nested more than {_MAX_DEPTH} levels deep")
