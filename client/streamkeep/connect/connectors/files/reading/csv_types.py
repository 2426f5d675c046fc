"""Infers the type of a CSV column. No I/O.

A "spelling" is a way of writing values, such as day-first dates or numbers with a decimal comma. If several
spellings fit a column equally well, all remain candidates. A cell is rejected if the candidates disagree on
its value. For example, 01/02/2024 is accepted only if the column also has a date like 25/03/2024, which
settles the order. A column that leaves its decimal mark open takes the one on which the other columns agree.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from streamkeep.connect.connectors.files.reading import cells
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions
from streamkeep.datatypes.values import encode, excerpt

Spellings = tuple[str, ...]

_TEXT, _NUMBER = ("text",), ("point", "comma")
_SPELLINGS = {"text": _TEXT, "date": ("dmy", "mdy"), "number": _NUMBER, "boolean": ("boolean",)}
_TYPES = {spelling: name for name, spellings in _SPELLINGS.items() for spelling in spellings}
_MISSING = frozenset({"", "na", "n/a", "#n/a", "nan", "null", "none", "\\n"})
"""Cells that mean null in a number, date or boolean column. A text column keeps them: NA may be Namibia."""
_SET_DECIMAL = 'set decimal = "." or ","'
_SET_DATE_FORMAT = 'set date_format, such as "%d/%m/%Y" or "%m/%d/%Y"'


def kind_of(spellings: Spellings) -> str:
    """Return the type that a column's spellings stand for, or "" if it has had no value yet."""
    return _TYPES[spellings[0]] if spellings else ""


def agreed_mark(columns: Iterable[Column]) -> Spellings:
    """Return the spelling of all the columns that have settled their decimal mark, or () if there is none."""
    settled = {each.spellings for each in columns if each.spellings in (("point",), ("comma",))}
    return settled.pop() if len(settled) == 1 else ()


class Column:
    """Infers one column's type and converts its cells."""

    def __init__(self, name: str, spellings: Spellings, options: CsvOptions, delimiter: str) -> None:
        self._name = name
        self._nulls = frozenset(options.null_values)
        self._declared = options.types.get(name, options.types.get("*"))
        self._prefers_point = delimiter == "," and options.decimal is None
        self._readers = _readers(options)
        if self._declared and not (spellings and _TYPES[spellings[0]] == self._declared):
            spellings = _SPELLINGS[self._declared]
        self.spellings = spellings

    def learn(self, column: Sequence[str]) -> None:
        """Narrow down the column's possible formats, such as day-first or month-first dates, to those that
        parse the largest number of the given cells. If the column has no type yet, infer it from these cells.
        """
        if len(self.spellings) == 1:
            return
        if self.spellings == _NUMBER and not re.search("[.,]", "".join(column)):
            return  # nothing here tells the decimal marks apart
        counts = Counter(map(str.strip, column))
        values = {cell: count for cell, count in counts.items() if not self._is_missing(cell)}
        if values:
            self.spellings = self._best(self.spellings, values)[0] if self.spellings else self._infer(values)

    def adopt_mark(self, agreed: Spellings, column: Sequence[str]) -> None:
        """Take the file's decimal mark if these cells need one, and each of them fits both.

        The mark then stays, so a later cell that contradicts it is rejected. A column of plain integers
        remains free to show its own.
        """
        if not agreed or self.spellings != _NUMBER:
            return
        fits = [
            [bool(self._readers[spelling](cell.strip())) for spelling in _NUMBER]
            for cell in set(column)
            if "," in cell or "." in cell
        ]
        numbers = list(filter(any, fits))
        if numbers and all(map(all, numbers)):
            self.spellings = agreed

    def convert(self, cell: str) -> bytes:
        """Return the cell as JSON. Raises ValueError, with the cause and the fix, if it does not fit the
        column."""
        if self.spellings in ((), _TEXT):
            return b"null" if cell in self._nulls else encode(cell)
        if self._is_missing(cell := cell.strip()):
            return b"null"
        if self.spellings[0] in _NUMBER and cells.is_plain_integer(cell):
            return cell.encode()
        try:
            return self._read(cell).encode()
        except ValueError as error:
            raise ValueError(
                f"{excerpt(cell)} in column {excerpt(self._name)} {error}, "
                f'or keep the column as text with types = {{{encode(self._name).decode()} = "text"}}'
            ) from None

    def _is_missing(self, cell: str) -> bool:
        return cell in self._nulls or cell.lower() in _MISSING

    def _infer(self, values: dict[str, int]) -> Spellings:
        for name in ("date", "number", "boolean"):
            spellings, fitting = self._best(_SPELLINGS[name], values)
            if 2 * fitting > sum(values.values()):
                return _TEXT if name == "number" and any(map(cells.is_identifier, values)) else spellings
        return _TEXT

    def _best(self, spellings: Spellings, values: dict[str, int]) -> tuple[Spellings, int]:
        fitting = {
            spelling: sum(count for cell, count in values.items() if self._readers[spelling](cell))
            for spelling in spellings
        }
        most = max(fitting.values())
        return tuple(spelling for spelling in spellings if fitting[spelling] == most), most

    def _read(self, cell: str) -> str:
        kind = _TYPES[self.spellings[0]]
        spellings = self._number_spellings(cell) if kind == "number" else self.spellings
        readings = sorted({value for spelling in spellings if (value := self._readers[spelling](cell))})
        if not readings:
            raise ValueError(f"is not a {kind} like the rest of the column; correct it")
        if len(readings) > 1:
            fix = _SET_DECIMAL if kind == "number" else _SET_DATE_FORMAT
            # Dead letters leave out only what is quoted.
            shown = (excerpt(each.strip('"')) for each in readings)
            raise ValueError(f"could be {' or '.join(shown)}; {fix}")
        return readings[0]

    def _number_spellings(self, cell: str) -> Spellings:
        if not self._declared and cells.is_identifier(cell):
            raise ValueError(
                "would lose digits as a number, but earlier rows made the column numeric; correct it"
            )
        if not self._prefers_point:
            return self.spellings
        if "," in cell and not cells.read_number(cell, ".") and cells.read_number(cell, ","):
            raise ValueError(f"could be a list or a number with a decimal comma; {_SET_DECIMAL}")
        if self.spellings == ("comma",) and "." in cell:
            return _NUMBER
        return _NUMBER if "," in cell and self.spellings != ("point",) else ("point",)


def _readers(options: CsvOptions) -> dict[str, Callable[[str], str | None]]:
    """Return the cell parser for each value format, by name.

    A number may have a decimal point or comma, and a date may start with the day or the month, so each has
    two formats. If the `decimal` or `date_format` setting decides the matter, both get the same parser.
    """
    readers: dict[str, Callable[[str], str | None]] = {
        "point": partial(cells.read_number, mark=options.decimal or "."),
        "comma": partial(cells.read_number, mark=options.decimal or ","),
        "dmy": partial(cells.read_date, day_first=True),
        "mdy": partial(cells.read_date, day_first=False),
        "boolean": cells.read_boolean,
    }
    if options.date_format:
        readers["dmy"] = readers["mdy"] = partial(cells.read_formatted_date, date_format=options.date_format)
    return readers
