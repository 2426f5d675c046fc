"""Converts CSV rows to JSON objects, column by column, so that each distinct cell is converted once. No
I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.cells import is_number_or_date
from streamkeep.connect.connectors.files.reading.csv_fields import Fields, split_fields
from streamkeep.connect.connectors.files.reading.csv_header import find_table
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions, Table
from streamkeep.connect.connectors.files.reading.csv_totals import TOTALS, has_total_label, may_be_total
from streamkeep.connect.connectors.files.reading.csv_types import Column, agreed_mark
from streamkeep.connect.connectors.files.reading.lines import Encoding
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.datatypes.values import encode, excerpt

_SWALLOWED_ROWS = (
    "a quoted field starts here and spans lines that look like separate rows; "
    "set quoting = false if quotes are ordinary text in this file, or quoting = true if they enclose fields"
)


class CsvParser:
    """Parses one CSV file. To resume in the middle of a file, pass the `table` (delimiter, column names and
    formats) that was detected when its beginning was read.

    `find_sum` takes a row's line, and returns a column in which that row has the sum of the earlier ones.
    """

    def __init__(
        self,
        encoding: Encoding,
        options: CsvOptions,
        table: Table | None,
        find_sum: Callable[[int], str | None],
    ) -> None:
        self._find_sum = find_sum
        self._encoding = encoding
        self._options = options
        self.table = table
        self.empty_rows = 0
        """The number of rows so far that were left out because all their cells are empty."""

    def parse(self, lines: list[bytes], first_line: int, *, final: bool) -> tuple[list[Row], int]:
        """Parse CSV lines, and return the rows and the number of lines consumed. Lines that were not
        consumed, such as an incomplete row, must be passed again in the next call.

        `first_line` is the line number of `lines[0]`, and `final` means that no more lines will follow.
        """
        texts = [self._decode(line, number) for number, line in enumerate(lines, first_line)]
        found = (self.table, 0) if self.table else find_table(texts, self._options)
        if found is None:
            return [], self._without_table(texts) if final else 0
        table, skipped = found
        texts[:skipped] = [""] * skipped
        fields = list(
            split_fields(texts, table.delimiter, padded=table.padded, quoting=self._options.quoting)
        )
        if (
            not lines[-1].endswith(self._encoding.line_ends)
            and fields
            and _is_cut(fields[-1], table, len(lines))
        ):
            fields.pop()
        data = [row for row in fields if not row.is_blank]
        if not final and self._may_end_in_total(data):
            del fields[fields.index(data.pop()) :]  # It is data if another row follows.
        if not (self.table or data or final):
            return [], 0  # what looks like the header may turn out to be a title
        self.empty_rows += sum(_is_empty(row, table) for row in fields if row.start >= skipped)
        totals = self._take_total(data, table, first_line) if final else {}
        values, errors = self._convert(table, data, texts, totals)
        for row in data:
            if row.start in errors:
                values[row.start] = "".join(texts[row.start : row.end]).rstrip("\r\n").encode()
        rows = [Row(first_line + row.start, values[row.start], errors.get(row.start)) for row in data]
        return rows, fields[-1].end if fields else 0

    def _decode(self, line: bytes, number: int) -> str:
        try:
            return self._encoding.decode(line)
        except ValueError as error:
            raise UnreadableError(f"line {number}: {error}") from None

    def _without_table(self, texts: list[str]) -> int:
        if any(text.strip(" ,;\t\r\n") for text in texts):
            line = self._options.header_line or 1
            raise UnreadableError(f"line {line}: there is no header; check header_line and the quotes")
        return len(texts)

    def _convert(
        self, table: Table, data: list[Fields], texts: list[str], totals: dict[int, str]
    ) -> tuple[dict[int, bytes], dict[int, str]]:
        """Convert CSV rows to JSON objects. Return a dict of the JSON values and a dict of the error
        messages, both keyed by the index of the line on which the row starts.
        """
        self._check_declared(table)
        unnamed = [index for index, name in enumerate(table.names) if not name]
        errors = {row.start: error for row in data if (error := _shape_error(row, table.names, unnamed))}
        if self._options.quoting is None:
            spanning = (row for row in data if row.end - row.start > 1)
            errors |= {
                row.start: _SWALLOWED_ROWS for row in spanning if _are_rows(texts[row.start : row.end], table)
            }
        errors |= totals
        good = [row for row in data if row.start not in errors]
        starts = [row.start for row in good]
        members, spellings = [], list(table.spellings)
        for index, column, cells in self._learn(table, good):
            spellings[index] = column.spellings
            members.append(_members(table.names[index], column, cells, starts, errors))
        self.table = replace(table, spellings=tuple(spellings))
        objects = (b"{%b}" % b",".join(row) for row in zip(*members, strict=True))
        return dict(zip(starts, objects, strict=True)), errors

    def _learn(self, table: Table, rows: list[Fields]) -> list[tuple[int, Column, tuple[str, ...]]]:
        """Return the index of each named column, what these rows add to its type, and its cells."""
        learned: list[tuple[int, Column, tuple[str, ...]]] = []
        columns = zip(*(row.cells for row in rows), strict=False)
        for index, (name, cells) in enumerate(zip(table.names, columns, strict=False)):
            if name:
                column = Column(name, table.spellings[index], self._options, table.delimiter)
                column.learn(cells)
                learned.append((index, column, cells))
        mark = agreed_mark(column for _, column, _ in learned)
        for _, column, cells in learned:
            column.adopt_mark(mark, cells)
        return learned

    def _check_declared(self, table: Table) -> None:
        if unknown := self._options.types.keys() - {"*", *table.names}:
            raise UnreadableError(
                f"line {self._options.header_line or 1}: the 'types' setting lists {min(unknown)!r}, "
                f"which is not among {excerpt(', '.join(table.names))}"
            )

    def _may_end_in_total(self, data: list[Fields]) -> bool:
        if self._options.total_row == "keep" or not data:
            return False
        return not data[-1].malformed and may_be_total(data[-1].cells)

    def _take_total(self, data: list[Fields], table: Table, first_line: int) -> dict[int, str]:
        """If the file's last row looks like a total, remove it from `data` if that is wanted, or else return
        an error under the index of its line."""
        if not self._may_end_in_total(data):
            return {}
        row = data[-1]
        if has_total_label(row.cells):
            reason = "by its label"
        elif len(row.cells) >= len(table.names) and (column := self._find_sum(first_line + row.start)):
            reason = f"since it has the sum of the column {excerpt(column)}"
        else:
            return {}
        if self._options.total_row == "skip":
            data.pop()
            return {}
        return {
            row.start: f"{TOTALS} {reason}: {excerpt(table.delimiter.join(row.cells))}; "
            'set total_row = "skip" to leave it out, or "keep" to read it as data'
        }


def _is_empty(row: Fields, table: Table) -> bool:
    """Return whether a row has only empty cells. An empty line is such a row if there is only one column."""
    return row.is_blank and (bool(row.cells) or len(table.names) == 1)


def _is_cut(row: Fields, table: Table, lines: int) -> bool:
    return row.end == lines and not row.is_blank and len(row.cells) < len(table.names)


def _are_rows(lines: list[str], table: Table) -> bool:
    """Return whether the lines of a multi-line quoted row look like separate, complete rows. If so, a stray
    quote has probably joined several rows into one.
    """
    rows = [line.split(table.delimiter) for line in lines if line.strip()]
    if not len(rows[0]) == len(rows[-1]) >= max(2, len(table.names)):
        return False
    # Prose also contains commas and semicolons, so with those delimiters the lines count as rows only if one
    # column consists of numbers or dates.
    columns = zip(*rows, strict=False)
    return table.delimiter not in ",;" or any(
        all(is_number_or_date(cell.strip()) for cell in column) for column in columns
    )


def _shape_error(row: Fields, names: tuple[str, ...], unnamed: list[int]) -> str | None:
    cells = row.cells
    if row.malformed:
        return (
            'text follows a closing quote; write a quote inside a quoted field as "", or set quoting = false'
        )
    if len(cells) < len(names) or any(map(str.strip, cells[len(names) :])):
        return f"the row has {len(cells)} fields, but the header has {len(names)}"
    if unnamed and any(cells[index].strip() for index in unnamed):
        return "the row has a value in a column without a name"
    if len(names) > 1 and cells[0] == names[0] and tuple(cells[: len(names)]) == names:
        return "the row repeats the header"
    return None


def _members(
    name: str, column: Column, cells: Sequence[str], starts: list[int], errors: dict[int, str]
) -> list[bytes]:
    """Convert the cells of one CSV column to JSON members, `"name":value`. An invalid cell's error is added
    to `errors` under its row's first line, which `starts` gives for each cell.
    """
    prefix = encode(name) + b":"
    converted, failed = dict.fromkeys(cells, b""), {}
    for cell in converted:
        try:
            converted[cell] = prefix + column.convert(cell)
        except ValueError as error:
            failed[cell] = str(error)
    if failed:
        for start, cell in zip(starts, cells, strict=True):
            if cell in failed:
                errors.setdefault(start, failed[cell])
    return [converted[cell] for cell in cells]
