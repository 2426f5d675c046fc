"""Reports a transform's field that the input lacks, and refuses a hidden one that may have been renamed."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from itertools import repeat
from typing import Any

import msgspec

from streamkeep.connect.context import Context
from streamkeep.connect.control.offsets import OffsetKey, OffsetStore
from streamkeep.connect.errors import Refused
from streamkeep.connect.records import Columns, DecodedRecord, Record
from streamkeep.connect.settings.fields import Escape, FieldRules
from streamkeep.connect.settings.layouts import Seen, missing_kept, remembered, strangers
from streamkeep.connect.settings.transforms import Transform
from streamkeep.datatypes.declarations import TYPES_HEADER, published_types
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges

_SUBJECT = "transforms"
_MAX_REMEMBERED = 1_000
_MAX_COLUMNS = 2_000
_MAX_NAMES = 2_000
_MAX_NAME = 200
_NAMES_SHOWN = 20
_FIELDS = msgspec.json.Decoder(dict[str, msgspec.Raw])


def columns_store(context: Context) -> OffsetStore:
    """Return where a connector remembers its input's columns. A source would take them for its offsets."""
    return OffsetStore(context.client, f"{context.id}.columns")


class HasColumns(ABC):
    """A source that knows all the fields of some of its records."""

    @abstractmethod
    def columns_of(self, records: Sequence[Record]) -> Iterable[Columns]: ...

    @abstractmethod
    async def columns_before(self, offset: Any) -> Iterable[Columns]:
        """Return the columns of the records up to this offset, oldest first, as far as they are known."""


class FieldWatch:
    """Sees a task's records before its transforms do. `topics` lists all topics of the connector's input."""

    def __init__(
        self,
        transforms: Sequence[Transform],
        context: Context,
        topics: Callable[[], Awaitable[Collection[str]]],
    ) -> None:
        self._rules = FieldRules(transforms)
        self._context = context
        self._topics = topics
        self._checked: set[Columns] = set()
        self._names: dict[OffsetKey, set[str]] = {}
        """The fields that each topic is known to have had."""

    async def recall(self, source: HasColumns, offset: Any) -> None:
        """Learn what the source read before it stored any columns. That is published, so it stops nothing."""
        store = columns_store(self._context)
        if not self._rules.hidden or await store.read(isolation="read_uncommitted"):
            return
        stored: dict[OffsetKey, Any] = {}
        for each in dict.fromkeys(await source.columns_before(offset)):
            if len(each.types) <= _MAX_COLUMNS:
                known = stored.setdefault((each.topic, ""), {"types": {}, "matched": [], "layouts": []})
                known |= _as_stored(remembered(_seen_in(known), Seen(dict(each.types))))
                known["matched"] = self._bounded({*known["matched"], *dict(each.types)})
        if stored:
            await store.write(stored)

    async def check(self, records: Sequence[Record], layouts: Iterable[Columns]) -> None:
        """Post notices, or raise Refused. `layouts` are those of the records whose columns are known."""
        if not (records and self._rules.named):
            return
        new = [
            it for it in dict.fromkeys(layouts) if it not in self._checked and len(it.types) <= _MAX_COLUMNS
        ]
        if new:
            await self._compare(new, are_declared=True)
            self._checked = {*new, *(self._checked if len(self._checked) < _MAX_REMEMBERED else ())}
        if found := list(dict.fromkeys(self._with_new_fields(records))):
            await self._compare(found, are_declared=False)

    def _with_new_fields(self, records: Sequence[Record]) -> Iterator[Columns]:
        """Yield the fields of each record that has one which nothing has declared or shown so far."""
        for record in records:
            changes = _changes_of(record)
            if not record.value or changes.wrapper or _table_of(dict(record.headers)):
                continue
            try:
                fields = _FIELDS.decode(record.value)
            except (ValueError, TypeError, RecursionError):
                continue  # A built-in transform rejects it.
            if not fields.keys() <= self._names.get((record.topic, ""), set()):
                yield Columns(record.topic, tuple(zip(fields, repeat(""))), aliases=_aliases_in(changes))

    async def _compare(self, layouts: list[Columns], *, are_declared: bool) -> None:
        store = columns_store(self._context)
        before = await store.read(isolation="read_uncommitted")
        stored, names = dict(before), dict[OffsetKey, set[str]]()
        for each in layouts:
            key, types = (each.topic, each.table), dict(each.types)
            known = stored.setdefault(key, {"types": {}, "matched": []})
            if key not in names:  # Another task may have overwritten what this one has stored.
                names[key] = _names_in(known).union(self._names.get(key, ()))
            present = {*types, *each.aliases}
            if each.table:
                _refuse(each, self._rules.escapes(known["types"], types))
            else:
                suspects = strangers(self._rules, _seen_in(known), types) if are_declared else set()
                _refuse(each, self._rules.possible_escapes(names[key] - suspects, present))
            self._rules.check_spelling(each.topic, types.keys(), names[key] | present)
            names[key] |= present
            if are_declared:
                earlier = _seen_in(known)
                await self._report_missing(each, [*earlier, Seen(known["types"])] if each.table else earlier)
                seen = [] if each.table else remembered(earlier, Seen(types, each.record_name))
                stored[key] = {"types": types, **_as_stored(seen)}
        stored |= {key: stored[key] | {"matched": self._bounded(found)} for key, found in names.items()}
        if changed := {key: each for key, each in stored.items() if each != before.get(key)}:
            await store.write(changed)
        self._names |= {key: _names_in(stored[key]) for key in names}
        await self._report_unmatched(stored)

    def _bounded(self, names: set[str]) -> list[str]:
        """Return the names to store. Those that transforms have are never forgotten."""
        named = self._rules.named
        return sorted(names & named) + sorted(it for it in names - named if len(it) <= _MAX_NAME)[:_MAX_NAMES]

    async def _report_missing(self, columns: Columns, earlier: Sequence[Seen]) -> None:
        latest = Seen(dict(columns.types), columns.record_name)
        is_new = _is_new(latest, earlier)
        rules = self._rules.of(columns.topic)
        renamed = (rules.kept & columns.aliases).difference(latest.layout)
        for name in sorted(renamed | missing_kept(rules, earlier if is_new else (), latest)):
            await self._context.notices.post(
                f"kept:{name}",
                f"some records of {columns.topic} no longer have the column {name!r}, which `keep` lists. "
                "If it was renamed, it is not published until `fields` has its new name",
                is_new=is_new,
            )

    async def _report_unmatched(self, stored: dict[OffsetKey, Any]) -> None:
        found: dict[str, set[str]] = defaultdict(set)
        for key, each in stored.items():
            found[key[0]].update(_names_in(each))
        if not (problems := self._rules.unmatched_in(found)):
            await self._context.notices.withdraw(_SUBJECT)
        elif {key[0] for key in stored}.issuperset(await self._topics()):
            await self._context.notices.post(_SUBJECT, "; ".join(problems))


def _names_in(stored: dict[str, Any]) -> set[str]:
    """Earlier releases stored under "matched" only the names that transforms have."""
    return set(stored["matched"]).union(stored["types"], *stored.get("layouts", ()))


def _seen_in(stored: dict[str, Any]) -> list[Seen]:
    """Files have no record names, and release 0.4.0 stored none."""
    names = [name for _subjects, name in stored.get("origins", ())]
    return list(map(Seen, stored.get("layouts", ()), names or repeat("")))


def _is_new(latest: Seen, earlier: Sequence[Seen]) -> bool:
    """Return whether a dismissed notice must return, because these columns have not been seen together."""
    return all(each.layout != latest.layout for each in earlier)


def _as_stored(seen: Sequence[Seen]) -> dict[str, Any]:
    names = {"origins": [[[], it.record_name] for it in seen]} if any(it.record_name for it in seen) else {}
    return {"layouts": [each.layout for each in seen]} | names


def _refuse(columns: Columns, escapes: Iterable[Escape]) -> None:
    if found := [each for each in escapes if each.old not in columns.aliases]:
        raise Refused(
            f"a record of {columns.topic} lacks the masked or dropped field {found[0].old!r}, and has the "
            f"new fields {[each.new for each in found[:_NAMES_SHOWN]]}. If it was renamed, add its new name "
            'to the transform\'s `fields`. Add the others to its `unrelated`, where "*" stands for all. '
            "A `keep` transform, which lists the fields to publish, needs no such answer"
        )


def _changes_of(record: Record) -> FieldChanges:
    return record.value_changes if isinstance(record, DecodedRecord) else NO_CHANGES


def _aliases_in(changes: FieldChanges) -> frozenset[str]:
    return frozenset(it for each in changes.aliases.values() for it in each)


def _table_of(headers: dict[str, bytes]) -> bytes:
    """Return the connector and table of a record from the `postgres` source, or nothing for another."""
    return (headers.get("source") or b"") if "lsn" in headers else b""


def published_columns(
    records: Sequence[Record],
    *,
    have_schemas: bool,
    name_of: Callable[[Record], str] = lambda _record: "",
) -> Iterator[Columns]:
    """Yield the columns of records from the `postgres` source or with a schema, which publish all."""
    previous = None
    for record in records:
        headers = dict(record.headers)
        table = _table_of(headers)
        if (
            record.value is None
            or (kind := (table, headers.get(TYPES_HEADER), record_name := name_of(record))) == previous
        ):
            continue
        previous = kind
        if (table or have_schemas) and (published := published_types(record.headers)):
            types = tuple((name, each.kind) for name, each in published.members.items())
            name = table[:300].decode(errors="replace")
            yield Columns(record.topic, types, name, _aliases_in(_changes_of(record)), record_name)
