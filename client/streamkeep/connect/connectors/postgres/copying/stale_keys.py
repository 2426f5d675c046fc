"""Finds the keys that are still in a topic although their rows are gone from the table."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, closing

from streamkeep.client import Client
from streamkeep.connect import Context, Record
from streamkeep.connect.connectors.postgres.copying.snapshot import Snapshot
from streamkeep.connect.connectors.postgres.decoding.events import Layout
from streamkeep.connect.connectors.postgres.decoding.formats import Format
from streamkeep.connect.connectors.postgres.decoding.utf8 import is_utf8
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.consumer.consumer import Consumer
from streamkeep.offsets import confirmed_ends
from streamkeep_common.errors import UnknownTopicError

_PAGE_KEYS = 2000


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
        self._keys = keys
        self._snapshot = snapshot
        self._layout = layout
        self._output = output

    async def subtract_table(self) -> None:
        layout = self._layout
        async for rows in self._snapshot.pages(layout):
            present = [(self._output.key(layout, layout.values(row)),) for row in rows if is_utf8(row)]
            found = self._keys.executemany("delete from keys where key = ? and is_live", present).rowcount
            self.may_delete_live_rows |= found < len(present)

    def deletions(self) -> Iterator[list[Record]]:
        event = self._snapshot.event("d", self._layout, [])
        stale = self._keys.execute("select key from keys where is_live")
        while page := stale.fetchmany(_PAGE_KEYS):
            yield list(self._output.deletions(event, (key for (key,) in page)))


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
        keys.execute("create table keys (key blob primary key, is_live) without rowid")
        await _load_topic(keys, context.client, context.routed(table.topic), output.signature(table))
        result = StaleKeys(keys, snapshot, await snapshot.key_layout(table), output)
        if keys.total_changes:
            await result.subtract_table()
        yield result


async def _load_topic(
    keys: sqlite3.Connection, client: Client, topic: str, signature: tuple[str, bytes]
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
                    is_live = record.value is not None and signature in record.headers
                    keys.execute("replace into keys values (?, ?)", (record.key, is_live))
