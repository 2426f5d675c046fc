"""Decides whether the last row of a CSV file looks like a row of totals. No I/O.

That cannot be known, since a customer may be called Total. So such a row is neither read nor left out until
the user has said which is right.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal

from streamkeep.connect.connectors.files.reading.cells import is_number_or_date, read_number

TOTALS = "this looks like a row of totals"

_WORDS = r"(grand|sub)?[ -]?total[se]?|totaal|sum|(gesamt|zwischen)?summe|(ins)?gesamt"
_LABEL = re.compile(rf"({_WORDS})\s*:?", re.IGNORECASE)
_WITHIN_LABEL = re.compile(rf"(?<![^\W_])({_WORDS})(?![^\W_])", re.IGNORECASE)
_UNITS = "$€£¥% \xa0"
_MAX_EXPONENT = 400
_FLOAT_ERROR = Decimal("1e-12")


def has_total_label(cells: Sequence[str]) -> bool:
    """Return whether the row's first value is nothing but a word such as Total."""
    return bool(_LABEL.fullmatch(next(filter(None, map(str.strip, cells)), "")))


def may_be_total(cells: Sequence[str]) -> bool:
    """Return whether the row's label is empty or contains such a word. Numbers and dates are no label."""
    if not cells[0].strip():
        return True
    texts = (each for each in map(str.strip, cells) if each and not is_number_or_date(each))
    return bool(_WITHIN_LABEL.search(next(texts, "")))


def summed_column(rows: Iterable[Mapping[str, str | None]]) -> str | None:
    """Return the name of a column whose last cell is the sum of those above it, if there is one."""
    # By column and decimal mark. A column of zeros gets no entry, since it is no evidence.
    sums: dict[tuple[str, str], Decimal] = defaultdict(Decimal)
    subtotals: dict[tuple[str, str], Decimal] = defaultdict(Decimal)
    last: Mapping[str, str | None] = {}
    for row in rows:
        is_subtotal = bool(last) and may_be_total([each or "" for each in last.values()])
        for place, number in _numbers(last):
            if number:
                sums[place] += number
                subtotals[place] += number if is_subtotal else 0
        last = row
    for place, total in _numbers(last):
        if place in sums:
            without_subtotals = sums[place] - subtotals[place]
            if _equals(total, sums[place]) or (without_subtotals and _equals(total, without_subtotals)):
                return place[0]
    return None


def _numbers(row: Mapping[str, str | None]) -> Iterator[tuple[tuple[str, str], Decimal]]:
    for name, cell in row.items():
        for mark in ".," if cell else "":
            text = read_number((cell or "").strip(_UNITS), mark)
            if text and abs((number := Decimal(text)).adjusted()) < _MAX_EXPONENT:
                yield (name, mark), number


def _equals(total: Decimal, exact: Decimal) -> bool:
    """A spreadsheet may have rounded the total, or added floats."""
    half_unit = Decimal(5).scaleb(min(0, int(total.as_tuple().exponent)) - 1)
    return abs(total - exact) <= max(half_unit, abs(exact) * _FLOAT_ERROR)
