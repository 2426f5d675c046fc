"""Keeps the names that the members of a table's JSON documents have, after a schema renames them. No I/O.

A query of one name would otherwise miss either the earlier rows or the later ones.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

import msgspec

from streamkeep.connect.connectors.sql.rows import Entry, Table, split_fields
from streamkeep.connect.errors import Refused, rewrite_advice, split_field
from streamkeep.connect.records import DecodedRecord, Record
from streamkeep.datatypes.declarations import ColumnType, published_types
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges, FieldPath

HasMember = Callable[[str, str, str], bool]
"""Takes a table, a column and an SQL/JSON path, and returns whether any row has such a member."""

_decode_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class _Plan(NamedTuple):
    """How to rewrite a value: the stored name of each renamed member, and the plans of its parts."""

    names: Mapping[str, str] = {}
    members: Mapping[str, _Plan] = {}
    items: _Plan | None = None
    """For the items of a list, or the values of a map."""


_UNCHANGED = _Plan()


class MemberNames:
    """Remembers the name that it has chosen for each member, because finding it may scan the table."""

    def __init__(self, sink: str) -> None:
        self._sink = sink
        self._chosen: dict[tuple[str, ...], str] = {}

    def fitted(
        self, table: Table, entries: Sequence[Entry], records: Sequence[Record], has_member: HasMember
    ) -> list[Entry]:
        """Return the entries with the names that the table's documents have. Their fields keep theirs."""
        plans: dict[tuple[int, int], tuple[ColumnType, dict[str, _Plan]]] = {}
        result = []
        for entry in entries:
            record, fields = records[entry.position], entry.fields
            changes = record.value_changes if isinstance(record, DecodedRecord) else NO_CHANGES
            published = changes.nested_aliases and published_types(record.headers)
            if fields and published and not changes.is_final:
                # The entry keeps `published` alive, so that its id stays its own.
                if (kind := (id(published), id(changes.nested_aliases))) not in plans:
                    plans[kind] = published, self._field_plans(table, published, changes, has_member)
                own = plans[kind][1]
                fields = fields | {it: _rewritten(fields[it], own[it]) for it in own if it in fields}
            result.append(entry if fields is entry.fields else entry._replace(fields=fields))
        return result

    def _field_plans(
        self, table: Table, published: ColumnType, changes: FieldChanges, has_member: HasMember
    ) -> dict[str, _Plan]:
        plans = {}
        for name, column_type in published.members.items():
            column = next(filter(None, map(table.column_of, (name, *changes.aliases.get(name, ())))), None)
            if column and table.columns[column].kind == "json":
                choose = partial(self._choose, (has_member, table.name, column))
                plans[name] = _plan(column_type, (name,), "$", changes, choose)
        return {name: each for name, each in plans.items() if each != _UNCHANGED}

    def _choose(
        self,
        target: tuple[HasMember, str, str],
        within: str,
        names: list[str],
        reused: list[str],
        late: list[str],
    ) -> str:
        """`reused` are earlier names that other fields have now, and `late` its late aliases."""
        has_member, table, column = target
        if (place := (table, column, within, *names, *reused, *late)) not in self._chosen:
            stored = (each for each in (*names, *reused) if has_member(table, column, _step(within, each)))
            found = list(stored if late else islice(stored, 1))
            if len(found) > 1 and (split := [each for each in found if each in late]):
                raise split_field(
                    names[0], split[0], f"the column {column!r} of the table {table}", self._sink
                )
            self._chosen[place] = found[0] if found else names[0]
        if (chosen := self._chosen[place]) in reused:
            raise Refused(
                f"in the column {column!r} of the table {table}, the member {_step(within, chosen)} has the "
                f"values of the field {names[0]!r}, which was renamed, and a new field has taken that name. "
                f"Rename it to {names[0]!r} in all rows, or {rewrite_advice(self._sink)}"
            )
        return chosen


def _plan(
    column_type: ColumnType,
    path: FieldPath,
    within: str,
    changes: FieldChanges,
    choose: Callable[[str, list[str], list[str], list[str]], str],
) -> _Plan:
    """`path` has the record's names, and `within` is the same place in the table's documents."""
    if column_type.kind in ("list", "map"):
        step = "[*]" if column_type.kind == "list" else ".*"
        items = _plan(column_type.children[-1], path, within + step, changes, choose)
        return _UNCHANGED if items == _UNCHANGED else _Plan(items=items)
    assert changes.nested_aliases is not None
    types = column_type.members
    names: dict[str, str] = {}
    members = {}
    for name, member_type in types.items():
        taken = {*types, *names.values()}
        aliases = [each for each in changes.nested_aliases((*path, name)) if each not in taken]
        earlier = changes.earlier_names((*path, name)) if changes.earlier_names else ()
        reused = [each for each in earlier if each in types]
        late = sorted(set(changes.late_aliases((*path, name))) - taken)
        if (stored := choose(within, [name, *aliases], reused, late) if aliases or reused else name) != name:
            names[name] = stored
        if (inner := _plan(member_type, (*path, name), _step(within, stored), changes, choose)) != _UNCHANGED:
            members[name] = inner
    return _Plan(names, members)


def _step(within: str, name: str) -> str:
    return f"{within}.{json.dumps(name)}"


def _rewritten(value: bytes, plan: _Plan) -> bytes:
    if plan.items and value.startswith(b"["):
        return b"[%b]" % b",".join(_rewritten(bytes(each), plan.items) for each in _decode_items(value))
    if plan == _UNCHANGED or not value.startswith(b"{"):
        return value
    members = {
        plan.names.get(name, name): _rewritten(each, plan.items or plan.members.get(name, _UNCHANGED))
        for name, each in split_fields(value).items()
    }
    return msgspec.json.encode({name: msgspec.Raw(each) for name, each in members.items()})
