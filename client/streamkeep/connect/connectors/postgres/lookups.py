"""What the stream does not say about a row and the database has to: one query for each table of a batch."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from psycopg import sql

from streamkeep.connect import Unavailable
from streamkeep.connect.connectors.postgres.catalog import from_clause, key_list
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.events import Event, Layout
from streamkeep.connect.connectors.postgres.offset import Captured, Table
from streamkeep.connect.connectors.postgres.pgoutput import UNCHANGED

_VISIBILITY_POLL_S = 0.02
_VISIBILITY_POLLS = 1000
_STILL_RUNNING = (
    "select transactionid from pg_locks where transactionid = any($1::xid[]) and mode = 'ExclusiveLock'"
)


async def without_uncopied(
    database: Database, events: list[Event], captured: Iterable[Captured]
) -> list[Event]:
    """Drop changes to rows that an interrupted copy has yet to reach. Only the server can order keys."""
    for each in captured:
        if each.copied_to and (own := [event for event in events if event.layout.table == each.table]):
            keys, typed = _given_keys(each.table)
            query = f"select n from {keys} where ({typed}) > ({key_literal(each.table, each.copied_to)})"
            beyond = {id(own[row.n - 1]) for row in await database.rows(query, *_key_arrays(own))}
            events = [event for event in events if id(event) not in beyond]
    return events


async def fetch_unchanged(database: Database, events: Sequence[Event]) -> None:
    """Read the TOASTed values that updates did not send. A row or column that is gone by now has none."""
    incomplete: dict[Layout, list[Event]] = defaultdict(list)
    for event in events:
        if UNCHANGED in event.new:
            incomplete[event.layout].append(event)
    for layout, own in incomplete.items():
        await _wait_until_visible(database, {event.transaction.xid for event in own})
        await _fetch(database, layout.table, own)


def key_literal(table: Table, texts: Sequence[str]) -> str:
    return ", ".join(
        f"{sql.quote(text)}::{column.cast}" for text, column in zip(texts, table.key, strict=True)
    )


async def _fetch(database: Database, table: Table, events: Sequence[Event]) -> None:
    keys, typed = _given_keys(table)
    joined = f"{keys} left join {from_clause(table)} t on ({key_list(table)}) = ({typed})"
    columns, rows = await database.texts(f"select t.* from {joined} order by given.n", *_key_arrays(events))
    current = Layout(table, await database.converters(columns))
    for event, row in zip(events, rows, strict=True):
        values = current.values(row)
        missing = (
            name for name, text in zip(event.layout.names, event.new, strict=True) if text is UNCHANGED
        )
        event.fetched = {name: values[name] for name in missing if values.get(name) is not None}


async def _wait_until_visible(database: Database, xids: set[int]) -> None:
    """A commit is streamed before queries see it, for as long as it waits for a synchronous standby."""
    for _ in range(_VISIBILITY_POLLS):
        if not await database.rows(_STILL_RUNNING, list(map(str, xids))):
            return
        await asyncio.sleep(_VISIBILITY_POLL_S)
    raise Unavailable("a committed transaction is not visible yet; check synchronous_standby_names")


def _given_keys(table: Table) -> tuple[str, str]:
    """A FROM item that numbers the keys of `_key_arrays` as `n`, and its columns cast to the key's types."""
    numbers = range(1, len(table.key) + 1)
    arrays = ", ".join(f"${number}::text[]" for number in numbers)
    aliases = ", ".join(f"k{number}" for number in numbers)
    typed = ", ".join(f"given.k{number}::{column.cast}" for number, column in enumerate(table.key, 1))
    return f"unnest({arrays}) with ordinality given({aliases}, n)", typed


def _key_arrays(events: Sequence[Event]) -> list[list[str]]:
    return [list(column) for column in zip(*(event.key_texts() for event in events), strict=True)]
