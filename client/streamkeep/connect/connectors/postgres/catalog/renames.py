"""Follows columns through renames, so that none escapes the transform that hides it. No I/O.

The catalog numbers the columns, but shows only the present. The replication stream shows the past, but only
the columns' names and order.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import filterfalse

from msgspec.structs import replace

from streamkeep.connect import Refused
from streamkeep.connect.connectors.postgres.offset import Attribute
from streamkeep.connect.settings.fields import FieldRules


def merged(old: Sequence[Attribute], new: Sequence[Attribute]) -> tuple[Attribute, ...]:
    """Return the columns `new` with their former names, and the columns that were dropped."""
    columns = {each.number: replace(each, is_dropped=True) for each in old}
    for each in new:
        names = columns.get(each.number, each).names
        columns[each.number] = replace(each, former_names=tuple(it for it in names if it != each.name))
    return tuple(columns[number] for number in sorted(columns))


def settled(columns: Sequence[Attribute]) -> tuple[Attribute, ...]:
    """Forget former names and dropped columns, once no unread change can have them."""
    return tuple(replace(each, former_names=()) for each in columns if not each.is_dropped)


def sent_names(columns: Sequence[Attribute]) -> list[str]:
    return [each.name for each in columns if each.is_sent and not each.is_dropped]


def check_catalog(table: str, columns: Sequence[Attribute], rules: FieldRules) -> None:
    """Raise Refused if a column was hidden under a former name, and is not under its present one."""
    for each in columns:
        hidden = next(filterfalse(rules.exposes, each.former_names), None)
        if hidden and each.is_sent and not each.is_dropped and rules.exposes(each.name):
            cause = f"column {hidden} of {table} was renamed to {each.name}"
            raise (_exposed if rules.hides(hidden) else _kept)(cause, hidden, each.name)


def check_swap(table: str, old: Sequence[Attribute], new: Sequence[Attribute], rules: FieldRules) -> None:
    """Raise Refused if a table's replacement has a visible column in the place of a hidden one."""
    before, after = ({it.name: str(it.type_oid) for it in each if not it.is_dropped} for each in (old, new))
    for hidden, exposed in rules.escapes(before, after):
        raise Refused(
            f"{table} was replaced by a table with column {exposed} in the place of the hidden column "
            f"{hidden}. Add '{exposed}' to the transform's `fields`, or to `unrelated` to publish it"
        )


def check_stream(table: str, columns: Sequence[Attribute], names: Sequence[str], rules: FieldRules) -> None:
    """Raise Refused if one of `names`, the columns of a change in the stream, may be a hidden column."""
    public = {name for each in columns if not any(map(rules.hides, each.names)) for name in each.names}
    position = 0
    for each in (each for each in columns if each.is_sent):
        # Its place depends on how many of the dropped columns before it still existed.
        candidates = names[position : each.number]
        if position == each.number - 1 and not each.is_dropped:
            check_catalog(table, [replace(each, former_names=tuple(candidates))], rules)
        position += not each.is_dropped
        hidden = list(filter(rules.hides, each.names))
        if hidden and not set(hidden) & set(candidates):
            for name in candidates:
                if rules.exposes(name) and (name in each.names or name not in public):
                    cause = f"unread changes of {table} may have column {hidden[0]} under the name {name}"
                    raise _exposed(cause, hidden[0], name)


def _exposed(cause: str, hidden: str, exposed: str) -> Refused:
    return Refused(
        f"{cause}, which no transform hides. Add '{exposed}' to the fields of the mask or drop transform, "
        f"and keep '{hidden}' there until the connector has caught up. Until then, the slot retains WAL"
    )


def _kept(cause: str, hidden: str, exposed: str) -> Refused:
    return Refused(
        f"{cause}, which `keep` publishes. To publish this column, add '{hidden}' to the fields of `keep` "
        f"until the connector has caught up. Otherwise remove '{exposed}' there. "
        "Until then, the slot retains WAL"
    )
