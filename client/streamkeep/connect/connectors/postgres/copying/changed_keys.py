"""Finds the rows that the stream has sent since a copy began, which the resumed copy must not repeat."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, closing

from streamkeep.connect import Context
from streamkeep.connect.connectors.postgres.copying.snapshot import Snapshot
from streamkeep.connect.connectors.postgres.decoding.formats import Format
from streamkeep.connect.connectors.postgres.decoding.pgoutput import parse_lsn
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.consumer.consumer import Consumer
from streamkeep.offsets import confirmed_ends

_RECORDS_PER_TURN = 2000
_STREAMED = ("snapshot", b"false")


@asynccontextmanager
async def find_changed_keys(
    context: Context, snapshot: Snapshot, table: Table, output: Format, since_lsn: int
) -> AsyncIterator[Callable[[bytes | None], bool]]:
    """Yield a test of whether the table's topic has a change of a key within the copy that began at
    `since_lsn`. Everything that the connector has written must be committed before this call.

    In each partition the copy begins with its first row there, since readers may discard all before it.
    """
    signature, count, begun = output.signature(table), 0, set[int]()
    # A database without a name spills to a temporary file, so the keys need not fit in memory.
    with closing(sqlite3.connect("")) as keys:
        keys.execute("create table keys (key blob primary key) without rowid")
        async with Consumer(context.client, reset="earliest") as consumer:
            partitions = await consumer.partitions_for(context.routed(table.topic))
            ends = await confirmed_ends(context.client, partitions)
            await consumer.assign(partitions)
            async with aclosing(consumer.records(until=ends)) as records:
                async for record in records:
                    headers = dict(record.headers) if signature in record.headers else {}
                    if "copy" in headers and parse_lsn((headers["lsn"] or b"").decode()) >= since_lsn:
                        begun.add(record.partition)
                    elif headers and _STREAMED in record.headers and record.partition in begun:
                        keys.execute("replace into keys values (?)", (record.key,))
                    if (count := count + 1) % _RECORDS_PER_TURN == 0:
                        await snapshot.give_way(table)
        yield lambda key: keys.execute("select 1 from keys where key = ?", (key,)).fetchone() is not None
