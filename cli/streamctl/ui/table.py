"""Lays out tables as text.

A table that is wider than the terminal is made to fit by the first of these steps that is enough:

1. Wrap the text of the last column.
2. Wrap the headings and narrow the gaps.
3. Hide columns, and name them below the table.
4. Print each row as a card of `COLUMN  value` lines, like psql's `\\x`.

A table with only a few rows is printed as cards rather than hide a column that is not marked optional. Words
are never split, so paths and ids can be copied.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from unicodedata import combining, east_asian_width

import click

from streamctl.escaping import escape_line
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.reports.unknown import Unknown

_GAP = 2
_MIN_WRAP_WIDTH = 16
_MAX_CARD_LINES = 20


@dataclass(frozen=True, slots=True)
class _Column:
    heading: str
    cells: list[str]
    is_numeric: bool

    def heading_lines(self, *, compact: bool) -> list[str]:
        if not compact:
            return [self.heading]
        room = max(map(_width, [*self.cells, *self.heading.split()]), default=0)
        return _wrap(self.heading, max(room, 1)) or [""]

    def width(self, *, compact: bool) -> int:
        return max(map(_width, [*self.heading_lines(compact=compact), *self.cells]))


def render(table: Table, *, bold: bool = False, width: int | None = None) -> str:
    """Return the table as aligned text of at most `width` columns. `bold` also enables colors."""
    columns = [_column(table, index, color=bold) for index in range(len(table.columns))]
    card_lines = len(table.rows) * (len(columns) + 1)
    for shown in _selections(columns, table.optional, hide_any=card_lines > _MAX_CARD_LINES):
        for compact, gap in ((False, _GAP), (True, _GAP), (True, 1)):
            if (text := _grid(shown, width, compact=compact, gap=gap, bold=bold)) is not None:
                hidden = ", ".join(each.heading for each in columns if each not in shown)
                footer = f"(too wide for this terminal: {hidden}; see -o json)" if hidden else ""
                return "\n".join([text, *_wrap(footer, width or 80)])
    assert width is not None
    return _cards(columns, width, bold=bold)


def _column(table: Table, index: int, *, color: bool) -> _Column:
    cells = [row[index] for row in table.rows]
    is_numeric = bool(cells) and all(isinstance(cell, int | float | Unknown | None) for cell in cells)
    return _Column(table.columns[index], [_text(cell, color=color) for cell in cells], is_numeric)


def _selections(
    columns: list[_Column], optional: Sequence[str], *, hide_any: bool
) -> Iterator[list[_Column]]:
    """Yield ever smaller sets of columns, to find one that fits the terminal.

    The `optional` columns are dropped first. With `hide_any`, the others follow from right to left, except
    for the first and the last.
    """
    yield columns
    others = [each.heading for each in reversed(columns[1:-1])] if hide_any else []
    for heading in dict.fromkeys([*optional, *others]):
        columns = [each for each in columns if each.heading != heading]
        yield columns


def _grid(
    columns: Sequence[_Column], width: int | None, *, compact: bool, gap: int, bold: bool
) -> str | None:
    """Return the table as text with one line for each row, or None if the columns do not fit in `width`."""
    widths = [each.width(compact=compact) for each in columns]
    cells = [each.cells for each in columns]
    indent = sum(widths[:-1]) + gap * (len(widths) - 1)
    if width is not None and indent + widths[-1] > width:
        room = width - indent
        words = [columns[-1].heading, *" ".join(cells[-1]).split()]
        if room < max(_MIN_WRAP_WIDTH, width // 3, *map(_width, words)):
            return None
        cells[-1] = [_hanging(cell, indent, width) for cell in cells[-1]]

    def line(row: Sequence[str]) -> str:
        padded = [
            " " * (room - _width(cell)) + cell if column.is_numeric else cell + " " * (room - _width(cell))
            for cell, room, column in zip(row, widths, columns, strict=True)
        ]
        return (" " * gap).join(padded).rstrip()

    headings = zip_longest(*(each.heading_lines(compact=compact) for each in columns), fillvalue="")
    head = [_bold(line(row), bold=bold) for row in headings]
    return "\n".join([*head, *map(line, zip(*cells, strict=True))])


def _cards(columns: Sequence[_Column], width: int, *, bold: bool) -> str:
    headings = [each.heading for each in columns]
    if not columns[0].cells:
        return _bold("\n".join(_wrap((" " * _GAP).join(headings), width)), bold=bold)
    room = max(map(len, headings))

    def line(heading: str, cell: str) -> str:
        return (
            _bold(heading.ljust(room), bold=bold) + " " * _GAP + _hanging(cell, room + _GAP, width)
        ).rstrip()

    cards = (map(line, headings, row) for row in zip(*(each.cells for each in columns), strict=True))
    return "\n\n".join("\n".join(filter(None, lines)) for lines in cards)


def _hanging(text: str, indent: int, width: int) -> str:
    """Wrap a cell that starts at column `indent`, so that its other lines start there too."""
    if width - indent < _MIN_WRAP_WIDTH or "\x1b" in text:
        return text
    return ("\n" + " " * indent).join(_wrap(text, width - indent))


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)


def _bold(text: str, *, bold: bool) -> str:
    return click.style(text, bold=True) if bold else text


def _width(text: str) -> int:
    """The number of terminal columns that the text takes."""
    text = click.unstyle(text) if "\x1b" in text else text
    if text.isascii():
        return len(text)
    return sum(0 if combining(each) else 2 if east_asian_width(each) in "WF" else 1 for each in text)


def _text(cell: Cell, *, color: bool) -> str:
    if cell is None:
        return "-"
    if isinstance(cell, str):
        text = escape_line(cell)
        return click.style(text, fg="red") if color and isinstance(cell, Alarming) else text
    if isinstance(cell, int):
        return str(cell)
    if isinstance(cell, float):
        return f"{cell:.1f}"
    return ",".join(map(str, cell)) or "-"
