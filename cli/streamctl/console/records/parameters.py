"""Translates between a search and its URL, which holds all of the records page's state."""

from __future__ import annotations

import re

from streamctl.console.codecs import AUTO, TITLES
from streamctl.console.listing import topic_url
from streamctl.console.records.fields import columns_text, parse_columns
from streamctl.console.records.query import Found, Query
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode

FILTERS = ("field", "value", "from", "until", "exact_key", "key", "header", "partition", "offsets", "group")
_PLACE = re.compile(r"([0-9]{1,9})-([0-9]{1,19})")
_MAX_FILTER_LENGTH = 10_000


def query_of(visit: Visit, *, follow: bool) -> Query:
    if max(len(visit.text(each)) for each in (*FILTERS, "columns")) > _MAX_FILTER_LENGTH:
        raise CommandError(f"a filter can have at most {_MAX_FILTER_LENGTH:,} characters", ExitCode.USAGE)
    if visit.text("mode") not in ("", "text", "regex"):
        raise CommandError("the mode of a search is text or regex", ExitCode.USAGE)
    if (order := visit.text("order")) not in ("", "newest", "oldest"):
        raise CommandError("the order of a search is newest or oldest", ExitCode.USAGE)
    start, group = visit.text("from").strip(), visit.text("group")
    return Query(
        visit.topic,
        partition=visit.number("partition"),
        offsets=visit.text("offsets").strip(),
        start=start,
        until=visit.text("until").strip(),
        group=group,
        is_forward=order == "oldest" if order else bool(start or group),
        before=_places(visit.text("before")),
        after=_places(visit.text("after")),
        follow=follow,
        key=visit.text("key"),
        exact_key=visit.text("exact_key"),
        value=visit.text("value"),
        header=visit.text("header"),
        is_plain=visit.text("mode") == "text",
        field=visit.text("field").strip(),
        columns=parse_columns(visit.text("columns")),
        registry=dict(visit.console.options.registry),
        key_format=format_of(visit, "key"),
        value_format=format_of(visit, "value"),
    )


def _places(text: str) -> dict[int, int] | None:
    return {int(partition): int(offset) for partition, offset in _PLACE.findall(text)} or None


def format_of(visit: Visit, part: str) -> str:
    if (form := visit.text(f"{part}_format") or AUTO) not in TITLES:
        raise CommandError(f"the {part} format must be one of {', '.join(TITLES)}", ExitCode.USAGE)
    return form


def chosen_formats(visit: Visit) -> dict[str, str]:
    """Return the URL parameters of the formats that the user has chosen."""
    return {f"{part}_format": form for part in ("key", "value") if (form := format_of(visit, part)) != AUTO}


class Links:
    """The URLs of searches that differ from the current one in one respect."""

    def __init__(self, visit: Visit, query: Query) -> None:
        self._query = query
        self.parameters = {each: visit.text(each) for each in (*FILTERS, "mode", "order", "columns")}
        self.parameters |= chosen_formats(visit)
        self.page = {each: visit.text(each) for each in ("before", "after", "seen")}
        self.seen = visit.number("seen") if query.is_later_page else 0
        """The number of matches on the earlier pages, or None if that is unknown."""

    def changed(self, tab: str = "", /, **changes: object) -> str:
        return topic_url(self._query.topic, tab, **{**self.parameters, **changes})

    def next_page(self, found: Found) -> str:
        """Return the page after this one. It counts on from here, unless matches may be missing."""
        places = "_".join(f"{partition}-{offset}" for partition, offset in (found.next_page or {}).items())
        is_counted = self._query.is_search and not found.notes
        seen = self.seen + len(found.rows) if is_counted and self.seen is not None else None
        return self.changed(seen=seen, **{"after" if self._query.is_forward else "before": places})

    def toggled_column(self, path: str) -> str:
        shown = self._query.columns
        paths = [each for each in shown if each != path] if path in shown else [*shown, path]
        return self.changed(columns=columns_text(paths), live=1 if self._query.follow else None, **self.page)

    def by_timestamp(self, condition: str) -> str:
        """Return the search that has a condition on `_timestamp` instead of a range."""
        field = f"({self._query.field}) and {condition}" if self._query.field else condition
        order = "oldest" if self._query.is_forward else ""
        return self.changed(field=field, order=order, **dict.fromkeys(("from", "until", "offsets")))
