"""Validates the records of a flush, and determines their output folders and columns. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, compress, groupby
from typing import Any, NamedTuple

from streamkeep.connect import Record, Refused, Rejected
from streamkeep.connect.connectors.files.writing.column_choice import UNDECLARED, ColumnChoice
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.json_decimals import JsonDecimals, publishes_decimals
from streamkeep.connect.connectors.files.writing.path_fields import lacking_field, lacks_field
from streamkeep.connect.connectors.files.writing.paths import Level, folder_of
from streamkeep.connect.connectors.files.writing.renaming import Renaming
from streamkeep.connect.connectors.files.writing.rows import RECORD_TYPE, Rows, changes_of, chunks_of
from streamkeep.connect.connectors.files.writing.table_renames import table_of
from streamkeep.connect.connectors.files.writing.text_types import note_published
from streamkeep.connect.records import headers_of, timestamps_of, values_of
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion, Converter
from streamkeep.datatypes.declarations import NULL, TEXT, ColumnType, hinted_types
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.ticks import USUAL_TIMES
from streamkeep.datatypes.times import TimeFormats, format_of, time_of_ms
from streamkeep.datatypes.values import decode_object
from streamkeep_common.settings.moments import TimeError

MAX_COLUMNS = 1_000
_MAX_FOLDER_COLUMNS = 10 * MAX_COLUMNS
_MAX_DEPTH = 200
_EXACT = Conversion("known", truncates_times=True, counts_months=True)


class Column(NamedTuple):
    """A column of a file, and the function that converts its values that are not null."""

    column_type: ColumnType
    convert: Converter
    time_format: str | None = None

    @property
    def reads_other_times(self) -> bool:
        """Whether text that looks like ISO 8601 may mean something else, as with "%Y-%d-%m"."""
        return self.time_format is not None and self.column_type.kind in USUAL_TIMES


class Contents(NamedTuple):
    """The contents of the files that a sink is about to write, which all have the same columns."""

    folders: Mapping[str, Sequence[Record]]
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
    optional_fields: Collection[str] = ()
    has_literal_paths: bool = False
    """Whether the paths are those of 0.8.0, to finish its write. It looked only at the value's own names."""
    declared: Mapping[str, ColumnType]
    metadata: bool
    has_schemas: bool = False
    time_formats: TimeFormats = None
    default_decimal: ColumnType = UNDECLARED

    def keeps_names(self, records: Sequence[Record]) -> bool:
        """Return whether fields get the folder's names. In text files, only those with a schema do."""
        return self.file_format == "parquet" or self.has_schemas or any(map(table_of, records))

    def has_json_decimals(self, records: Sequence[Record]) -> bool:
        return self.file_format == "jsonl" and publishes_decimals(records)

    def needs_catalog(self, records: Sequence[Record]) -> bool:
        return self.keeps_names(records) or self.has_json_decimals(records)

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
            self._folder if layout.keeps_names(records) else None,
            layout.declared,
            sink=sink,
            metadata=layout.metadata,
            decimals=JsonDecimals(self._folder, layout.declared)
            if layout.has_json_decimals(records)
            else None,
        )
        self._folders: defaultdict[str, list[Record]] = defaultdict(list)
        self._rejected: defaultdict[str, list[int]] = defaultdict(list)
        self._names: dict[str, None] = {}
        self._shapes: dict[Renaming, Shape] = {}
        self._hints: dict[str, ColumnType] = {}
        self._paths_use_metadata = any(level.field.startswith("_") for level in layout.levels)
        self._watched = [
            level
            for level in layout.levels
            if level.needs_field and not (layout.has_literal_paths or level.field in layout.optional_fields)
        ]
        self._lacking: list[str] = []

    def contents(self) -> Contents:
        self._add_record_type()
        for start, chunk in chunks_of(self._records):
            self._read(start, chunk)
        if self._rejected:
            cause = next(iter(self._rejected))
            raise Rejected(cause, *self._rejected[cause])
        if self._lacking:
            raise lacking_field(self._lacking[0], self._layout.optional_fields)
        if RECORD_TYPE in self._names:  # It gives way to a field, as it does in `streamctl sql`.
            self._rows.metadata.pop(RECORD_TYPE, None)
        declared = self._declared()
        columns = {name: Column(TEXT, str) for name in (*declared, *self._names)}
        checks = {name: each.convert for name, each in declared.items() if not self._surely_fits(name, each)}
        if self._layout.file_format == "parquet":
            checks |= self._choose_types(declared)
            types = {name: self._folder.types[name] for name in columns}
            columns = {name: Column(each, _EXACT.to(each)) for name, each in types.items()}
        elif not self._layout.has_literal_paths:
            for renaming in self._rows.renamings:
                note_published(self._folder, renaming, declared, self._layout.file_format)
        self._check_values(checks, declared)
        folders = self._folders if self._layout.levels or not self._records else {"": self._records}
        return Contents(folders, columns | declared, self._rows, self._folder)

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
        rows: list[dict[str, Any]] = []
        # A record's folder depends on the names that are known so far, which each run may add to.
        for run in self._rows.runs(records) if self._layout.levels else [slice(0, len(records))]:
            rows += self._checked_rows(start + run.start, records[run])
        if self._layout.file_format == "parquet" and not self._rejected:
            self._add_shapes(records, rows)

    def _add_shapes(self, records: Sequence[Record], rows: list[dict[str, Any]]) -> None:
        alike: defaultdict[Renaming, list[dict[str, Any]]] = defaultdict(list)
        for run in self._rows.runs(records):
            if any(rows[run]):
                alike[self._rows.renaming(records[run.start])] += filter(None, rows[run])
        for headers, _ in groupby(compress(headers_of(records), rows)):
            self._hints |= hinted_types(headers)
        for renaming, own in alike.items():
            published = renaming.published
            self._shapes.setdefault(renaming, Shape()).add_objects(own, [published] if published else [])

    def _checked_rows(self, start: int, records: Sequence[Record]) -> list[dict[str, Any]]:
        """Return the records' fields. If some are invalid, note those by halving, and return nothing."""
        try:
            rows = self._rows.fields(records)
            self._check(records, rows)
            self._rows.with_numbers(records, rows)
        except ValueError as error:
            if not (half := len(records) // 2):
                self._rejected[str(error)].append(start)
            else:
                self._checked_rows(start, records[:half])
                self._checked_rows(start + half, records[half:])
            return []
        if self._layout.levels:
            self._add_to_folders(start, records, rows)
        return rows

    def _check(self, records: Sequence[Record], rows: list[dict[str, Any]]) -> None:
        layout = self._layout
        if layout.metadata:
            times_ms = timestamps_of(records)
            time_of_ms(min(times_ms))
            time_of_ms(max(times_ms))
        _check_depths(values_of(records), rows)
        names: set[str] = set().union(*rows)
        if layout.file_format == "jsonl":
            if RECORD_TYPE in names:
                self._names[RECORD_TYPE] = None
        elif not (layout.declared or layout.metadata or all(rows)):
            raise ValueError("the value has no fields to write as columns")
        elif not self._names.keys() >= names:
            if len({*self._names, *names, *layout.declared, *self._rows.metadata}) > MAX_COLUMNS:
                raise ValueError(
                    f"the file would have more than {MAX_COLUMNS} columns; use the format 'jsonl' instead"
                )
            self._names |= dict.fromkeys(chain.from_iterable(rows))

    def _add_to_folders(self, start: int, records: Sequence[Record], rows: list[dict[str, Any]]) -> None:
        records, levels, names = list(records), self._layout.levels, self._folder
        if self._layout.has_literal_paths:
            levels, names = list(map(Level.literal, levels)), FolderColumns()
            rows = [decode_object(each.value or b"{}") for each in records]
        else:
            rows = list(map(self._path_fields, records, rows))
        if self._paths_use_metadata:
            rows = self._rows.with_metadata(records, rows)
        self._lacking += [each.field for each in self._watched if lacks_field(each, names, records, rows)]
        for index, (record, row) in enumerate(zip(records, rows, strict=True), start):
            try:
                self._folders[folder_of(levels, row, record.timestamp_ms, names)].append(record)
            except ValueError as error:
                self._rejected[str(error)].append(index)

    def _path_fields(self, record: Record, fields: dict[str, Any]) -> dict[str, Any]:
        if record.value is None and record.key and record.key.startswith(b"{"):
            with suppress(ValueError):  # A tombstone joins the rows that it deletes, if its key says where.
                return {
                    self._folder.column_path((it,))[0]: each for it, each in decode_object(record.key).items()
                }
        return fields

    # --- columns ---

    def _declared(self) -> dict[str, Column]:
        """Return the declared columns, under the folder's names for their fields."""
        layout, columns = self._layout, {}
        for name, column_type in layout.declared.items():
            if name not in self._rows.metadata:
                time_format = format_of(layout.time_formats, name)
                conversion = Conversion("declared", time_format, truncates_times=True, counts_months=True)
                columns[self._folder.column_path((name,))[0]] = Column(
                    column_type, conversion.to(column_type), time_format
                )
        return columns

    def _surely_fits(self, name: str, declared: Column) -> bool:
        """Return whether a declared column needs no check. Only the values for Parquet have shapes."""
        if self._layout.file_format != "parquet" or declared.reads_other_times:
            return False
        shapes = (rows.members[name] for rows in self._shapes.values() if name in rows.members)
        return all(each.surely_fits(declared.column_type) for each in shapes)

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
        value, field = self._rows.fields([record])[0][name], self._rows.renaming(record).field_of(name)
        time_format = format_of(self._layout.time_formats, name)
        return f"{text}. {self._choice.advice(name, field, stored, value, time_format)}"


def _check_depths(values: Sequence[bytes | None], rows: Sequence[dict[str, Any]]) -> None:
    """Check the rows whose JSON has enough brackets to be too deep."""
    if max(map(len, filter(None, values)), default=0) > _MAX_DEPTH:
        for value, row in zip(values, rows, strict=True):
            if value and value.count(b"[") + value.count(b"{") > _MAX_DEPTH:
                _check_depth(row)


def _check_depth(row: dict[str, Any]) -> None:
    """Raise ValueError if the row is nested too deeply. A value near the recursion limit could otherwise pass
    validation and fail when it is written, which is too late to reject it."""
    level: list[Any] = [row]
    for _ in range(_MAX_DEPTH):
        children = (child for each in level for child in (each.values() if isinstance(each, dict) else each))
        if not (level := [child for child in children if isinstance(child, dict | list)]):
            return
    raise ValueError(f"the value is nested more than {_MAX_DEPTH} levels deep")
