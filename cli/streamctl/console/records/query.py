"""A search for records in the console, and its results. Both travel between processes as JSON."""

from __future__ import annotations

from msgspec import Struct

from streamctl.console.codecs import AUTO


class Query(Struct, frozen=True):
    """A search for records in the web console.

    `offsets` is a range in the syntax of `consume -O`. `key`, `value` and `header` are regular expressions
    or, with `is_plain`, texts. `field` is a `FieldCondition`. The formats are those of `codecs`.
    `before` selects a later page of results: in each partition, only records below its offset are searched.
    With `is_forward`, `after` does so, and has the first offset to read in each partition.
    """

    topic: str
    partition: int | None = None
    offsets: str = ""
    key: str = ""
    value: str = ""
    header: str = ""
    before: dict[int, int] | None = None
    follow: bool = False
    registry: dict[str, str] = {}
    """The options of the schema registry through which records are decoded, if there is one."""
    is_plain: bool = False
    field: str = ""
    key_format: str = AUTO
    value_format: str = AUTO
    export: str = ""
    """The format of the file to make of all matches, or "" for a page of them."""
    start: str = ""
    until: str = ""
    """Like `start`, a bound in the syntax of `positions`. Both narrow `offsets`."""
    group: str = ""
    """A group whose committed offsets are another lower bound."""
    is_forward: bool = False
    after: dict[int, int] | None = None
    exact_key: str = ""
    columns: tuple[str, ...] = ()

    @property
    def is_later_page(self) -> bool:
        return bool(self.before or self.after)

    @property
    def is_search(self) -> bool:
        return bool(self.key or self.value or self.header or self.field or self.exact_key)


class Row(Struct, frozen=True):
    """A record, formatted as one row of the console's list of records."""

    partition: int
    offset: int
    timestamp_ms: int
    key: str | None
    value: str | None
    cells: list[str | None] = []
    """The fields that `Query.columns` names, or nothing if the value has no fields."""


class Found(Struct):
    """The results of a record search so far.

    `rows` are a page of matches or, in a live view, those that have just arrived. `total` is the number of
    offsets in the searched range. `next_page` is the `Query.before` or `Query.after` of the next page, if
    there is one. `skipped` counts matches that arrived too fast to be shown.
    """

    rows: list[Row]
    examined: int = 0
    total: int = 0
    skipped: int = 0
    is_done: bool = False
    next_page: dict[int, int] | None = None
    notes: list[str] = []
    """The reasons why matches may be missing."""
    text: str = ""
    """The next piece of an export, which has `exported` records with it."""
    exported: int = 0
    doubts: list[str] = []
    """The reasons why the query may not mean what the user wants, such as a field that no record has."""
    exact_condition: str = ""
    """The filter to use instead of the range's times, if timestamps are out of order."""
    unproven_condition: str = ""
    """That filter, if no disorder was found, but the records after the range were only sampled."""
    fields: list[str] = []
    """Paths that could be shown as columns."""
