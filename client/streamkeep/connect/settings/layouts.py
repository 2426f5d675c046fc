"""Compares the columns of a file or a schema with those of earlier ones. No I/O.

A layout has the type of each column, in order. Unlike a table, a folder or a topic can have several at once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import NamedTuple

from streamkeep.connect.settings.fields import FieldRules

Layout = Mapping[str, str]

_MAX_REMEMBERED_COLUMNS = 4_000


class Seen(NamedTuple):
    """A layout, and the name that its schema gives the record, if any."""

    layout: Layout
    record_name: str = ""


def remembered(earlier: Sequence[Seen], latest: Seen) -> list[Seen]:
    """Return the layouts to remember, newest first."""
    seen = list(earlier) if latest in earlier else [latest, *earlier]
    totals = accumulate(len(each.layout) for each in seen)
    return seen[: sum(total <= _MAX_REMEMBERED_COLUMNS for total in totals)]


def missing_kept(rules: FieldRules, seen: Sequence[Seen], latest: Seen) -> set[str]:
    """Return the columns that `keep` has published from earlier layouts, and that the latest lacks."""
    present = set(map(rules.final_name, rules.kept.intersection(latest.layout)))
    earlier = (each.layout for each in seen if not _have_other_names(each, latest))
    return {it for each in earlier for it in rules.kept & each.keys() if rules.final_name(it) not in present}


def strangers(rules: FieldRules, seen: Sequence[Seen], latest: Layout) -> set[str]:
    """Return the columns of a new layout that were never seen beside the hidden ones that it lacks.

    Another kind of record may have had such a name, and a hidden column can still be renamed to it.
    """
    if any(latest.keys() <= each.layout.keys() for each in seen):
        return set()
    absent = rules.hidden - latest.keys()
    with_hidden = [each.layout for each in seen if absent & each.layout.keys()]
    return set(latest).difference(*with_hidden) if with_hidden else set()


def _have_other_names(one: Seen, other: Seen) -> bool:
    """Namespaces are ignored, because they often hold a version."""
    first, second = (each.record_name.rpartition(".")[2] for each in (one, other))
    return bool(first and second) and first != second
