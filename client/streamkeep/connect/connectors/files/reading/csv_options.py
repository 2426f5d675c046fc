"""The settings for reading CSV, and the structure that is detected in each file."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

import msgspec

from streamkeep.datatypes.times import has_year

TotalRow = Literal["skip", "keep"] | None


@dataclass(kw_only=True)
class CsvOptions:
    """The CSV settings of the files source."""

    delimiter: str | None = None
    """CSV: the character between fields. Default: comma, semicolon, tab or `|`, detected per file."""
    quoting: bool | None = None
    """CSV: whether fields may be enclosed in quotes. The default allows quotes, but rejects a quoted field
    that appears to span whole rows, which suggests a stray quote.
    """
    header_line: int | None = None
    """CSV: the line with the column names, counted from 1. Default: detected per file."""
    columns: tuple[str, ...] = ()
    """CSV: column names for files without a header. With `header_line`, they replace that line's names."""
    types: dict[str, Literal["text", "number", "boolean", "date"]] = field(default_factory=dict)
    """CSV: types by column name; `*` stands for all other columns. Default: inferred per file."""
    decimal: Literal[".", ","] | None = None
    """CSV: the decimal mark. Default: inferred, and ambiguous numbers are rejected."""
    date_format: str | None = None
    """CSV: a `strptime` format such as `%d/%m/%Y`. Default: inferred, and ambiguous dates are rejected."""
    null_values: tuple[str, ...] = ("",)
    """CSV: cells that mean null in every column."""
    total_row: TotalRow = None
    """CSV: whether a last row that looks like a total is left out or read. Default: it is rejected."""

    def __post_init__(self) -> None:
        if self.delimiter == "\\t":  # as typed on a command line
            self.delimiter = "\t"
        if self.delimiter is not None and (len(self.delimiter) != 1 or self.delimiter in '"\r\n'):
            raise ValueError("delimiter: must be one character, and not a quote or a line end")
        if self.header_line is not None and self.header_line < 1:
            raise ValueError("header_line: lines are counted from 1; for files without a header, set columns")
        if not all(self.columns) or len(set(self.columns)) < len(self.columns):
            raise ValueError("columns: names must be unique and not empty")
        if self.date_format is not None and not has_year(self.date_format):
            raise ValueError('date_format: must be a strptime format with a year, such as "%d/%m/%Y"')


class Table(msgspec.Struct, frozen=True):
    """The detected structure of a CSV file.

    The connector saves it in its source offset, to parse the file the same way after a restart.
    """

    delimiter: str
    padded: bool
    """Whether a space follows each delimiter."""
    names: tuple[str, ...]
    """The column names. An empty name marks an unnamed column, in which any value is an error."""
    spellings: tuple[tuple[str, ...], ...]
    """For each column, the formats that fit all its cells so far, such as `dmy` (day-first dates) or `point`
    (numbers with a decimal point). Empty until the column has had a value."""
