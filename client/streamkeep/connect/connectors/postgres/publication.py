"""The publication: the connector's own, kept equal to its settings, or one that it only verifies."""

from __future__ import annotations

from typing import cast

from streamkeep.connect.connectors.postgres.catalog import refuse_if_any
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.settings import Names, TableName, quote

# Row filters and column lists exist from version 15; to_jsonb reads them where they do.
_PUBLISHED = """
select schemaname, tablename,
       coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') is not null as is_filtered
from pg_publication_tables join pg_publication p using (pubname)
join pg_namespace s on nspname = schemaname
join pg_class c on relnamespace = s.oid and relname = tablename
left join pg_publication_rel r on prpubid = p.oid and prrelid = c.oid
where pubname = $1
"""
_FOREIGN_TABLES = """
select schemaname, tablename from pg_tables
join unnest($1::name[], $2::name[]) wanted(schemaname, tablename) using (schemaname, tablename)
where not pg_has_role(tableowner, 'usage')
"""
_CREATE_RIGHT = (
    "select current_user, current_database(), has_database_privilege(current_database(), 'create')"
)
_ALL_OPERATIONS = "select pubinsert and pubupdate and pubdelete from pg_publication where pubname = $1"


class Publication:
    def __init__(self, database: Database, names: Names) -> None:
        self._database = database
        self._name = names.publication
        self._tables = list(names.topics.values())
        self._table_list = ", ".join(f"ONLY {name}" for name in self._tables)
        self.is_managed = names.publication == names.application

    async def oid(self) -> int:
        """0 if it does not exist."""
        query = "select oid from pg_publication where pubname = $1"
        return cast(int, await self._database.value(query, self._name) or 0)

    async def problems(self) -> list[str]:
        """What would make `prepare` fail."""
        if not self.is_managed:
            return await self._gaps()
        return [] if await self._is_current() else await self._missing_rights()

    async def prepare(self) -> None:
        if self.is_managed and not await self._is_current():
            change = f"ALTER PUBLICATION {quote(self._name)} SET TABLE {self._table_list}"
            await self._database.run(change if await self.oid() else self._creation(self._name))
        refuse_if_any(await self._gaps())

    async def drop(self) -> None:
        if self.is_managed:
            await self._database.run(f"DROP PUBLICATION IF EXISTS {quote(self._name)}")

    def _creation(self, name: str) -> str:
        options = "publish_via_partition_root = true"
        return f"CREATE PUBLICATION {quote(name)} FOR TABLE {self._table_list} WITH ({options})"

    async def _published(self) -> dict[TableName, bool]:
        rows = await self._database.rows(_PUBLISHED, self._name)
        return {TableName(schema, table): is_filtered for schema, table, is_filtered in rows}

    async def _is_current(self) -> bool:
        return set(await self._published()) == set(self._tables)

    async def _gaps(self) -> list[str]:
        alter = f"ALTER PUBLICATION {quote(self._name)}"
        if not await self.oid():
            return [f"The publication does not exist:\n  {self._creation(self._name)};"]
        if not await self._database.value(_ALL_OPERATIONS, self._name):
            return [
                "The publication omits changes:",
                f"  {alter} SET (publish = 'insert, update, delete, truncate');",
            ]
        published = await self._published()
        return [
            f"The publication filters rows or columns of {name}. Publish it whole and use a transform."
            if name in published
            else f"{name} is not published under its own name. (A partitioned table needs "
            f"publish_via_partition_root, and then stands for its partitions.)\n"
            f"  {alter} ADD TABLE ONLY {name};"
            for name in self._tables
            if published.get(name, True)
        ]

    async def _missing_rights(self) -> list[str]:
        role, database, may_create = await self._database.row(_CREATE_RIGHT)
        foreign = await self._database.rows(_FOREIGN_TABLES, *map(list, zip(*self._tables, strict=True)))
        grants = [f"  ALTER TABLE {TableName(*row)} OWNER TO {quote(role)};" for row in foreign]
        if not may_create and not await self.oid():
            grants.append(f"  GRANT CREATE ON DATABASE {quote(database)} TO {quote(role)};")
        if not grants:
            return []
        return [
            'The role may not publish the tables. Either run this and set publication = "streamkeep":',
            f"  {self._creation('streamkeep')};",
            "or let the connector manage a publication of its own:",
            *grants,
        ]
