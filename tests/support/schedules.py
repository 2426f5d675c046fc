"""Makes a stored schedule overdue, as if its workers had been down."""

from streamkeep import Client
from streamkeep.schedules.store import TimetableStore
from streamkeep.schedules.ticks import time_of


async def backdate(bootstrap, queue, name):
    """Move the next tick to ten minutes ago, and return that time."""
    async with Client(bootstrap) as client:
        store, now_ms = TimetableStore(client, queue), client.clock.now_ms()
        async with store.writer() as (writer, (table, _)):
            table.schedules[name].last_tick_ms = 0
            table.schedules[name].next_tick_ms = due_ms = now_ms - 600_000
            await store.write(writer, table, now_ms, ())
    return time_of(due_ms)
