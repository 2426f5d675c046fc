"""Reports two facts about the replication slot in the connector's status: how much WAL it retains, and
whether the slot would survive a PostgreSQL failover."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any

import psycopg

from streamkeep.connect import Context
from streamkeep.connect.connectors.postgres.database import Server
from streamkeep.connect.connectors.postgres.replication.slot import FIRST_VERSION_WITH_FAILOVER, Slot
from streamkeep.connect.connectors.postgres.setup.installation import Installation

_log = logging.getLogger(__name__)

_WAL = """
select slot_name as slot, wal_status, safe_wal_size as safe_wal_bytes,
    (pg_current_wal_flush_lsn() - confirmed_flush_lsn)::int8 as lag_bytes,
    (pg_current_wal_flush_lsn() - restart_lsn)::int8 as retained_wal_bytes,
    (select extract(epoch from now() - min(xact_start))::int8 from pg_stat_activity
     where backend_xid is not null) as oldest_transaction_s
from pg_replication_slots where slot_name = $1 and confirmed_flush_lsn is not null
"""
"""Has no row while the slot is being created."""
_STANDBY_SILENCE_LIMIT_S = 5
_IDLE_SLOTS_WITH_SAME_NAME = (
    "select slot_name from pg_replication_slots where slot_name ~ $1 and slot_name <> $2 and not active"
)


class Health:
    """Monitors the replication slot, and puts its lag, retained WAL and warnings into the connector's
    status."""

    def __init__(self, server: Server, installation: Installation, context: Context) -> None:
        self._server = server
        self._installation = installation
        self._database = installation.database
        self._names = installation.names
        self._context = context
        self._warnings: list[str] = []

    async def report(self) -> None:
        wal = await self._database.row(_WAL, self._names.slot)
        if wal is None:
            return
        warnings = [*_wal_warnings(wal), *await self._abandoned_slots()]
        for warning in warnings:
            if warning not in self._warnings:
                _log.warning("%s", warning)
        self._warnings = warnings
        self._context.lag = wal.lag_bytes
        self._context.details.update(wal._asdict(), warnings=warnings + self._installation.warnings)
        if self._server.has_several_hosts:
            self._context.details["failover"] = await self._failover()

    async def _abandoned_slots(self) -> list[str]:
        rows = await self._database.rows(
            _IDLE_SLOTS_WITH_SAME_NAME, f"^{self._names.stem}[0-9a-f]{{16}}$", self._names.slot
        )
        return [
            f"an idle slot of another connector of this name holds WAL; if that connector is gone, "
            f"run SELECT pg_drop_replication_slot('{name}');"
            for (name,) in rows
        ]

    async def _failover(self) -> str:
        if self._database.major_version < FIRST_VERSION_WITH_FAILOVER:
            return f"not ready: failover slots need PostgreSQL {FIRST_VERSION_WITH_FAILOVER}"
        try:
            async with self._server.connect(
                _STANDBY_SILENCE_LIMIT_S, target_session_attrs="standby", connect_timeout="2"
            ) as standby:
                copy = await Slot(standby, self._names).state()
        except psycopg.OperationalError:
            return "not ready: no standby is responding"
        if copy is None or not copy.synced or copy.invalidated_by:
            return "not ready: the standby has no copy of the slot; see sync_replication_slots"
        if copy.temporary:
            return await self._advance_standby()
        if not await self._database.value("show synchronized_standby_slots"):
            return "not ready: without synchronized_standby_slots the topics can get ahead of the standby"
        return "ready"

    async def _advance_standby(self) -> str:
        """Help a standby finish synchronizing the replication slot, and return a status text for the user."""
        # The standby's copy stays temporary until the slot advances. In an idle database, that needs a WAL
        # record.
        state = "not ready: the standby's copy of the slot is still temporary"
        try:
            await self._database.run("select pg_log_standby_snapshot()")
        except psycopg.errors.InsufficientPrivilege:
            return f"{state}; grant the role EXECUTE ON FUNCTION pg_log_standby_snapshot()"
        return state


def _wal_warnings(wal: Any) -> Iterator[str]:
    if wal.wal_status == "lost":
        yield "the replication slot is lost"
    elif wal.safe_wal_bytes is None:
        yield "max_slot_wal_keep_size is not set, so a stopped connector can fill the database's disk"
    elif wal.safe_wal_bytes < wal.retained_wal_bytes:
        yield (
            "the slot retains more than half of max_slot_wal_keep_size; "
            "at that limit, PostgreSQL invalidates the slot"
        )
