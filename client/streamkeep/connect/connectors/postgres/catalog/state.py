"""Compares the replicated tables with PostgreSQL's catalog, to find the tables that must be copied again."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from streamkeep.connect.connectors.postgres.catalog import drift
from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.catalog.tables import empty_relations
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import Captured, Fingerprint, StoredType, Table


class CatalogState:
    """The definitions of the configured tables, as read from PostgreSQL's system catalog at one point in
    time.
    """

    def __init__(
        self,
        database: Database,
        tables: Mapping[Table, Definition],
        fingerprints: Mapping[Table, Fingerprint],
    ) -> None:
        self.fingerprints = fingerprints
        self.database = database
        self.tables = tables
        self.with_kept_rows: set[Table] = set()
        """The tables whose topics `copy_to_restart` has left with rows of a removed partition."""

    @classmethod
    async def of(cls, database: Database, tables: Mapping[Table, Definition]) -> CatalogState:
        fingerprints = {}
        for table, definition in tables.items():
            derived = await database.derived_types({each.type_oid for each in definition.columns.values()})
            types = (StoredType(oid, *each) for oid, each in derived.items())
            fingerprints[table] = drift.fingerprint(definition, types)
        return cls(database, tables, fingerprints)

    def still_valid(self, captured: Iterable[Captured]) -> list[Captured]:
        """Return the replicated tables in `captured` whose replication can continue.

        A table is left out if it was removed or replaced, or if the keys of its existing rows have changed.
        """
        return [
            each
            for each in captured
            if (new := self.fingerprints.get(each.table))
            and not (each.fingerprint and drift.have_keys_changed(each.fingerprint, new))
        ]

    async def copy_to_restart(self, captured: Captured, *, keeps_rows: bool) -> Captured | None:
        """Return the replication state from which to copy a table to its topic again, or None if no copy is
        needed.

        A copy is needed if rows have changed in ways that the replication stream does not report.
        `keeps_rows` means that the topic keeps rows that were removed by TRUNCATE or together with their
        partition.
        """
        # A fully copied table that has only lost rows just needs tombstones. Its state is returned unchanged,
        # so that the loss is detected again if writing them is interrupted.
        old, new = captured.fingerprint, self.fingerprints[captured.table]
        if old is None or old == new:
            return None
        if old.coverage != new.coverage:
            return Captured(captured.table, (), new)
        suspects = drift.suspect_heaps(old, self.tables[captured.table], new)
        if suspects and suspects != await empty_relations(self.database, suspects):
            return Captured(captured.table, (), new, keeps_old_rows=keeps_rows)
        if not drift.has_lost_rows(old, new, suspects):
            return None
        if not keeps_rows:
            return captured if captured.copied_to is None else Captured(captured.table, (), new)
        if captured.table.is_partitioned:
            self.with_kept_rows.add(captured.table)
        return None
