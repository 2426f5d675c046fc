"""The result of a SQL query, and its formatting as CSV or JSON lines."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from streamctl.escaping import escape_json
from streamkeep.datatypes.values import quote_non_finite, without_formula

Row = Sequence[str | None]

BYTE_ORDER_MARK = "\ufeff"
"""Starts a CSV file for spreadsheets. Without it, Excel reads UTF-8 in the system's code page."""

_NEEDS_QUOTES = re.compile(r'[",;\t\r\n]|^\Z')
"""Matches a CSV cell that must be quoted.

Semicolons and tabs are included, because spreadsheets in some locales split cells at them.
"""
_STRING_OR_BARE_POINT = re.compile(r'"(?:[^"\\]++|\\.)*+"|(?<!\d)(\.)')
_BARE_POINT = re.compile(r"\.(?<=[-\[,: ]\.)\d")
_LINE_BREAKS = str.maketrans("\r\n", "  ")


@dataclass(frozen=True, slots=True)
class Result:
    """The columns and rows of a SQL query's result. The rows are computed lazily, as `chunks` is read."""

    names: Sequence[str]
    types: Sequence[str]
    is_numeric: Sequence[bool]
    chunks: Iterator[Sequence[Row]]


def csv_text(rows: Iterable[Row], *, spreadsheet: bool = False) -> str:
    """Return the rows as CSV. NULL is an empty cell, and the empty string is `""`.

    With `spreadsheet`, a cell that would run as a formula gets a leading apostrophe.
    """
    return "".join(",".join(_cell(cell, spreadsheet=spreadsheet) for cell in row) + "\n" for row in rows)


def _cell(text: str | None, *, spreadsheet: bool) -> str:
    if text is None:
        return ""
    if spreadsheet:
        text = without_formula(text)
    return '"' + text.replace('"', '""') + '"' if _NEEDS_QUOTES.search(text) else text


def json_lines(names: Sequence[str], rows: Iterable[Row], *, prefix: str = "") -> str:
    """Return one line with a JSON object for each row.

    Each cell must already be JSON text, except that a bare NaN or infinity is accepted and put in quotes.
    """
    labels = [json.dumps(name, ensure_ascii=False) + ": " for name in _unique(names)]
    objects = (
        ", ".join(label + (cell or "null") for label, cell in zip(labels, row, strict=True)) for row in rows
    )
    # A cell of the type JSON keeps its original white space.
    text = "".join(f"{prefix}{{{members.translate(_LINE_BREAKS)}}}\n" for members in objects)
    if _BARE_POINT.search(text):  # DuckDB writes a DECIMAL(2,2) as .50, which is not JSON.
        text = _STRING_OR_BARE_POINT.sub(lambda found: "0." if found[1] else found[0], text)
    return escape_json(quote_non_finite(text.encode()).decode())


def _unique(names: Sequence[str]) -> list[str]:
    """Add a suffix to repeated column names, as from a join, because JSON parsers keep only one of each."""
    unique: list[str] = []
    for name in names:
        candidate, number = name, 0
        while candidate in unique or (number and candidate in names):
            number += 1
            candidate = f"{name}_{number}"
        unique.append(candidate)
    return unique
