"""Detects the delimiter and header of a CSV file. If either is ambiguous, the error names the setting that
decides it. No I/O.
"""

from __future__ import annotations

import re
from collections import Counter
from itertools import islice, takewhile

from streamkeep.connect.connectors.files.reading.cells import is_number_or_date
from streamkeep.connect.connectors.files.reading.csv_fields import Fields, split_fields
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions, Table
from streamkeep.connect.connectors.files.reading.rows import UnreadableError
from streamkeep.datatypes.values import excerpt

_SAMPLE_ROWS = 200
_MAX_TITLE_LINES = 5
_MAX_COLUMNS = 16_384
_EXCEL_HINT = re.compile(r'"?sep=([^"\r\n])"?\s*')
_COMMENT = re.compile(r'"?#')
_PROSE_COMMENT = re.compile(r'"?#+\s')
_LABELLED_COMMENT = re.compile(r'"?#+\s[^,;\t|]*:\s')
_FIX = "set header_line to the line with the column names, or name the columns with the columns setting"


def find_table(lines: list[str], options: CsvOptions) -> tuple[Table, int] | None:
    """Detect the delimiter and column names in the first lines of a file. Return them with the number of
    lines before the data, or return None if all lines are blank."""
    hint = _EXCEL_HINT.fullmatch(lines[0])
    skipped = options.header_line - 1 if options.header_line else int(hint is not None)
    lines = ["" if index < skipped else line for index, line in enumerate(lines)]
    stated = options.delimiter or (hint[1] if hint else None)
    if not (options.header_line or options.columns):
        comments = _count_comments(lines, stated, options)
        lines[:comments] = [""] * comments
    delimiter = stated or _detect_delimiter(lines, options)
    if not (rows := _sample(lines, delimiter, options)):
        return None
    if options.columns:
        names, data_start = options.columns, rows[0].end if options.header_line else skipped
    else:
        rows = rows if options.header_line else _without_title(rows)
        names, data_start = _names(rows, trusted=options.header_line is not None), rows[0].end
    first = lines[rows[0].start]
    padded = first.count(delimiter) == first.count(delimiter + " ") > 0
    return Table(delimiter, padded, names, ((),) * len(names)), data_start


def _count_comments(lines: list[str], delimiter: str | None, options: CsvOptions) -> int:
    """Return how many of the first lines are comments, or blank lines among them.

    A header may begin with # too, as in `#,name`, and so may the rows below it. A line that is as wide as the
    table is therefore a comment only if it has a label, as in `# Exported: May 4, 2024`.
    """
    above = list(takewhile(lambda line: _COMMENT.match(line) or not line.strip(" ,;\t\r\n"), lines))
    if not any(map(_COMMENT.match, above)):
        return 0
    rest = [""] * len(above) + lines[len(above) :]
    delimiter = delimiter or _detect_delimiter(rest, options)
    table = _without_title(_sample(rest, delimiter, options))
    for index, line in enumerate(above):
        if not _COMMENT.match(line) or _LABELLED_COMMENT.match(line):
            continue
        if not table:
            return index
        width = sum(map(_filled, _sample([line], delimiter, options)))
        if _filled(table[0]) <= width <= len(table[0].cells):
            if _PROSE_COMMENT.match(line) and not _data_in(table[0].cells):
                raise _two_headers(index, table[0].start)
            return index
    return len(above)


def _two_headers(first_index: int, second_index: int) -> UnreadableError:
    return UnreadableError(
        f"line {first_index + 1}: the header could be here or on line {second_index + 1}; set header_line"
    )


def _sample(lines: list[str], delimiter: str, options: CsvOptions) -> list[Fields]:
    rows = split_fields(lines, delimiter, padded=delimiter != " ", quoting=options.quoting)
    return list(islice((row for row in rows if not row.is_blank), _SAMPLE_ROWS))


def _detect_delimiter(lines: list[str], options: CsvOptions) -> str:
    scores = {delimiter: _score(_sample(lines, delimiter, options)) for delimiter in ",;\t|"}
    best, second = sorted(scores, key=scores.__getitem__, reverse=True)[:2]
    if scores[best] == scores[second] != (0, 0):
        raise UnreadableError(f"line 1: the delimiter could be {best!r} or {second!r}; set delimiter")
    return best


def _score(rows: list[Fields]) -> tuple[float, int]:
    """Score a candidate delimiter by how evenly it has split `rows`. Higher is better."""
    # The score is (share of rows with the most common field count, that count).
    widths = Counter(len(row.cells) for row in rows if len(row.cells) > 1)
    if not widths or (len(rows[0].cells) < 2 and 2 * widths.total() < len(rows)):
        return 0, 0
    return max((count / len(rows), width) for width, count in widths.items())


def _without_title(rows: list[Fields]) -> list[Fields]:
    """Return the rows without the title above the header, if there is one. A title consists of rows of one or
    two cells, followed by a blank row and a wider table."""
    widest = 0
    for index, row in enumerate(rows):
        filled = _filled(row)
        if index and filled > widest and row.start > rows[index - 1].end:
            return rows[index:] if _is_title(rows[:index], rows[index:]) else rows
        if (widest := max(widest, filled)) > 2 or index > 20:
            break
    return rows


def _is_title(above: list[Fields], table: list[Fields]) -> bool:
    """Return whether the rows `above` the table in a CSV file are a title that can be skipped. Raises
    UnreadableError if they could be data, because skipping data would lose it silently.
    """
    header, *data = table
    wide = sum(1 for row in data if len(row.cells) >= _filled(header))
    if (2 * wide <= len(data)) if data else _data_in(header.cells):
        return False
    has_values = any(is_number_or_date(cell.strip()) for row in data for cell in row.cells)
    is_clearly_header = has_values or (len(data) > 1 and wide == len(data))
    if (len(above) == 1 and (data or _filled(above[0]) == 1)) or _data_in(above[0].cells):
        return True
    if _filled(above[0]) == 1:
        if is_clearly_header and (len(above) <= _MAX_TITLE_LINES or max(map(_filled, above)) > 1):
            return True
    elif above[0].cells[0].rstrip().endswith(":"):  # labelled values, such as "Account:,Savings"
        return True
    raise _two_headers(above[0].start, header.start)


def _filled(row: Fields) -> int:
    return sum(1 for cell in row.cells if cell.strip())


def _names(rows: list[Fields], *, trusted: bool) -> tuple[str, ...]:
    header, *data = rows
    names = [cell.strip() for cell in header.cells]
    while names and not names[-1]:
        names.pop()
    if len(names) > 1 and not names[0] and all(names[1:]) and _is_used(0, data):
        names[0] = "index"  # pandas and R write their row labels without a name
    if fault := _fault(names, data) or (None if trusted else _data_in(names)):
        raise UnreadableError(f"line {header.start + 1}: this is not a usable header, since {fault}; {_FIX}")
    return tuple(names)


def _fault(names: list[str], data: list[Fields]) -> str | None:
    if not 0 < len(names) <= _MAX_COLUMNS:
        return (
            f"the line has more than {_MAX_COLUMNS} columns" if names else "the line's quotes are malformed"
        )
    for index, name in enumerate([*names, ""]):
        if not name and _is_used(index, data):
            return f"column {index + 1} has values but no name"
    name, count = Counter(filter(None, names)).most_common(1)[0]
    return f"{count} columns are named {excerpt(name)}" if count > 1 else None


def _is_used(index: int, data: list[Fields]) -> bool:
    return 2 * sum(1 for row in data if index < len(row.cells) and row.cells[index].strip()) > len(data)


def _data_in(names: list[str]) -> str | None:
    return next(
        (f"{excerpt(name)} looks like data, not a column name" for name in names if is_number_or_date(name)),
        None,
    )
