"""Prepares tables for display in the web console: adds links to cells, and sorts and paginates rows.

This module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from streamctl.reports.table import Alarming, Table
from streamctl.reports.unknown import UNKNOWN, Unknown
from streamctl.text import id_list, size_text

PAGE_ROWS = 100

_IDENTIFIERS = frozenset({"PARTITION", "BROKER", "COORDINATOR", "LEADER", "PRODUCER", "EPOCH", "PID", "TASK"})
_DURATION_COLUMNS = frozenset({"OPEN", "FOR", "BUSY"})
_DURATION = re.compile(r"([0-9.]+) (s|min|h|d)")
_UNITS_S = {"s": 1, "min": 60, "h": 3_600, "d": 86_400}
_STATES = {
    "good": ("ok", "stable", "running", "active", "following", "online", "allow", "caught up"),
    "idle": (
        "empty",
        "paused",
        "stopped",
        "finished",
        "done",
        "unknown",
        "ongoing",
        "prepare-",
        "complete-commit",
        "complete-abort",
    ),
    "bad": ("no leader", "under min ISR", "fenced", "unreachable", "offline", "refused", "stalled", "deny"),
}


def url(path: str, /, **parameters: object) -> str:
    """Return `path` with a query string made of `parameters`, omitting those that are None or empty."""
    query = urlencode({name: value for name, value in parameters.items() if value not in (None, "")})
    return f"{path}?{query}" if query else path


def topic_url(name: str, tab: str = "", /, **parameters: object) -> str:
    return url(f"/topics/{quote(name, safe='')}{f'/{tab}' if tab else ''}", **parameters)


def group_url(name: str) -> str:
    return url("/group", name=name)


_LINKS: dict[str, Callable[[str], str]] = {"TOPIC": topic_url, "GROUP": group_url}


@dataclass(frozen=True, slots=True)
class Shown:
    """A table cell, prepared for display on a web page.

    If `number` is set, the cell is right-aligned and sorted by that number. `tone` (good, idle, warn or bad)
    colors a cell that shows a state. `trend` returns the SVG path of a sparkline, and is called only for
    visible rows. If `action` is set, the cell is a button that asks `question` and then posts to that URL.
    """

    text: str
    number: float | None = None
    href: str = ""
    tone: str = ""
    trend: Callable[[], str] | None = None
    percent: int | None = None
    action: str = ""
    question: str = ""
    links: Sequence[Shown] = ()
    is_null: bool = False


MISSING = Shown("\N{EN DASH}", is_null=True)
NOT_KNOWN = Shown(UNKNOWN, is_null=True)


def state(text: str) -> Shown:
    """Return a table cell that shows a state in color. Unrecognized states get the warning color."""
    return Shown(text, tone=next((tone for tone, words in _STATES.items() if text.startswith(words)), "warn"))


def size(size_bytes: int | None) -> Shown:
    return NOT_KNOWN if size_bytes is None else Shown(size_text(size_bytes), size_bytes)


def rate_text(per_s: float | None) -> str:
    if per_s is None:
        return MISSING.text
    return f"{per_s:.1f}" if 0 < per_s < 10 else f"{per_s:,.0f}"


def links(names: Sequence[str], url_of: Callable[[str], str], *, limit: int = 2) -> Shown:
    """Return a cell that shows the first `limit` names as links, and the rest as a count such as "+3"."""
    rest = f"+{len(names) - limit}" if len(names) > limit else ""
    return Shown(rest, links=[Shown(name, href=url_of(name)) for name in names[:limit]]) if names else MISSING


def _shown(column: str, cell: Any) -> Shown:
    if isinstance(cell, Shown):
        return cell
    if isinstance(cell, int | float):
        return Shown(str(cell) if column in _IDENTIFIERS else f"{cell:,}", cell)
    if not cell or cell == "-" or isinstance(cell, Unknown):
        return NOT_KNOWN if isinstance(cell, Unknown) else MISSING
    if not isinstance(cell, str):
        return Shown(id_list(cell).replace(",", ", "))
    if column in ("STATE", "PERMISSION"):
        return state(cell)
    link, tone = _LINKS.get(column), "bad" if isinstance(cell, Alarming) else ""
    return Shown(cell, _seconds(column, cell), href=link(cell) if link else "", tone=tone)


def _seconds(column: str, text: str) -> float | None:
    """Parse a duration cell such as `12 min` into seconds, for sorting. Return None for any other cell."""
    found = _DURATION.fullmatch(text) if column in _DURATION_COLUMNS else None
    return float(found[1]) * _UNITS_S[found[2]] if found else None


def _order(cell: Shown) -> tuple[int, float, str]:
    """Return a sort key. Missing values come before all others."""
    if cell.number is not None:
        return (1, cell.number, "")
    return (0, 0, "") if cell.is_null else (2, 0, (cell.links or [cell])[0].text.casefold())


class Grid(NamedTuple):
    """A table like the reports' `Table`, whose cells may also carry links, colors and buttons (`Shown`)."""

    columns: Sequence[str]
    rows: Sequence[Sequence[Any]]
    optional: Sequence[str] = ()


class Heading(NamedTuple):
    """A table column's heading, with a link that sorts the table by this column.

    `order` is the heading's `aria-sort` value.
    """

    title: str
    is_numeric: bool
    is_optional: bool
    href: str
    order: str


@dataclass(frozen=True, slots=True)
class Listing:
    """One page of a paginated table.

    `first` is the number of the page's first row, starting at 1. The URL of the previous or next page is
    empty if there is no such page.
    """

    headings: Sequence[Heading]
    rows: Sequence[Sequence[Shown]]
    total: int
    first: int
    previous_url: str
    next_url: str


def listing(
    table: Table | Grid,
    path: str,
    query: Mapping[str, str],
    name: str = "",
    *,
    show: Callable[[Sequence[Any]], list[Shown]] | None = None,
) -> Listing:
    """Sort and paginate a table as the URL's `query` parameters request.

    `name` prefixes those parameters, so that a page can have several tables. Passing a row formatter as
    `show` disables sorting.
    """
    sort_key, page_key = (f"{name}_{key}" if name else key for key in ("sort", "page"))
    sort, rows = query.get(sort_key, ""), list(table.rows)
    if (column := sort.removeprefix("-")) and column in table.columns and not show:
        position = table.columns.index(column)
        rows.sort(key=lambda row: _order(_shown(column, row[position])), reverse=sort.startswith("-"))
    last_page, wanted = max(1, -(-len(rows) // PAGE_ROWS)), query.get(page_key, "")
    page = min(max(1, int(wanted[:9])), last_page) if wanted.isdecimal() else 1
    start = (page - 1) * PAGE_ROWS
    shown = list(map(show or (lambda row: list(map(_shown, table.columns, row))), rows[start:][:PAGE_ROWS]))

    def heading(position: int, title: str) -> Heading:
        is_numeric = any(row[position].number is not None and not row[position].tone for row in shown)
        first, second = (f"-{title}", title) if is_numeric else (title, f"-{title}")
        href = url(path, **{**query, sort_key: second if sort == first else first, page_key: None})
        order = {title: "ascending", f"-{title}": "descending"}.get(sort, "") if title else ""
        is_sortable = path and title and len(rows) > 1 and not show
        return Heading(title, is_numeric, title in table.optional, href if is_sortable else "", order)

    previous_url, next_url = (
        url(path, **{**query, page_key: each}) if 1 <= each <= last_page else ""
        for each in (page - 1, page + 1)
    )
    headings = [heading(*each) for each in enumerate(table.columns)]
    return Listing(headings, shown, len(rows), start + 1, previous_url, next_url)
