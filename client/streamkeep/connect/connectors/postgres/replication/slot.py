"""Creates, takes over and drops the replication slot, and checks that it can resume from a stored offset."""

from __future__ import annotations

from typing import Any

from streamkeep.connect import Unavailable
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.decoding.pgoutput import format_lsn, parse_lsn
from streamkeep.connect.connectors.postgres.offset import Offset, Origin
from streamkeep.connect.connectors.postgres.settings import Names, quote

FIRST_VERSION_WITH_FAILOVER = 17
_TERMINATION_TIMEOUT_MS = 5000
_STATE = """
select s.*, a.application_name, to_jsonb(s) ->> 'invalidation_reason' as invalidated_by
from pg_replication_slots s left join pg_stat_activity a on a.pid = s.active_pid where slot_name = $1
"""
_FAILOVER = (
    "a failover has moved the connector to this cluster at its restore point, and the changes in between "
    "were read only in the previous cluster"
)


class Slot:
    """The connector's logical replication slot."""

    def __init__(self, database: Database, names: Names) -> None:
        self.name = names.slot
        self._database = database
        self._application = names.application

    async def state(self) -> Any:
        """Return the slot's row in `pg_replication_slots`, or None if the slot does not exist."""
        return await self._database.row(_STATE, self.name)

    async def create(self, replication: Database) -> int:
        """Create the slot, which waits for running transactions to end. Return the LSN at which it starts."""
        has_failover = replication.major_version >= FIRST_VERSION_WITH_FAILOVER
        options = "(SNAPSHOT 'nothing', FAILOVER true)" if has_failover else "NOEXPORT_SNAPSHOT"
        made = await replication.row(f"CREATE_REPLICATION_SLOT {quote(self.name)} LOGICAL pgoutput {options}")
        return parse_lsn(made.consistent_point)

    async def take_over(self) -> None:
        """Terminate the session of this connector's previous, fenced task if it still holds the slot. Raises
        Unavailable if another application holds it."""
        state = await self.state()
        if state is None or state.active_pid is None:
            return
        if state.application_name != self._application:
            raise Unavailable(
                f"the slot {self.name} is in use by process {state.active_pid} ({state.application_name!r}); "
                "a slot can have only one reader"
            )
        await self._database.rows(
            "select pg_terminate_backend($1, $2)", state.active_pid, _TERMINATION_TIMEOUT_MS
        )

    async def drop(self) -> None:
        await self.take_over()
        query = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1"
        await self._database.rows(query, self.name)

    def gap_after(self, offset: Offset, state: Any, *, has_failed_over: bool = False) -> str | None:
        """Return why the slot cannot deliver the changes after `offset`, or None if it can. `state` is the
        slot's row in `pg_replication_slots`. `has_failed_over` says that a mirror copied the offset here.

        The connector has to check this itself, because PostgreSQL would skip the missing changes without an
        error.
        """
        if state is None or state.confirmed_flush_lsn is None:
            return f"the slot {self.name} does not exist; it was dropped, or did not survive a failover"
        if state.wal_status == "lost" or state.invalidated_by:
            cause = state.invalidated_by or "wal_removed"
            return f"the slot {self.name} was invalidated ({cause}); see max_slot_wal_keep_size"
        if parse_lsn(state.confirmed_flush_lsn) > offset.lsn:
            cause = _FAILOVER if has_failed_over else "something else has read or recreated it"
            return (
                f"the slot {self.name} is at {state.confirmed_flush_lsn}, past the stored offset "
                f"{format_lsn(offset.lsn)}; {cause}"
            )
        return None


async def identify(replication: Database) -> Origin:
    system = await replication.row("IDENTIFY_SYSTEM")
    return Origin(system.systemid, int(system.timeline), system.dbname)


async def flushed_lsn(database: Database) -> int:
    return parse_lsn(await database.value("select pg_current_wal_flush_lsn()"))


async def divergence(replication: Database, origin: Origin, offset: Offset) -> str | None:
    """Check whether the stored `offset` belongs to this PostgreSQL server's history. Return a description of
    the mismatch, such as another database or a diverged timeline, or None if there is none.
    """
    if (origin.system_id, origin.database) != (offset.origin.system_id, offset.origin.database):
        return "dsn points to a different database than the stored offset came from"
    stored_to = offset.piece[0] + 1 if offset.piece else offset.lsn
    if stored_to > await _end_of_timeline(replication, origin, offset.origin.timeline):
        return "the topics are ahead of the database; it was restored, or a lagging standby was promoted"
    return None


async def _end_of_timeline(replication: Database, origin: Origin, timeline: int) -> int:
    if timeline >= origin.timeline:
        return await flushed_lsn(replication) if timeline == origin.timeline else 0
    history = await replication.row(f"TIMELINE_HISTORY {origin.timeline}")
    switches = (line.split() for line in history.content.splitlines())
    return next((parse_lsn(fields[1]) for fields in switches if fields[:1] == [str(timeline)]), 0)
