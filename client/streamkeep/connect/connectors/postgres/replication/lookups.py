"""Queries PostgreSQL for what the replication stream omits: unchanged TOASTed values, and the order of
keys."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from streamkeep.connect import Unavailable
from streamkeep.connect.connectors.postgres.catalog.key_order import KeyOrder
from streamkeep.connect.connectors.postgres.catalog.tables import from_clause
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.decoding.events import Event, Layout
from streamkeep.connect.connectors.postgres.decoding.pgoutput import UNCHANGED
from streamkeep.connect.connectors.postgres.decoding.utf8 import is_utf8
from streamkeep.connect.connectors.postgres.offset import Captured, Table

_VISIBILITY_POLL_S = 0.02
_VISIBILITY_POLLS = 1000
_STILL_RUNNING = (
    "select transactionid from pg_locks where transactionid = any($1::xid[]) and mode = 'ExclusiveLock'"
)


async def without_uncopied(
    database: Database, events: list[Event], captured: Iterable[Captured]
) -> list[Event]:
    """Filter out changes to rows that an interrupted table copy has not reached yet, because the resumed copy
    will read those rows. The keys are compared in a query, because only PostgreSQL knows their sort order.
    """
    for each in captured:
        if not each.copied_to or each.keeps_old_rows or each.streams_all:
            continue
        if own := [event for event in events if event.layout.table == each.table]:
            order = await KeyOrder.of(database, each.table)
            keys, given = _given_keys(each.table)
            query = f"select n from {keys} where {order.after(order.typed(given), each.copied_to)}"
            beyond = {id(own[row.n - 1]) for row in await database.rows(query, *_key_arrays(own))}
            events = [event for event in events if id(event) not in beyond]
    return events


async def fetch_unchanged(database: Database, events: Sequence[Event]) -> None:
    """Query the table for the TOASTed values that PostgreSQL omitted from updates because they did not
    change, and store them in each event's `fetched`. Rows and columns that no longer exist are skipped.
    """
    incomplete: dict[Layout, list[Event]] = defaultdict(list)
    for event in events:
        if UNCHANGED in event.new:
            incomplete[event.layout].append(event)
    for layout, own in incomplete.items():
        await wait_until_visible(database, {event.transaction.xid for event in own})
        await _fetch(database, layout.table, own)


async def _fetch(database: Database, table: Table, events: Sequence[Event]) -> None:
    order = await KeyOrder.of(database, table)
    keys, given = _given_keys(table)
    joined = f"{keys} left join {from_clause(table)} t on {order.equal(order.columns, order.typed(given))}"
    columns, rows = await database.texts(f"select t.* from {joined} order by given.n", *_key_arrays(events))
    readings = await database.readings(columns)
    for event, row in zip(events, rows, strict=True):
        current, fetched = dict(zip(readings, row, strict=True)), {}
        for index, name in enumerate(event.layout.names):
            if event.new[index] is UNCHANGED and isinstance(text := current.get(name), bytes):
                if database.may_send_invalid_text and not is_utf8([text]):
                    event.new[index] = text  # The reader rejects the event.
                else:
                    fetched[name] = readings[name].convert(text)
        event.fetched = fetched


async def is_running(database: Database, xid: int) -> bool:
    return bool(await database.rows(_STILL_RUNNING, [str(xid)]))


async def wait_until_visible(database: Database, xids: set[int]) -> None:
    """Wait until queries can see these committed transactions, or raise Unavailable. Logical replication
    delivers a commit immediately, but queries do not see it while it waits for a synchronous standby.
    """
    for _ in range(_VISIBILITY_POLLS):
        if not await database.rows(_STILL_RUNNING, list(map(str, xids))):
            return
        await asyncio.sleep(_VISIBILITY_POLL_S)
    raise Unavailable("a committed transaction is not visible yet; check synchronous_standby_names")


def _given_keys(table: Table) -> tuple[str, list[str]]:
    """Return an SQL FROM item that presents a list of row keys as a table, and the names of its key columns.
    The keys are passed as the query parameters that `_key_arrays` builds. The column `n` holds each key's
    position in the list.
    """
    numbers = range(1, len(table.key) + 1)
    arrays = ", ".join(f"${number}::text[]" for number in numbers)
    aliases = [f"k{number}" for number in numbers]
    return f"unnest({arrays}) with ordinality given({', '.join(aliases)}, n)", [f"given.{k}" for k in aliases]


def _key_arrays(events: Sequence[Event]) -> list[list[str]]:
    return [list(column) for column in zip(*(event.key_texts() for event in events), strict=True)]
