"""Reads the local CSV files that a query names as tables, with the reader of the files source.

That reader understands title rows, decimal commas and rows of totals, and does not guess at an ambiguous
value. Its rows are written out in one plain spelling, from which DuckDB takes the column types.
"""

from __future__ import annotations

import csv
import glob
import re
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import duckdb
import msgspec

from streamctl.errors import CommandError
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions, Table
from streamkeep.connect.connectors.files.reading.csv_parser import TOTALS
from streamkeep.connect.connectors.files.reading.listing import File, signature_of
from streamkeep.connect.connectors.files.reading.progress import GZIP_ERRORS, Progress
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.connect.connectors.files.reading.text_reader import TextReader
from streamkeep.datatypes.values import excerpt

_CSV_NAME = re.compile(r".+\.[ct]sv(\.gz)?", re.IGNORECASE)
_ADVICE = re.compile(r"; (set|correct|remove|check|close|write) .*", re.DOTALL)
"""Matches the end of the reader's messages, which names settings that only the files source has."""
_FILE_NAME = re.compile(r"(?<![\w/'-])filename(?![\w/.-])", re.IGNORECASE)
"""Matches the hidden column in which DuckDB has the path of each row's file."""
_decode_row = msgspec.json.Decoder(dict[str, object], float_hook=str).decode


@dataclass(slots=True)
class _Findings:
    """What the passes over one file have found: the columns to keep as text, and the lines to leave out."""

    text_columns: dict[str, str] = field(default_factory=dict)
    totals: set[int] = field(default_factory=set)
    empty_rows: int = 0


class LocalCsv:
    """Converts CSV files to Parquet files in `folder`. `warn` receives what the user must know of them."""

    def __init__(
        self,
        database: duckdb.DuckDBPyConnection,
        folder: str,
        cancel: threading.Event,
        warn: Callable[[str], None],
    ) -> None:
        self._database = database
        self._folder = folder
        self._cancel = cancel
        self._warn = warn

    def converted(self, name: str, statement: str) -> str:
        """Return the path of a file with the rows of the CSV files that `name` matches.

        The file has the same stem, which DuckDB uses as the table's alias. If the files cannot be read
        without guessing, or `statement` asks for their names, this warns and returns `name`, which leaves
        them to DuckDB's reader.
        """
        Path(self._folder).mkdir(exist_ok=True)
        folder, selects, notes = Path(tempfile.mkdtemp(dir=self._folder)), [], list[str]()
        for number, file in enumerate(_files(name)):
            try:
                selects.append(self._select(file, folder / f"{number}.csv", notes))
            except (UnreadableError, *GZIP_ERRORS) as error:
                self._warn(
                    f"{file.name}, {_ADVICE.sub('', str(error))}. DuckDB's reader has guessed the format; "
                    "check the result, or state the format with read_csv(...)."
                )
                return name
        rows = " union all by name ".join(selects)
        if _FILE_NAME.search(statement) and "filename" not in map(
            str.lower, self._database.sql(rows).columns
        ):
            self._warn(f"DuckDB's reader has guessed the format of {name}, because only it has `filename`.")
            return name
        stem = "data" if glob.has_magic(name) else Path(name).name.lstrip(".").partition(".")[0]
        target = str(folder / f"{stem}.parquet")
        self._database.execute(f"copy ({rows}) to {_literal(target)}")
        for each in folder.glob("*.csv"):
            each.unlink()
        for note in notes:
            self._warn(note)
        return target

    def _select(self, file: File, plain: Path, notes: list[str]) -> str:
        """Write a file's rows to `plain`, and return the query that reads them."""
        found, known = _Findings(), -1
        while known < len(found.text_columns):
            known = len(found.text_columns)
            self._rewrite(file, plain, found)
        notes += [
            f"{file.name}, {why}, so the column is read as text." for why in found.text_columns.values()
        ]
        notes += [f"{file.name}, line {line}: this row of totals is left out." for line in found.totals]
        if found.empty_rows:
            notes.append(f"{file.name}: rows without any value are left out ({found.empty_rows:,} of them).")
        texts = ", ".join(f"{_literal(name)}: 'varchar'" for name in found.text_columns)
        return (
            f"from read_csv({_literal(str(plain))}, header = true, skip = 0, delim = ',', "
            f"""quote = '"', escape = '"', comment = '', sample_size = -1"""
            + (f", types = {{{texts}}})" if texts else ")")
        )

    def _rewrite(self, file: File, plain: Path, found: _Findings) -> None:
        """Make one pass over a file. Its output is complete unless the pass adds to `found.text_columns`."""
        options = CsvOptions(types=dict.fromkeys(found.text_columns, "text"))
        with open(plain, "w", encoding="utf-8", newline="") as out:
            writer, names = csv.writer(out), list[str]()
            for rows, table in self._chunks(file, options, found):
                if not names:
                    writer.writerow(names := list(filter(None, table.names)))
                for row in rows:
                    if row.error:
                        _note_error(row, names, found)
                    elif row.line not in found.totals:
                        writer.writerow(_decode_row(row.value).values())
        if not names:
            raise UnreadableError("line 1: there is no header")

    def _chunks(self, file: File, options: CsvOptions, found: _Findings) -> Iterator[tuple[list[Row], Table]]:
        with file.open() as stream:
            reader = TextReader(stream, Progress(file.name, file.signature), "utf-8", options)
            for rows, progress in reader.chunks(settled=True):
                if self._cancel.is_set():
                    raise CommandError("the query was cancelled")
                if progress.table is not None:
                    yield rows, progress.table
            found.empty_rows = reader.empty_rows


def is_local_csv(name: str) -> bool:
    """Return whether a table's name is the path of a CSV file, or a pattern that matches some."""
    return bool(_CSV_NAME.fullmatch(name) and _files(name))


def _files(name: str) -> list[File]:
    if "://" in name:
        return []
    path = Path.home() / name[2:] if name.startswith("~/") else Path(name)
    paths = [path] if path.is_file() else sorted(Path(path.anchor).glob(str(path.relative_to(path.anchor))))
    return [File(each, str(each), "csv", found) for each in paths if (found := signature_of(each))]


def _note_error(row: Row, names: Sequence[str], found: _Findings) -> None:
    """Record how the next pass avoids a row's error. Raises UnreadableError if the row is malformed."""
    assert row.error is not None
    if row.error == TOTALS:
        found.totals.add(row.line)
        return
    name = next((each for each in names if f" in column {excerpt(each)} " in row.error), None)
    if name is None:
        raise UnreadableError(f"line {row.line}: {row.error}")
    found.text_columns.setdefault(name, f"line {row.line}: {_ADVICE.sub('', row.error)}")


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
