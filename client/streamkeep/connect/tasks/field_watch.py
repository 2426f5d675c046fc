"""Reports a transform's field that the input lacks, and refuses a hidden column that seems to be renamed."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any

from streamkeep.connect.context import Context
from streamkeep.connect.control.offsets import OffsetKey, OffsetStore
from streamkeep.connect.errors import Refused
from streamkeep.connect.records import Columns, DecodedRecord, Origin, Record
from streamkeep.connect.settings.fields import Escape, FieldRules
from streamkeep.connect.settings.layouts import (
    Seen,
    likely_renames,
    missing_kept,
    possible_renames,
    remembered,
)
from streamkeep.connect.settings.transforms import Transform
from streamkeep.datatypes.declarations import TYPES_HEADER, published_types
from streamkeep.datatypes.values import decode_object
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_SUBJECT = "transforms"
_SAMPLED_RECORDS = 1_000
_MAX_REMEMBERED = 1_000
_MAX_COLUMNS = 2_000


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
        self._has_sampled = False

    async def recall(self, source: HasColumns, offset: Any) -> None:
        """Learn what the source read before it stored any columns. That is published, so it stops nothing."""
        store = columns_store(self._context)
        if not self._rules.hidden or await store.read(isolation="read_uncommitted"):
            return
        stored: dict[OffsetKey, Any] = {}
        for each in dict.fromkeys(await source.columns_before(offset)):
            if len(each.types) <= _MAX_COLUMNS:
                known = stored.setdefault((each.topic, ""), {"types": {}, "matched": [], "layouts": []})
                await self._report_possible_renames(each, earlier := _seen_in(known))
                known |= _as_stored(remembered(earlier, Seen(dict(each.types))))
                known["matched"] = sorted(self._rules.named & {*known["matched"], *dict(each.types)})
        if stored:
            await store.write(stored)

    async def check(self, records: Sequence[Record], layouts: Iterable[Columns]) -> None:
        """Post notices, or raise Refused. `layouts` are those of the records whose columns are known."""
        if not (records and self._rules.named):
            return
        if new := [
            it for it in dict.fromkeys(layouts) if it not in self._checked and len(it.types) <= _MAX_COLUMNS
        ]:
            await self._compare(new)
            self._checked = {*new, *(self._checked if len(self._checked) < _MAX_REMEMBERED else ())}
        if not (self._checked or self._has_sampled):
            self._has_sampled = True
            self._warn_of_lookalikes(records[:_SAMPLED_RECORDS])

    async def _compare(self, layouts: list[Columns]) -> None:
        store = columns_store(self._context)
        before = await store.read(isolation="read_uncommitted")
        stored = dict(before)
        for each in layouts:
            key, types = (each.topic, each.table), dict(each.types)
            known = stored.get(key, {"types": {}, "matched": []})
            earlier, latest = _seen_in(known), Seen(types, each.origin)
            if each.table:
                _refuse(each, self._rules.escapes(known["types"], types))
            else:
                _refuse(each, likely_renames(self._rules, earlier, latest))
                await self._report_possible_renames(each, earlier)
            await self._report_missing(each, [*earlier, Seen(known["types"])] if each.table else earlier)
            stored[key] = {
                "types": types,
                "matched": sorted(self._rules.named & {*known["matched"], *types, *each.aliases}),
                **_as_stored([] if each.table else remembered(earlier, latest)),
            }
        if changed := {key: each for key, each in stored.items() if each != before.get(key)}:
            await store.write(changed)
        await self._report_unmatched(stored)

    async def _report_possible_renames(self, columns: Columns, earlier: Sequence[Seen]) -> None:
        latest = Seen(dict(columns.types), columns.origin)
        for old, new in possible_renames(self._rules, earlier, latest).items():
            if old not in columns.aliases:
                await self._context.notices.post(
                    f"hidden:{old}",
                    f"some records of {columns.topic} lack the masked or dropped column {old!r}. If it was "
                    f"renamed, add its name to the transform's `fields`. New, visible columns: {new}",
                    is_new=_is_new(latest, earlier),
                )

    async def _report_missing(self, columns: Columns, earlier: Sequence[Seen]) -> None:
        latest = Seen(dict(columns.types), columns.origin)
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
            found[key[0]].update(each["types"], each["matched"], *each.get("layouts", ()))
        if not (problems := self._rules.unmatched_in(found)):
            await self._context.notices.withdraw(_SUBJECT)
        elif {key[0] for key in stored}.issuperset(await self._topics()):
            await self._context.notices.post(_SUBJECT, "; ".join(problems))

    def _warn_of_lookalikes(self, records: Sequence[Record]) -> None:
        """Without a schema, any field may come later, so only a similar name is a reason to warn."""
        found: dict[str, set[str]] = defaultdict(set)
        for record in records:
            if (
                record.value
                and len(found[record.topic]) < _MAX_COLUMNS
                and not _table_of(dict(record.headers))
            ):
                with suppress(ValueError, TypeError):  # The transform rejects it.
                    found[record.topic].update(decode_object(record.value))
        for problem in self._rules.unmatched_in(found, only_misspelled=True):
            _logger.warning("%s: so far, %s", self._context.name, problem)


def _seen_in(stored: dict[str, Any]) -> list[Seen]:
    """Files have no origins, and release 0.4.0 stored none."""
    origins = [Origin(tuple(subjects), name) for subjects, name in stored.get("origins", ())]
    return list(map(Seen, stored.get("layouts", ()), origins or repeat(Origin())))


def _is_new(latest: Seen, earlier: Sequence[Seen]) -> bool:
    """Return whether a dismissed notice must return, because these columns have not been seen together."""
    return all(each.layout != latest.layout for each in earlier)


def _as_stored(seen: Sequence[Seen]) -> dict[str, Any]:
    origins = [[list(each.origin.subjects), each.origin.record_name] for each in seen]
    return {"layouts": [each.layout for each in seen]} | (
        {"origins": origins} if any(map(any, origins)) else {}
    )


def _refuse(columns: Columns, escapes: Iterable[Escape]) -> None:
    for old, new in escapes:
        if old not in columns.aliases:
            raise Refused(
                f"the column {old!r} of {columns.topic} is masked or dropped, but {new!r} has taken its "
                f"place. If it was renamed, add {new!r} to the transform's `fields`, and otherwise to its "
                "`unrelated`. A `keep` transform, which lists the columns to publish, needs no such answer"
            )


def _table_of(headers: dict[str, bytes]) -> bytes:
    """Return the connector and table of a record from the `postgres` source, or nothing for another."""
    return (headers.get("source") or b"") if "lsn" in headers else b""


def published_columns(
    records: Sequence[Record],
    *,
    have_schemas: bool,
    origin_of: Callable[[Record], Origin] = lambda _record: Origin(),
) -> Iterator[Columns]:
    """Yield the columns of records from the `postgres` source or with a schema, which publish all."""
    previous = None
    for record in records:
        headers = dict(record.headers)
        table = _table_of(headers)
        if (
            record.value is None
            or (kind := (table, headers.get(TYPES_HEADER), origin := origin_of(record))) == previous
        ):
            continue
        previous = kind
        if (table or have_schemas) and (published := published_types(record.headers)):
            aliases = record.value_changes.aliases.values() if isinstance(record, DecodedRecord) else ()
            types = tuple((name, each.kind) for name, each in published.members.items())
            name = table[:300].decode(errors="replace")
            yield Columns(record.topic, types, name, frozenset(it for each in aliases for it in each), origin)
