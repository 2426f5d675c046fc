"""Reads the local CSV files that a query names as tables, with the reader of the files source.

That reader understands title rows and decimal commas, and does not guess at an ambiguous value or at a row
of totals. Each column gets one type for all the files of a pattern, and DuckDB reads them as Parquet.
"""

from __future__ import annotations

import glob
import math
import re
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from streamctl.errors import CommandError
from streamctl.sql.coercions import Coercion
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions, Table, TotalRow
from streamkeep.connect.connectors.files.reading.csv_totals import TOTALS
from streamkeep.connect.connectors.files.reading.csv_types import kind_of
from streamkeep.connect.connectors.files.reading.listing import File, signature_of
from streamkeep.connect.connectors.files.reading.progress import GZIP_ERRORS, Progress
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.connect.connectors.files.reading.text_reader import TextReader
from streamkeep.datatypes.arrow_values import arrow_array, arrow_type
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import MAX_DECIMAL_DIGITS, NULL, TEXT, ColumnType, decimal_type
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.values import decode, excerpt

_CSV_NAME = re.compile(r".+\.[ct]sv(\.gz)?", re.IGNORECASE)
_ADVICE = re.compile(r"; (set|correct|remove|check|close|write) .*", re.DOTALL)
"""Matches the end of the reader's messages, which names settings that only the files source has."""
_FILE_NAME = re.compile(r"(?<![\w/'-])filename(?![\w/.-])", re.IGNORECASE)
"""Matches the hidden column in which DuckDB has the path of each row's file."""
_LONG_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,37}")
_CHUNK_ROWS = 16_384


@dataclass(slots=True)
class _Column:
    """What the reader has made of one column's cells in one file."""

    shape: Shape = field(default_factory=Shape)
    kind: str = ""
    """One of "number", "date", "boolean" or "text", or "" if the file has only placeholders such as n/a."""
    largest: float = 0
    """The largest magnitude, which is infinite unless all values are plain integers."""
    has_placeholders: bool = False


@dataclass(slots=True)
class _Source:
    """One file, whose rows are kept in `spool` as JSON lines, and what the passes over it have found."""

    file: File
    spool: Path
    columns: dict[str, _Column] = field(default_factory=dict)
    text_columns: dict[str, str] = field(default_factory=dict)
    """The columns whose cells are kept as they are, each with the reason if it lies in this file."""
    empty_rows: int = 0

    def notes(self) -> Iterator[str]:
        name = self.file.name
        yield from (
            f"{name}, {why}, so the column is read as text." for why in self.text_columns.values() if why
        )
        if self.empty_rows:
            yield f"{name}: rows without any value are left out ({self.empty_rows:,} of them)."


class _MisfitError(Exception):
    """A value does not fit its column's type. The arguments are the column and the reason."""


class LocalCsv:
    """Converts CSV files to Parquet files in `folder`. `warn` receives what the user must know of them."""

    def __init__(
        self, folder: str, cancel: threading.Event, warn: Callable[[str], None], total_row: TotalRow
    ) -> None:
        self._total_row = total_row
        self._folder = folder
        self._cancel = cancel
        self._warn = warn
        self._statement = ""
        """The last statement for which files were converted."""
        self._has_long_integers = False
        """Whether one of its files has an integer that a double cannot hold."""

    def converted(self, name: str, statement: str) -> str:
        """Return the path of a file with the rows of the CSV files that `name` matches.

        The file has the same stem, which DuckDB uses as the table's alias. If the files cannot be read
        without guessing, or `statement` asks for their names, this warns and returns `name`, which leaves
        them to DuckDB's reader.
        """
        Path(self._folder).mkdir(exist_ok=True)
        folder = Path(tempfile.mkdtemp(dir=self._folder))
        sources = [_Source(file, folder / f"{number}.jsonl") for number, file in enumerate(_files(name))]
        for source in sources:
            try:
                self._read(source)
            except (UnreadableError, *GZIP_ERRORS) as error:
                self._warn(
                    f"{source.file.name}, {_ADVICE.sub('', str(error))}. DuckDB's reader has guessed the "
                    "format; check the result, or state the format with read_csv(...)."
                )
                return name
        if _FILE_NAME.search(statement) and "filename" not in map(str.lower, _union(sources)):
            self._warn(f"DuckDB's reader has guessed the format of {name}, because only it has `filename`.")
            return name
        stem = "data" if glob.has_magic(name) else Path(name).name.lstrip(".").partition(".")[0]
        notes = self._convert(name, sources, target := folder / f"{stem}.parquet")
        if statement != self._statement:
            self._statement, self._has_long_integers = statement, False
        self._has_long_integers |= any(
            2**53 < column.largest < math.inf for source in sources for column in source.columns.values()
        )
        for source in sources:
            source.spool.unlink()
        for note in (*(each for source in sources for each in source.notes()), *notes):
            self._warn(note)
        return str(target)

    def warn_of_unions(self, statement: str, coercions: Sequence[Coercion]) -> None:
        """Warn of each column whose values a union changes, if the statement reads converted files."""
        for column, before, after in coercions if statement == self._statement else ():
            if after == "varchar" and "null" not in before:
                effect = "text, and is compared letter by letter"
            elif before == "boolean":
                effect = "a number, in which true is 1"
            elif before in ("bigint", "decimal") and after == "double" and self._has_long_integers:
                effect = "a double, which rounds integers of 16 or more digits"
            else:
                continue
            self._warn(
                f"The column {excerpt(column)} is {before} in only one side of the union, so it becomes "
                f"{effect}."
            )

    def _convert(self, name: str, sources: list[_Source], target: Path) -> list[str]:
        """Write the Parquet file. Return a warning for each column that unexpectedly is text."""
        union, types, notes = _union(sources), dict[str, ColumnType](), dict[str, str]()

        def keep_text(column: str, why: str) -> None:
            types[column] = TEXT
            if not any(source.text_columns.get(own) for source, own in union[column]) and why:
                notes[column] = f"{name}: the column {excerpt(column)} {why}, so it is read as text."
            for source, own in union[column]:
                if source.columns[own].kind not in ("", "text"):
                    source.text_columns[own] = ""
                    self._read(source)

        for column, places in union.items():
            is_forced = any(own in source.text_columns for source, own in places)
            types[column], why = _type_of([source.columns[own] for source, own in places])
            if is_forced or types[column] == TEXT:
                keep_text(column, why)
        while True:
            try:
                self._write(sources, union, types, target)
                return list(notes.values())
            except _MisfitError as error:
                keep_text(*error.args)

    def _write(
        self, sources: list[_Source], union: _Union, types: dict[str, ColumnType], target: Path
    ) -> None:
        schema = pa.schema({column: arrow_type(each) for column, each in types.items()})
        with pq.ParquetWriter(target, schema) as writer:
            for source in sources:
                names = {
                    column: own for column, places in union.items() for it, own in places if it is source
                }
                with source.spool.open("rb") as lines:
                    while rows := list(map(decode, islice(lines, _CHUNK_ROWS))):
                        self._check_cancelled()
                        arrays = [
                            _array(column, each, [row[names[column]] for row in rows])
                            if column in names and (each == TEXT or source.columns[names[column]].kind)
                            else pa.nulls(len(rows), arrow_type(each))
                            for column, each in types.items()
                        ]
                        writer.write_batch(pa.record_batch(arrays, schema=schema))

    def _read(self, source: _Source) -> None:
        """Make passes over a file until one finds no further column that must be text."""
        known = -1
        while known < len(source.text_columns):
            known, source.columns = len(source.text_columns), {}
            with source.spool.open("wb") as out:
                for rows, table in self._chunks(source):
                    for row in rows:
                        if row.error:
                            _note_error(row, table.names, source)
                    values = [row.value for row in rows if not row.error]
                    out.writelines(each + b"\n" for each in values)
                    _note_values(list(map(decode, values)), table, source)
        if not source.columns:
            raise UnreadableError("line 1: there is no header")

    def _chunks(self, source: _Source) -> Iterator[tuple[list[Row], Table]]:
        file = source.file
        options = CsvOptions(types=dict.fromkeys(source.text_columns, "text"), total_row=self._total_row)
        with file.open() as stream:
            reader = TextReader(stream, Progress(file.name, file.signature), "utf-8", options)
            for rows, progress in reader.chunks(settled=True):
                self._check_cancelled()
                if progress.table is not None:
                    yield rows, progress.table
            source.empty_rows = reader.empty_rows

    def _check_cancelled(self) -> None:
        if self._cancel.is_set():
            raise CommandError("the query was cancelled")


_Union = dict[str, list[tuple[_Source, str]]]


def _union(sources: list[_Source]) -> _Union:
    """Return the files that have each column, with its name there. As in SQL, case does not matter."""
    union: _Union = {}
    spellings: dict[str, str] = {}
    for source in sources:
        for name in source.columns:
            column = name if name in union else spellings.setdefault(name.lower(), name)
            is_taken = any(each is source for each, _ in union.get(column, ())) or (
                column != name and column in source.columns
            )
            union.setdefault(name if is_taken else column, []).append((source, name))
    return union


def _note_values(rows: list[dict[str, Any]], table: Table, source: _Source) -> None:
    for name, spellings in zip(table.names, table.spellings, strict=True):
        if name:
            column, values = source.columns.setdefault(name, _Column()), {row[name] for row in rows} - {None}
            column.kind = kind_of(spellings)
            column.has_placeholders |= bool(values) and not column.kind
            if column.kind:
                column.shape.add(values)
                sizes = (
                    abs(int(each)) if _LONG_INTEGER.fullmatch(str(each)) else math.inf for each in values
                )
                column.largest = max((column.largest, *sizes))


def _type_of(columns: list[_Column]) -> tuple[ColumnType, str]:
    """Return the type for a column of several files and, if it is text, any reason to warn of that."""
    filled = [each for each in columns if each.kind]
    if not filled:  # A column without values takes the type of any that it is united with.
        return TEXT if any(each.has_placeholders for each in columns) else NULL, ""
    shape, kinds = Shape.of_all(each.shape for each in filled), {each.kind for each in filled}
    holds, fitting = shape.text_holds() or ("", None)
    if "text" in kinds and (largest := max(each.largest for each in filled)) < math.inf:
        # The reader keeps long ids as text, because JSON's readers round them.
        return ColumnType("integer") if largest < 2**63 else decimal_type(MAX_DECIMAL_DIGITS, 0), ""
    if len(kinds) > 1:
        return TEXT, f"holds {' and '.join(sorted(kinds))} in different files"
    if kinds == {"text"}:
        if fitting and fitting.kind in ("time", "time_ns") and not shape.has_placeholders:
            return fitting, ""
        return TEXT, f"holds {holds} that cannot be read without guessing" if holds in (
            "times",
            "numbers",
        ) else ""
    return shape.column_type(), "holds dates that cannot be read without guessing"


def _array(column: str, column_type: ColumnType, values: list[Any]) -> pa.Array:
    convert = Conversion("declared").to(column_type)
    converted: dict[Any, Any] = {None: None}
    for value in set(values) - {None}:
        try:
            converted[value] = convert(value)
        except CONVERSION_ERRORS:
            raise _MisfitError(column, f"has {excerpt(value)}, which does not fit {column_type}") from None
    return arrow_array([converted[each] for each in values], column_type)


def is_local_csv(name: str) -> bool:
    """Return whether a table's name is the path of a CSV file, or a pattern that matches some."""
    return bool(_CSV_NAME.fullmatch(name) and _files(name))


def _files(name: str) -> list[File]:
    if "://" in name:
        return []
    path = Path.home() / name[2:] if name.startswith("~/") else Path(name)
    paths = [path] if path.is_file() else sorted(Path(path.anchor).glob(str(path.relative_to(path.anchor))))
    return [File(each, str(each), "csv", found) for each in paths if (found := signature_of(each))]


def _note_error(row: Row, names: Sequence[str], found: _Source) -> None:
    """Record how the next pass avoids a row's error. Raises UnreadableError if the row is malformed."""
    assert row.error is not None
    if row.error.startswith(TOTALS):
        raise CommandError(
            f"{found.file.name}, line {row.line}: {row.error.rpartition('; set ')[0]}; pass --total-row skip "
            "to leave it out, or --total-row keep to read it as data"
        )
    name = next((each for each in names if f" in column {excerpt(each)} " in row.error), None)
    if name is None:
        raise UnreadableError(f"line {row.line}: {row.error}")
    found.text_columns.setdefault(name, f"line {row.line}: {_ADVICE.sub('', row.error)}")
