"""Watches the tables and their topics for changes that make a copy stale, and tells the user about them."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from streamkeep.connect import Context, Refused, Unavailable
from streamkeep.connect.connectors.postgres.catalog import history, renames
from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.catalog.history import Moment
from streamkeep.connect.connectors.postgres.catalog.tables import attributes_of
from streamkeep.connect.connectors.postgres.copying.kept_rows import Fate
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.decoding.formats import ENVELOPE_FIELDS
from streamkeep.connect.connectors.postgres.decoding.pgoutput import format_lsn, parse_lsn
from streamkeep.connect.connectors.postgres.offset import (
    Attribute,
    Captured,
    History,
    Offset,
    Table,
    TopicShape,
)
from streamkeep.connect.connectors.postgres.replication.lookups import is_running, wait_until_visible
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.settings.transforms import BUILT_IN
from streamkeep.datatypes.times import iso_text, time_of_ms
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError

_logger = get_logger(__name__)

_NOW = """
select (extract(epoch from now()) * 1000)::int8 as time_ms, (pg_current_wal_insert_lsn() - '0/0')::int8 as lsn
"""
_TRANSFORMS = "transforms"


class Watcher:
    """Maintains the tables' histories, which the reader stores with its next offset."""

    def __init__(self, context: Context, output_format: str, histories: Iterable[History]) -> None:
        self.histories = {each.topic: each for each in histories}
        self._context = context
        self._has_envelope = output_format == "debezium"
        self._rules = FieldRules(() if self._has_envelope else context.transforms)
        self._keys: dict[str, set[str]] = {}

    def update(self, topic: str, **changes: Any) -> None:
        self.histories[topic] = replace(self.histories[topic], **changes)

    def begin_copy(self, table: Table, lsn: int) -> None:
        """Name the copy that begins at `lsn` by that position and by the causes that it repairs."""
        name = f"{format_lsn(lsn)} {'; '.join(self.histories[table.topic].causes)}".rstrip()
        self.update(table.topic, copy=name, causes=(), is_altered=False)

    def copy_lsn(self, table: Table) -> int:
        """Return the position at which the table's latest copy began."""
        return parse_lsn(self.histories[table.topic].copy.partition(" ")[0])

    async def check_transforms(self, tables: Mapping[Table, Definition]) -> None:
        """Raise Refused if a hidden column was renamed. Report the transforms' fields that no table has."""
        names: dict[str, Collection[str]] = {}
        for table, definition in tables.items():
            columns = self._checked_columns(table, definition.attributes)
            old = self.histories.get(table.topic)
            replaced = old.columns if old and old.oid != table.oid else ()
            renames.check_swap(table.label, replaced, columns, self._rules.of(table.topic))
            sent = {name for each in columns if each.is_sent for name in each.names}
            names[table.topic] = ENVELOPE_FIELDS if self._has_envelope else sent
            self._keys[table.topic] = {each.name for each in definition.key}
            self._check_reach(table, sent)
        rules = FieldRules(self._context.transforms)
        if unmatched := rules.unmatched_in(names):
            await self._context.notices.post(_TRANSFORMS, "; ".join(unmatched))
        else:
            await self._context.notices.withdraw(_TRANSFORMS)

    def _check_reach(self, table: Table, columns: set[str]) -> None:
        """Raise Refused if a hidden column is also where the built-in transforms do not reach it."""
        if not all(type(each) in BUILT_IN.values() for each in self._context.transforms):
            return
        rules = FieldRules(self._context.transforms, table.topic)
        rules.check_spelling(table.topic, columns.union(ENVELOPE_FIELDS if self._has_envelope else ()))
        in_envelope = rules.hidden & columns.difference(ENVELOPE_FIELDS) if self._has_envelope else ()
        if exposed := [*filter(rules.masks, self._keys[table.topic]), *in_envelope]:
            raise Refused(
                f"the column {min(exposed)} of {table.label} would be published in its records' "
                f"{'envelopes' if in_envelope else 'keys'}, which `mask` and `drop` do not change. Hide it "
                "with a custom transform, or remove it from the transform's `fields`"
            )

    async def observe(self, database: Database, tables: Mapping[Table, Definition], offset: Offset) -> None:
        """Add to the histories what has changed in the catalog, as `database` sees it, and in the topics."""
        now, shapes = Moment(*await database.row(_NOW)), await self._shapes(tables)
        await self.check_transforms(tables)
        captured = {each.table.topic: each for each in offset.captured}
        for table, definition in tables.items():
            new = self._advanced(table, definition, captured.get(table.topic), shapes[table], now)
            if table.oid in offset.truncated:
                new = replace(new, is_emptied=True)
            if offset.lsn >= new.altered_lsn:
                new = replace(new, columns=renames.settled(new.columns))
            self.histories[table.topic] = new
        for topic in self.histories.keys() - {table.topic for table in tables}:
            label = self.histories.pop(topic).label
            await self._context.notices.withdraw(label)
            await self._context.notices.withdraw(f"{label}:kept")

    async def observe_stream(self, database: Database, table: Table, names: Sequence[str], xid: int) -> None:
        """Check the columns with which the stream describes a table, before its next change is published."""
        old = self.histories[table.topic]
        if names == renames.sent_names(old.columns):
            return
        if any(self._rules.hides(name) for each in old.columns for name in each.names):
            await wait_until_visible(database, {xid})
        columns = self._checked_columns(table, await attributes_of(database, table))
        renames.check_stream(table.label, columns, names, self._rules.of(table.topic))
        unknown = set(names).difference(*(each.names for each in columns))
        absent = {each.name for each in columns if each.is_sent and set(names).isdisjoint(each.names)}
        if unknown and any(map(self._publishes(table), unknown | absent)):
            if await is_running(database, xid):
                return  # The catalog does not show this transaction's columns yet.
            unknown -= {each.name for each in await attributes_of(database, table)}
            causes = (f"column {name} was renamed or dropped" for name in sorted(unknown))
            now = Moment(*await database.row(_NOW))
            self.histories[table.topic] = history.with_alterations(
                history.with_retired(old, unknown), causes, now
            )

    async def report(self, table: Table) -> None:
        """Post or withdraw the notice of a table that is not about to be copied."""
        known = self.histories[table.topic]
        if not known.causes:
            await self._context.notices.withdraw(table.label)
            return
        await self._context.notices.post(
            table.label,
            f"the copy of {table.label} in topic {self._context.routed(table.topic)} may be stale "
            f"(noticed at {iso_text(time_of_ms(known.noticed_ms), 'milliseconds')}): "
            f"{'; '.join(known.causes)}. A new copy sends every row again, so readers that sum the "
            f"records count them twice. To repair it, run: {self._command(table)}",
        )

    async def report_kept_rows(self, tables: Iterable[Table]) -> None:
        """Tell a connector that began without `on_removed_partition` that it has kept rows."""
        for table in tables:
            await self._context.notices.post(
                f"{table.label}:removed",
                f"a partition of {table.label} was removed or rewritten, and its rows stay in the topic. Set "
                'on_removed_partition to "keep" or "delete", and dismiss this notice. To delete these rows '
                f"too, then run: {self._command(table)}",
                is_new=True,
            )

    async def report_missing_rows(self, table: Table, counts: Counter[Fate]) -> None:
        if counts:
            text = "%s: wrote %d tombstones for rows that %s no longer has, and kept %d of removed partitions"
            _logger.info(text, self._context.name, counts[Fate.DELETED], table.label, counts[Fate.REMOVED])
        if not counts[Fate.UNCERTAIN]:
            await self._context.notices.withdraw(f"{table.label}:kept")
            return
        await self._context.notices.post(
            f"{table.label}:kept",
            f"{table.label} lacks {counts[Fate.UNCERTAIN]:,} of its topic's keys, whose rows may have been "
            "deleted or given new keys, or may have been in a removed partition. They are kept (see "
            f"on_removed_partition). To delete them for good, run: {self._command(table)} --delete-uncertain",
        )

    def _publishes(self, table: Table) -> Callable[[str], bool]:
        """Return a test of whether a column can affect the table's records, as a field or in their keys."""
        rules, key = self._rules.of(table.topic), self._keys.get(table.topic)
        return lambda name: key is None or name in key or not rules.is_unlisted(name)

    def _command(self, table: Table) -> str:
        return shlex.join(["streamctl", "connect", "recopy", self._context.name, table.label])

    def _checked_columns(self, table: Table, present: Sequence[Attribute]) -> tuple[Attribute, ...]:
        old = self.histories.get(table.topic)
        columns = renames.merged(old.columns if old and old.oid == table.oid else (), present)
        renames.check_catalog(table.label, columns, self._rules.of(table.topic))
        return columns

    def _advanced(
        self, table: Table, definition: Definition, captured: Captured | None, shape: TopicShape, now: Moment
    ) -> History:
        old = self.histories.get(table.topic)
        if old is None or old.oid != table.oid:
            is_replaced = old is not None or (captured is not None and captured.table.oid != table.oid)
            return replace(history.begin(table, definition, shape, now), is_emptied=is_replaced)
        streamed = captured.fingerprint.heaps if captured and captured.fingerprint else ()
        new = history.with_leaves(old, definition, streamed, now)
        new = history.with_alterations(
            new, history.column_changes(old, definition, self._publishes(table)), now
        )
        new = history.with_causes(new, history.topic_changes(old.shape, shape), now)
        if (columns := renames.merged(old.columns, definition.attributes)) != old.columns:
            gone = {*renames.sent_names(old.columns)} - {each.name for each in definition.attributes}
            new = replace(history.with_retired(new, gone), columns=columns, altered_lsn=now.lsn)
        return replace(new, shape=shape, last_number=definition.last_number)

    async def _shapes(self, tables: Collection[Table]) -> dict[Table, TopicShape]:
        """Return the tables' topics as the task's producer sees them, since that decides where keys go."""
        client, shapes = self._context.client, {}
        topics = {table: self._context.routed(table.topic) for table in tables}
        await client.metadata.learn([TopicPartition(name, 0) for name in topics.values()], force=True)
        found = await client.metadata.topics(topics.values(), timeout_s=client.request_timeout_s)
        for table, name in topics.items():
            if isinstance(topic := found[name], StreamkeepError):
                raise Unavailable(topic.message)  # The next attempt creates a missing topic.
            shapes[table] = TopicShape(topic.origin_id.hex(), len(topic.partitions))
        return shapes
