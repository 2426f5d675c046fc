"""Finds the keys that are still in a topic although their rows are gone from the table."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, closing
from dataclasses import replace
from functools import partial

from streamkeep._cluster.client import Client
from streamkeep.connect import Context, Record
from streamkeep.connect.connectors.postgres.copying.kept_rows import Fate, KeptRows
from streamkeep.connect.connectors.postgres.copying.snapshot import Snapshot
from streamkeep.connect.connectors.postgres.decoding.events import Layout
from streamkeep.connect.connectors.postgres.decoding.formats import Format
from streamkeep.connect.connectors.postgres.decoding.pgoutput import Column
from streamkeep.connect.connectors.postgres.decoding.utf8 import is_utf8
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.consumer.consumer import Consumer
from streamkeep.offsets import confirmed_ends
from streamkeep_common.errors import UnknownTopicError

_PAGE_KEYS = 2000
_LEAF = Column("tableoid", 26)
# `keys` has each key's last record.
_SCHEMA = """
create table keys (
    key blob, partition, time_ms, is_live, is_tombstone, primary key (key, partition)
) without rowid;
create table stranded (key blob, partition, primary key (key, partition)) without rowid
"""
_MOVED = "select key, count(*) > 1 from keys where key >= ? group by key order by key limit ?"
_LATEST_FIRST = """
select partition, is_live, is_tombstone from keys where key = ? order by time_ms desc, is_live desc
"""


class StaleKeys:
    """The keys that are in a topic but no longer in its PostgreSQL table. `deletions` yields the records that
    delete them from the topic.
    """

    def __init__(self, keys: sqlite3.Connection, snapshot: Snapshot, layout: Layout, output: Format) -> None:
        self.may_delete_live_rows = False
        """Whether some of the keys to delete may belong to rows that still exist.

        It is set if the table has a key that the topic lacks. A transform may then have rewritten that key,
        so that the row's record only looks stale.
        """
        self.counts = Counter[Fate]()
        self._oldest_ms: dict[int, int] = {}
        """The time of the oldest record whose row exists, by the oid of the row's PostgreSQL partition."""
        self._keys = keys
        self._snapshot = snapshot
        self._table = layout.table
        self._event = snapshot.event("d", layout, [])
        self._output = output

    async def subtract_table(self) -> None:
        layout = await self._snapshot.key_layout(self._table, [_LEAF] if self._table.is_partitioned else [])
        has_stranded = self._keys.execute("select 1 from stranded").fetchone()
        async for rows in self._snapshot.pages(layout):
            await self._snapshot.give_way(self._table)
            values = [layout.values(row) for row in rows if is_utf8(row)]
            present = [(self._output.key(layout, each),) for each in values]
            if self._table.is_partitioned:
                for each, key in zip(values, present, strict=True):
                    self._note_age(int(str(each[_LEAF.name])), key)
            found = self._keys.executemany("delete from keys where key = ? and is_live", present).rowcount
            self.may_delete_live_rows |= found < len(present)
            if has_stranded:
                self._keys.executemany("delete from stranded where key = ?", present)

    def _note_age(self, leaf: int, key: tuple[bytes]) -> None:
        for (time_ms,) in self._keys.execute("select time_ms from keys where key = ? and is_live", key):
            self._oldest_ms[leaf] = min(time_ms, self._oldest_ms.get(leaf, time_ms))

    async def deletions(self, kept: KeptRows | None) -> AsyncGenerator[list[Record]]:
        """Yield the tombstones in pages. With `kept`, spare the rows that may be of removed partitions."""
        if kept:
            await kept.prepare(self._oldest_ms)
        stale = self._keys.execute("select key, time_ms from keys where is_live")
        while page := dict(stale.fetchmany(_PAGE_KEYS)):
            fates = await kept.fates(page) if kept else dict.fromkeys(page, Fate.DELETED)
            self.counts.update(fates.values())
            if keys := [key for key, fate in fates.items() if fate is Fate.DELETED]:
                yield list(self._output.deletions(self._event, keys))

    def stranded_deletions(self) -> Iterator[list[Record]]:
        """Yield tombstones for the records that deleted rows have left in their keys' former partitions."""
        # Existing rows get none, because a consumer could read it after their record in the new partition.
        stranded = self._keys.execute("select key, partition from stranded")
        while page := stranded.fetchmany(_PAGE_KEYS):
            yield [
                replace(record, partition=partition)
                for key, partition in page
                for record in self._output.deletions(self._event, [key])
            ]


@asynccontextmanager
async def find_stale_keys(
    context: Context, snapshot: Snapshot, table: Table, output: Format
) -> AsyncIterator[StaleKeys]:
    """Find the keys that are in the table's topic but not in the database snapshot, and yield a `StaleKeys`
    object with which to delete them. Everything that the connector has written must be committed before this
    call.
    """
    # A database without a name spills to a temporary file, so the keys need not fit in memory.
    with closing(sqlite3.connect("")) as keys:
        keys.executescript(_SCHEMA)
        topic, give_way = context.routed(table.topic), partial(snapshot.give_way, table)
        await _load_topic(keys, context.client, topic, output.signature(table), give_way)
        result = StaleKeys(keys, snapshot, await snapshot.key_layout(table), output)
        if keys.total_changes:
            await result.subtract_table()
        yield result


async def _load_topic(
    keys: sqlite3.Connection,
    client: Client,
    topic: str,
    signature: tuple[str, bytes],
    give_way: Callable[[], Awaitable[None]],
) -> None:
    """Read the topic, and store its keys in the SQLite database `keys`.

    Each key is stored with a flag that says whether the connector may delete it. The flag is set only if the
    key's last record is not a tombstone and has this table's `signature` header. That protects the keys that
    other tables or producers wrote.
    """
    async with Consumer(client, reset="earliest") as consumer:
        try:
            # Read to the end of the log, because the last stable offset could precede the connector's
            # records.
            ends = await confirmed_ends(client, await consumer.partitions_for(topic))
        except UnknownTopicError:
            return
        await consumer.assign(list(ends))
        async with aclosing(consumer.records(until=ends)) as records:
            async for record in records:
                if record.key is not None:
                    is_own, is_tombstone = signature in record.headers, record.value is None
                    committed_ms = dict(record.headers).get("committed_ms") if is_own else None
                    time_ms = int(committed_ms or record.timestamp_ms)
                    row = record.key, record.partition, time_ms, is_own and not is_tombstone, is_tombstone
                    keys.execute("replace into keys values (?, ?, ?, ?, ?)", row)
                    if keys.total_changes % _PAGE_KEYS == 0:
                        await give_way()
    if len(ends) > 1:
        await _keep_latest(keys)


async def _keep_latest(keys: sqlite3.Connection) -> None:
    """Keep one record of each key that has moved to an added partition. If that is a tombstone, remember the
    key's other records as stranded."""
    start = b""
    while page := keys.execute(_MOVED, (start, _PAGE_KEYS)).fetchall():
        for key in (key for key, has_moved in page if has_moved):
            (_, _, is_deleted), *older = keys.execute(_LATEST_FIRST, (key,))
            for partition, is_live, _ in older:
                keys.execute("delete from keys where key = ? and partition = ?", (key, partition))
                if is_live and is_deleted:
                    keys.execute("insert into stranded values (?, ?)", (key, partition))
        start = page[-1][0] + b"\0"
        await asyncio.sleep(0)
