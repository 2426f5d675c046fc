"""Looks for renamed hidden columns in files and schemas. No I/O.

A layout has the type of each column, in order. Unlike a table, a folder or a topic can have several at once.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from difflib import SequenceMatcher
from itertools import accumulate
from typing import NamedTuple

from streamkeep.connect.records import Origin
from streamkeep.connect.settings.fields import Escape, FieldRules

Layout = Mapping[str, str]

_MAX_REMEMBERED_COLUMNS = 4_000


class Seen(NamedTuple):
    """A layout, and the schema that has it, if any."""

    layout: Layout
    origin: Origin = Origin()


def remembered(earlier: Sequence[Seen], latest: Seen) -> list[Seen]:
    """Return the layouts to remember, newest first."""
    seen = list(earlier) if latest in earlier else [latest, *earlier]
    totals = accumulate(len(each.layout) for each in seen)
    return seen[: sum(total <= _MAX_REMEMBERED_COLUMNS for total in totals)]


def likely_renames(rules: FieldRules, seen: Sequence[Seen], latest: Seen) -> Iterator[Escape]:
    """Yield each absent hidden column with the new ones that have its place, or a name like its own."""
    earlier, layout = [each.layout for each in seen], latest.layout
    new = _new_columns(rules, [each for each in earlier if _is_same_kind(rules, each, layout)], layout)
    versions = [each for each in _related(seen, latest) if _is_same_kind(rules, each, layout)]
    absent = {_letters(it): it for each in earlier for it in each if it in rules.hidden and it not in layout}
    yield from (Escape(absent[_letters(it)], it) for it in new if _letters(it) in absent)
    for before in versions if new else ():
        yield from (each for each in rules.escapes(before, layout) if each.new in new)
        for old in _vanished(rules, before, layout):
            places = _in_place_of(old, list(before), list(layout))
            yield from (Escape(old, it) for it in new if it in places or _words(old) <= _words(it))


def possible_renames(rules: FieldRules, seen: Sequence[Seen], latest: Seen) -> dict[str, list[str]]:
    """Return the new columns for each absent hidden one, which nothing else links to them."""
    # Records of another name may still be the predecessors of these, or may have their new columns too.
    found = _unlinked(rules, [each.layout for each in seen], latest.layout)
    found |= _unlinked(rules, _related(seen, latest), latest.layout)
    for old, new in likely_renames(rules, seen, Seen(latest.layout)):
        found.setdefault(old, [new])
    return found


def missing_kept(rules: FieldRules, seen: Sequence[Seen], latest: Seen) -> set[str]:
    """Return the columns that `keep` has published from earlier layouts, and that the latest lacks."""
    present = set(map(rules.final_name, rules.kept.intersection(latest.layout)))
    earlier = (each.layout for each in seen if not _have_other_names(each.origin, latest.origin))
    return {it for each in earlier for it in rules.kept & each.keys() if rules.final_name(it) not in present}


def _have_other_names(one: Origin, other: Origin) -> bool:
    """Namespaces are ignored, because they often hold a version."""
    first, second = (each.record_name.rpartition(".")[2] for each in (one, other))
    return bool(first and second) and first != second


def _unlinked(rules: FieldRules, earlier: Sequence[Layout], layout: Layout) -> dict[str, list[str]]:
    versions = [each for each in earlier if _is_same_kind(rules, each, layout)]
    similar = [each for each in earlier if len(each) == len(layout) or each in versions]
    new = _new_columns(rules, versions or similar, layout)
    return {old: new for before in similar for old in _vanished(rules, before, layout)} if new else {}


def _related(seen: Sequence[Seen], latest: Seen) -> list[Layout]:
    """Leave out the layouts whose subjects and record name are both known to differ from the latest's."""
    return [each.layout for each in seen if not _are_unrelated(each.origin, latest.origin)]


def _are_unrelated(one: Origin, other: Origin) -> bool:
    are_known = all((one.subjects, one.record_name, other.subjects, other.record_name))
    return are_known and one.record_name != other.record_name and set(one.subjects).isdisjoint(other.subjects)


def _new_columns(rules: FieldRules, versions: Sequence[Layout], layout: Layout) -> list[str]:
    return [it for it in layout if not rules.is_harmless(it) and not any(it in each for each in versions)]


def _vanished(rules: FieldRules, before: Layout, after: Layout) -> list[str]:
    """Return the hidden columns that are gone, unless as many hidden ones have come."""
    gone, come = (rules.hidden & (one.keys() - other) for one, other in ((before, after), (after, before)))
    return sorted(gone) if len(gone) > len(come) else []


def _is_same_kind(rules: FieldRules, before: Layout, after: Layout) -> bool:
    """Return whether most visible columns are still there, perhaps respelled or with a further word."""
    others = [_words(each) for each in after if each not in before]
    kept = [
        name in after or any(map(_words(name).issubset, others))
        for name in before
        if name not in rules.hidden
    ]
    return 2 * sum(kept) + (len(before) == len(after)) > len(kept)


def _in_place_of(name: str, before: list[str], after: list[str]) -> list[str]:
    if before == sorted(before) and after == sorted(after):  # A rename moves the column anywhere.
        return after
    changes = SequenceMatcher(None, before, after, autojunk=False).get_opcodes()
    return next(after[first:last] for _, start, end, first, last in changes if name in before[start:end])


def _letters(name: str) -> str:
    return "".join(filter(str.isalnum, name.casefold()))


def _words(name: str) -> set[str]:
    return set(re.split(r"[\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z\d])", "_", name).lower()))
