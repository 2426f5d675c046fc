"""What a connector keeps in the database, a publication and a slot: checked, set up, resumed and removed."""

from __future__ import annotations

import logging

from msgspec.structs import replace

from streamkeep.connect import Refused
from streamkeep.connect.connectors.postgres import catalog
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import Captured, Offset, Origin, Table
from streamkeep.connect.connectors.postgres.publication import Publication
from streamkeep.connect.connectors.postgres.settings import Names, Settings
from streamkeep.connect.connectors.postgres.slot import Slot, divergence, identify

_log = logging.getLogger(__name__)


class Installation:
    def __init__(self, database: Database, settings: Settings, names: Names) -> None:
        self.database = database
        self.settings = settings
        self.names = names
        self.slot = Slot(database, names)
        self._publication = Publication(database, names)

    async def check(self) -> None:
        """Report all problems at once, and change nothing."""
        catalog.refuse_if_any(
            await catalog.server_problems(self.database)
            + await catalog.table_problems(self.database, self.names)
            + await self._publication.problems()
        )

    async def publish(self) -> list[Table]:
        """Checks first, because publishing a table without a key breaks the application's updates."""
        await self.check()
        await self._publication.prepare()
        return await catalog.describe_tables(self.database, self.names)

    async def start(self, replication: Database, stored: Offset | None) -> Offset:
        """The offset from which the slot can be read."""
        await self.slot.take_over()
        origin = await identify(replication)
        if stored is None:
            return await self._first_start(replication, origin)
        gap = await divergence(replication, origin, stored) or await self._gap_after(stored)
        if gap is None:
            captured = stored.captured if stored.format == self.settings.format else ()
            return replace(stored, origin=origin, format=self.settings.format, captured=captured)
        if self.settings.on_lost_slot == "stop":
            raise Refused(
                f"cannot go on without losing changes: {gap}. "
                'To copy the tables again, set on_lost_slot = "snapshot"'
            )
        _log.warning("copying all tables again: %s", gap)
        return await self._create(replication, origin, snapshot=True)

    async def remove(self) -> None:
        if await self._owns_slot():
            await self.slot.drop()
        await self._publication.drop()

    async def _first_start(self, replication: Database, origin: Origin) -> Offset:
        if await self.slot.state() and not await self._owns_slot():
            raise Refused(
                f"the slot {self.slot.name} exists and is not this connector's. "
                "Choose another name, or drop it:\n"
                f"  SELECT pg_drop_replication_slot('{self.slot.name}');"
            )
        return await self._create(replication, origin, snapshot=self.settings.initial_snapshot)

    async def _create(self, replication: Database, origin: Origin, *, snapshot: bool) -> Offset:
        # A slot sees the catalog as it was at each change, so the publication has to be older than the slot.
        tables = await self.publish()
        await self.slot.drop()
        lsn = await self.slot.create(replication)
        captured = () if snapshot else tuple(map(Captured, tables))
        return Offset(origin, await self._publication.oid(), self.settings.format, lsn, captured)

    async def _gap_after(self, stored: Offset) -> str | None:
        if await self._publication.oid() != stored.publication_oid:
            return "the publication was dropped or replaced"
        return await self.slot.gap_after(stored)

    async def _owns_slot(self) -> bool:
        """A default name holds the connector's id. For a chosen one, the publication is the evidence."""
        return not self.settings.slot or bool(await self._publication.oid())
