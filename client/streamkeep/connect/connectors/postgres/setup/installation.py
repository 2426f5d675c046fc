"""Checks, creates, resumes and removes the connector's publication and replication slot."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeAlias, TypeVar

from msgspec.structs import replace
from psycopg.errors import LockNotAvailable

from streamkeep.connect import Refused
from streamkeep.connect.connectors.postgres.catalog import requirements
from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.catalog.tables import define_tables, look_up
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import Captured, Offset, Origin, Table
from streamkeep.connect.connectors.postgres.problems import Problem, problem, refuse_if_any
from streamkeep.connect.connectors.postgres.replication.slot import Slot, divergence, identify
from streamkeep.connect.connectors.postgres.settings import Names, Settings, TableName
from streamkeep.connect.connectors.postgres.setup import prerequisites
from streamkeep.connect.connectors.postgres.setup.publication import Publication
from streamkeep.connect.control.offsets import OffsetStore

T = TypeVar("T")
ReadOffset: TypeAlias = Callable[[], Awaitable[Offset | None]]

_log = logging.getLogger(__name__)

_LOCK_RETRY_S = 1.0
_LOCKED = "waiting to change the publication, because a migration or a vacuum has locked one of its tables"


class Installation:
    """The connector's objects in the database: its publication and its replication slot."""

    def __init__(self, database: Database, settings: Settings, names: Names, offsets: OffsetStore) -> None:
        self.database = database
        self.settings = settings
        self.names = names
        self.slot = Slot(database, names)
        self.warnings: list[str] = []
        self._offsets = offsets
        self._publication = Publication(database, names, needs_truncate=settings.on_truncate != "ignore")

    async def check(self) -> None:
        """Check the server, the tables and the publication without changing anything, and raise one
        SetupError that lists all problems. The SQL that it suggests is safe to run in the order given.
        """
        found = await look_up(self.database, self.names.topics.values(), self.names.publication)
        tables = {name: table for name, table in found.items() if table}
        await self._warn(tables)
        problems = requirements.table_problems(found)
        # Suggest publication changes only if every table problem has a fix in SQL. Publishing an unfixed
        # table would fail, or break the application's updates.
        if all(each.remedy for each in problems):
            problems += await self._publication.problems(tables)
        refuse_if_any(await self._server_problems(tables) + problems)

    async def check_slot(self, replication: Database, read_offset: ReadOffset) -> None:
        """Raise Refused if the replication slot cannot be used, by the same rules as `start`. That is the
        case if the slot is not this connector's, or if it cannot resume from the stored offset and
        `on_lost_slot` is "stop".
        """
        origin = await identify(replication)
        # The slot is read before the offset, because a running task advances them in the opposite order.
        state = await self.slot.state()
        stored = await read_offset()
        if stored is None:
            await self._refuse_foreign_slot()
        elif self.settings.on_lost_slot == "stop" and (
            gap := await self._why_not_resumable(replication, origin, stored, state)
        ):
            raise _lost_changes(gap)

    async def unpublish_unsafe_and_check(self) -> None:
        """Remove from the connector's publication any table on which PostgreSQL rejects UPDATE and DELETE
        because it is published, and then run `check`.

        That happens to a table whose primary key is dropped, for example.
        """
        for name in await self._when_unlocked(self._publication.withdraw_unsafe_tables):
            _log.warning(
                "%s is no longer published, because the application's updates to it would fail", name
            )
        await self.check()

    async def publish(self) -> dict[Table, Definition]:
        """Bring the publication in line with the configured tables, and return their definitions. The tables
        are checked first, because publishing one without a key breaks the application's updates."""

        async def attempt() -> None:
            await self.unpublish_unsafe_and_check()
            await self._publication.prepare()

        await self._when_unlocked(attempt)
        return await define_tables(self.database, self.names)

    async def start(self, replication: Database, stored: Offset | None) -> Offset:
        """Take over or create the replication slot, and return the offset from which to read it."""
        await self.slot.take_over()
        origin = await identify(replication)
        if stored is None:
            await self._refuse_foreign_slot()
            return await self._create(replication, origin, snapshot=self.settings.initial_snapshot)
        gap = await self._why_not_resumable(replication, origin, stored, await self.slot.state())
        if gap is None:
            captured = stored.captured if stored.format == self.settings.format else ()
            return replace(stored, origin=origin, format=self.settings.format, captured=captured)
        if self.settings.on_lost_slot == "stop":
            raise _lost_changes(gap)
        _log.warning("copying all tables again: %s", gap)
        created = await self._create(replication, origin, snapshot=True)
        created = replace(created, keeps_padding=stored.keeps_padding)
        if (origin.system_id, origin.database) != (stored.origin.system_id, stored.origin.database):
            return created  # Its tables have other oids, although they were not swapped.
        return replace(created, histories=stored.histories, truncated=stored.truncated)

    async def remove(self) -> None:
        if await self._owns_slot():
            await self.slot.drop()
        await self._publication.drop()

    async def _when_unlocked(self, change: Callable[[], Awaitable[T]]) -> T:
        """Repeat a change of the publication until no other session's lock is in its way."""
        is_first = True
        while True:
            try:
                return await change()
            except LockNotAvailable:
                if is_first:
                    _log.warning("%s", _LOCKED)
                is_first, self.warnings = False, list(dict.fromkeys([*self.warnings, _LOCKED]))
                await asyncio.sleep(_LOCK_RETRY_S)

    async def _server_problems(self, tables: Mapping[TableName, Definition]) -> list[Problem]:
        """Return the problems with the server's settings and the role's privileges."""
        # Once the slot exists, skip the checks that matter only for copying tables: they must not stop
        # streaming.
        if await self.slot.state():
            return await prerequisites.server_problems(self.database, new_slots=0)
        is_undecided = self.settings.on_removed_partition is None and self.settings.on_truncate != "ignore"
        if is_undecided and (names := [str(name) for name, it in tables.items() if it.root.kind == "p"]):
            raise Refused(
                f"{names[0]} is partitioned, and PostgreSQL sends no deletions for a dropped or detached "
                'partition. Set on_removed_partition = "delete" if its topic must equal the table, or "keep" '
                "if it is an archive"
            )
        new_slots = 2 if self.settings.initial_snapshot else 1
        problems = await prerequisites.server_problems(self.database, new_slots=new_slots)
        return problems + [
            each for table in tables.values() for each in requirements.key_type_problems(table)
        ]

    async def _warn(self, tables: Mapping[TableName, Definition]) -> None:
        warnings = await prerequisites.server_warnings(self.database)
        for table in tables.values():
            warnings += requirements.table_warnings(table, tables)
        if new := [warning for warning in warnings if warning not in self.warnings]:
            _log.warning("%s", ". Also, ".join(new))
        self.warnings = warnings

    async def _refuse_foreign_slot(self) -> None:
        if await self.slot.state() and not await self._owns_slot():
            name = self.slot.name
            cause = f"the slot {name} exists and is not this connector's. Choose another name, or drop it:"
            raise Refused(str(problem(cause, f"SELECT pg_drop_replication_slot('{name}')")))

    async def _create(self, replication: Database, origin: Origin, *, snapshot: bool) -> Offset:
        # A slot sees the catalog as it was at each change, so the publication has to be older than the slot.
        tables = await self.publish()
        await self.slot.drop()
        lsn = await self.slot.create(replication)
        captured = () if snapshot else tuple(map(Captured, tables))
        publication_oid = await self._publication.oid()
        return Offset(origin, publication_oid, self.settings.format, lsn, captured, keeps_padding=False)

    async def _why_not_resumable(
        self, replication: Database, origin: Origin, stored: Offset, slot: Any
    ) -> str | None:
        """Return why the changes after the offset `stored` cannot be read from the slot, or None if they
        can."""
        if cause := await divergence(replication, origin, stored):
            return cause
        if await self._publication.oid() != stored.publication_oid:
            return "the publication was dropped or replaced"
        if self.slot.gap_after(stored, slot) is None:
            return None
        return self.slot.gap_after(stored, slot, has_failed_over=await self._offsets.is_from_other_cluster())

    async def _owns_slot(self) -> bool:
        """Return whether the replication slot is assumed to belong to this connector.

        A slot with the default name does, because that name contains the connector's id. A slot that the user
        named is assumed to if the publication exists. That shows an earlier setup only if the connector
        manages the publication: with the `publication` setting, the result is true for anyone's slot.
        """
        return not self.settings.slot or bool(await self._publication.oid())


def _lost_changes(gap: str) -> Refused:
    return Refused(
        f"cannot continue without losing changes: {gap}. "
        "To copy the tables again and continue, use `streamctl connect run FILE on_lost_slot=snapshot`, or "
        "with workers, `streamctl connect apply FILE on_lost_slot=snapshot`"
    )
