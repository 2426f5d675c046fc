"""Manages the connector's own PostgreSQL publication, or validates one that the user manages."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, cast

from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.catalog.requirements import breaks_writes
from streamkeep.connect.connectors.postgres.catalog.tables import look_up
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.problems import Problem, problem
from streamkeep.connect.connectors.postgres.settings import Names, TableName, quote

_PUBLICATION = """
select oid, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot,
    pg_has_role(pubowner, 'usage') as is_owned
from pg_publication where pubname = $1
"""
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
_LISTED = """
select nspname, relname, coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') is not null as filtered
from pg_publication_rel r join pg_class c on c.oid = prrelid join pg_namespace s on s.oid = relnamespace
where prpubid = $1
"""
# Autovacuum, which has no user, gives way only to a statement that has waited for deadlock_timeout.
_LOCK_TIMEOUT = """
select set_config('lock_timeout', case when (
    select bool_and(pid is not null and usesysid is null) from pg_locks left join pg_stat_activity using (pid)
    where locktype = 'relation' and mode not in ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
      and database = (select oid from pg_database where datname = current_database())
) then setting::int + 500 else least(100, setting::int / 10 + 1) end::text, true)
from pg_settings where name = 'deadlock_timeout'
"""
_TABLES_OF_OTHER_OWNERS = """
select schemaname, tablename, tableowner, rolsuper or rolname ~ '^pg_' as is_privileged from pg_tables
join unnest($1::name[], $2::name[]) wanted(schemaname, tablename) using (schemaname, tablename)
join pg_roles on rolname = tableowner
where not pg_has_role(tableowner, 'usage')
"""
_ROLE = """
select rolname, rolinherit, current_database() as database,
    has_database_privilege(current_database(), 'create') as may_create,
    current_setting('default_transaction_read_only')::bool as is_read_only
from pg_roles where rolname = current_user
"""
_ALL_OPERATIONS = "publish = 'insert, update, delete, truncate'"
_VIA_ROOT = "publish_via_partition_root = true"


class Publication:
    """The publication that selects the tables to replicate. `is_managed` is true if the connector owns it."""

    def __init__(self, database: Database, names: Names, *, needs_truncate: bool) -> None:
        self._database = database
        self._name = names.publication
        self._alter = f"ALTER PUBLICATION {quote(self._name)}"
        self._tables = list(names.topics.values())
        self._needs_truncate = needs_truncate
        self.is_managed = names.publication == names.application

    async def oid(self) -> int:
        """Return the publication's oid, or 0 if it does not exist."""
        return cast(int, await self._database.value(_PUBLICATION, self._name) or 0)

    async def problems(self, tables: Mapping[TableName, Definition]) -> list[Problem]:
        """Return the problems that would make `prepare` fail, or leave changes to `tables` unpublished."""
        state = await self._database.row(_PUBLICATION, self._name)
        if self.is_managed:
            return [] if await self._is_current(state) else await self._missing_rights(state)
        if state is None:
            return [problem("The publication does not exist:", self._creation(self._name))]
        published = await self._published()
        problems = [] if self._has_all_operations(state) else [await self._omitted_changes(state, published)]
        for name, table in tables.items():
            if published.get(name):
                cause = f"The publication filters rows or columns of {name}."
                problems.append(problem(f"{cause} Publish the whole table and use a transform."))
            elif name not in published:
                problems += self._unpublished(state, table, published)
        return problems

    async def prepare(self) -> None:
        state = await self._database.row(_PUBLICATION, self._name)
        if not self.is_managed or await self._is_current(state):
            return
        if state is None:
            await self._change(self._creation(self._name))
            return
        # SET TABLE would lock the tables that stay, too.
        rows = await self._database.rows(_LISTED, state.oid)
        listed = {TableName(schema, table): is_filtered for schema, table, is_filtered in rows}
        for name, is_filtered in listed.items():
            if is_filtered or name not in self._tables:
                await self._change(f"{self._alter} DROP TABLE ONLY {name}")
        for name in self._tables:
            if listed.get(name, True):
                await self._change(f"{self._alter} ADD TABLE ONLY {name}")
        if not (self._has_all_operations(state) and state.pubviaroot):
            await self._database.run(f"{self._alter} SET ({_ALL_OPERATIONS}, {_VIA_ROOT})")

    async def withdraw_unsafe_tables(self) -> list[TableName]:
        """Remove from the connector's own publication the tables that have no usable replica identity, and
        return them. PostgreSQL rejects UPDATE and DELETE on such a table for as long as it is published."""
        state = await self._database.row(_PUBLICATION, self._name)
        if not self.is_managed or state is None or not state.is_owned:
            return []
        if unsafe := await self._unsafe(await self._published()):
            await self._change(f"{self._alter} DROP TABLE {_only(unsafe)}")
        return unsafe

    async def drop(self) -> None:
        if self.is_managed:
            await self._database.run(f"DROP PUBLICATION IF EXISTS {quote(self._name)}")

    async def _change(self, statement: str) -> None:
        """Run a statement that locks tables. It raises LockNotAvailable before PostgreSQL would look for a
        deadlock, which it might resolve by aborting the application's statement."""
        await self._database.run(f"{_LOCK_TIMEOUT}; {statement}")

    def _creation(self, name: str) -> str:
        return f"CREATE PUBLICATION {quote(name)} FOR TABLE {_only(self._tables)} WITH ({_VIA_ROOT})"

    async def _published(self) -> dict[TableName, bool]:
        """Map each published table to whether it has a row filter or a column list."""
        rows = await self._database.rows(_PUBLISHED, self._name)
        return {TableName(schema, table): is_filtered for schema, table, is_filtered in rows}

    async def _unsafe(self, names: Collection[TableName]) -> list[TableName]:
        found = await look_up(self._database, names, self._name)
        return [name for name, table in found.items() if table and breaks_writes(table)]

    async def _is_current(self, state: Any) -> bool:
        if state is None or not self._has_all_operations(state):
            return False
        return await self._published() == dict.fromkeys(self._tables, False)

    def _has_all_operations(self, state: Any) -> bool:
        has_truncate = state.pubtruncate or not self._needs_truncate
        return bool(state.pubinsert and state.pubupdate and state.pubdelete and has_truncate)

    async def _omitted_changes(self, state: Any, published: Mapping[TableName, bool]) -> Problem:
        fix = f"{self._alter} SET ({_ALL_OPERATIONS})"
        if state.pubinsert and state.pubupdate and state.pubdelete:
            return problem('The publication omits TRUNCATE. Set on_truncate = "ignore", or run:', fix)
        # The connector's own tables are not at risk, because the SQL suggested before this fixes them.
        at_risk = [name for name, is_filtered in published.items() if is_filtered]
        at_risk += await self._unsafe(published.keys() - self._tables)
        if not at_risk or (state.pubupdate and state.pubdelete):
            return problem("The publication omits changes:", fix)
        name = await self._unused_name()
        return problem(
            f"The publication omits changes, and adding them can make updates of {at_risk[0]} fail. "
            f'Run this and set publication = "{name}":',
            self._creation(name),
        )

    def _unpublished(
        self, state: Any, table: Definition, published: Collection[TableName]
    ) -> Iterator[Problem]:
        name = table.root.name
        if parent := next((each for each in table.ancestors if each in published), None):
            yield problem(
                f"The publication sends changes of {name} as changes of {parent}. Capture that table."
            )
            return
        if table.root.kind == "p" and not state.pubviaroot:
            yield problem(
                "The publication sends changes under the names of partitions. This changes that for all of "
                "its subscribers:",
                f"{self._alter} SET ({_VIA_ROOT})",
            )
        if not table.is_covered:
            yield problem(f"{name} is not in the publication:", f"{self._alter} ADD TABLE ONLY {name}")

    async def _missing_rights(self, state: Any) -> list[Problem]:
        role = await self._database.row(_ROLE)
        grantee = quote(role.rolname)
        grants = await self._ownership_grants(role)
        if not role.may_create and (state is None or not state.is_owned):
            grants.append(f"GRANT CREATE ON DATABASE {quote(role.database)} TO {grantee}")
        if state is not None and not state.is_owned:
            grants.append(f"{self._alter} OWNER TO {grantee}")
        if role.is_read_only:
            scope = f"{grantee} IN DATABASE {quote(role.database)}"
            grants.append(f"ALTER ROLE {scope} SET default_transaction_read_only = off")
        if not grants:
            return []
        name = await self._unused_name()
        return [
            problem(
                f'The role may not publish the tables. Either run this and set publication = "{name}":',
                self._creation(name),
            ),
            problem("or let the connector manage a publication of its own:", *dict.fromkeys(grants)),
        ]

    async def _ownership_grants(self, role: Any) -> list[str]:
        """Return the SQL that gives the connector's role an owner's rights on the tables.

        Normally the role is made a member of the owning role, so that the current owner keeps its rights. If
        the owner is a superuser or a built-in role, ownership is transferred instead.
        """
        grantee, grants = quote(role.rolname), []
        names = map(list, zip(*self._tables, strict=True))
        for schema, table, owner, is_privileged in await self._database.rows(_TABLES_OF_OTHER_OWNERS, *names):
            if is_privileged:
                grants.append(f"ALTER TABLE {TableName(schema, table)} OWNER TO {grantee}")
                continue
            if not role.rolinherit:
                grants.append(f"ALTER ROLE {grantee} INHERIT")
            grants.append(f"GRANT {quote(owner)} TO {grantee}")
        return grants

    async def _unused_name(self) -> str:
        taken = {name for (name,) in await self._database.rows("select pubname from pg_publication")}
        numbered = (f"streamkeep_{number}" for number in itertools.count(2))
        return next(name for name in itertools.chain(["streamkeep"], numbered) if name not in taken)


def _only(tables: Iterable[TableName]) -> str:
    return ", ".join(f"ONLY {name}" for name in tables)
