"""Looks tables up in the system catalog, and refuses what cannot be captured, with the SQL that mends it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from streamkeep.connect.connectors.postgres.database import Database, SetupError
from streamkeep.connect.connectors.postgres.offset import KeyColumn, Table
from streamkeep.connect.connectors.postgres.settings import Names, TableName, quote

_SERVER = """
select current_user as role, current_setting('wal_level') as wal_level,
       rolsuper or rolreplication
       or coalesce(pg_has_role(to_regrole('rds_replication'), 'member'), false) as may_replicate
from pg_roles where rolname = current_user
"""
_TABLES = """
select s.nspname, c.relname, c.oid, c.relkind, current_user as role, k.key,
    has_schema_privilege(s.oid, 'usage') as may_use, has_table_privilege(c.oid, 'select') as may_select,
    row_security_active(c.oid) as has_policies,
    coalesce((select r.oid from pg_publication_rel r join pg_publication p on p.oid = r.prpubid
              where r.prrelid = c.oid and p.pubname = $3), 0) as membership,
    parts.unlogged, parts.without_identity
from unnest($1::name[], $2::name[]) wanted(nspname, relname)
join pg_namespace s using (nspname)
join pg_class c on c.relnamespace = s.oid and c.relname = wanted.relname,
lateral (
    select json_agg(json_build_array(a.attname, a.atttypid::int8, concat(
        format_type(a.atttypid, -1), ' collate ' || nullif(a.attcollation, 0)::regcollation
    )) order by n) as key, bool_or(a.attgenerated <> '') as generated
    from pg_index i, unnest(i.indkey) with ordinality k(attnum, n), pg_attribute a
    where i.indrelid = c.oid and i.indimmediate and n <= i.indnkeyatts
      and case c.relreplident when 'i' then i.indisreplident else i.indisprimary end
      and a.attrelid = c.oid and a.attnum = k.attnum
) found,
lateral (select case when not found.generated then found.key end as key) k,
lateral (
    with recursive tree(oid) as (
        select c.oid
        union all
        select inhrelid from pg_inherits, tree where inhparent = tree.oid and c.relkind = 'p'
    )
    select array_agg(oid::regclass::text) filter (where relpersistence <> 'p') as unlogged,
           array_agg(oid::regclass::text) filter (
               where relreplident = 'n'
                  or relreplident <> 'f' and (relreplident = 'i') <> (c.relreplident = 'i')
           ) as without_identity
    from tree join pg_class using (oid)
) parts
"""


async def server_problems(database: Database) -> list[str]:
    server = await database.row(_SERVER)
    problems = []
    if server.wal_level != "logical":
        problems.append(
            f"wal_level is {server.wal_level}. Run this, then restart PostgreSQL:\n"
            "  ALTER SYSTEM SET wal_level = logical;"
        )
    if not server.may_replicate:
        problems.append(f"The role may not replicate:\n  ALTER ROLE {quote(server.role)} REPLICATION;")
    return problems


async def table_problems(database: Database, names: Names) -> list[str]:
    return _problems(await _look_up(database, names))


async def describe_tables(database: Database, names: Names) -> list[Table]:
    """In the order of the settings. Takes no lock on them."""
    found = await _look_up(database, names)
    refuse_if_any(_problems(found))
    return [_table(topic, found[name]) for topic, name in names.topics.items()]


def refuse_if_any(problems: list[str]) -> None:
    if problems:
        raise SetupError("\n".join(dict.fromkeys(problems)))


def from_clause(table: Table) -> str:
    """Partitions belong to a table; tables that inherit from it do not."""
    return f"{'' if table.is_partitioned else 'only '}{TableName(table.schema, table.name)}"


def key_list(table: Table) -> str:
    return ", ".join(f"t.{quote(column.name)}" for column in table.key)


async def _look_up(database: Database, names: Names) -> dict[TableName, Any]:
    wanted = names.topics.values()
    rows = await database.rows(
        _TABLES, [name.schema for name in wanted], [name.table for name in wanted], names.publication
    )
    return dict.fromkeys(wanted) | {TableName(row.nspname, row.relname): row for row in rows}


def _table(topic: str, row: Any) -> Table:
    key = tuple(KeyColumn(*column) for column in row.key)
    return Table(topic, row.nspname, row.relname, row.oid, row.membership, key, row.relkind == "p")


def _problems(found: dict[TableName, Any]) -> list[str]:
    problems = []
    for name, row in found.items():
        if row is None:
            problems.append(f"The table {name} does not exist.")
        elif row.relkind not in "rp":
            problems.append(f"{name} is not a table. Capture the tables behind it.")
        else:
            problems += [*_definition_problems(name, row), *_missing_rights(name, row)]
    return problems


def _definition_problems(name: TableName, row: Any) -> Iterator[str]:
    if not row.key:
        yield (
            f"{name} has no primary key, or a deferrable or generated one. Publishing it would make the "
            f"application's updates fail. Give it a key, or name a unique index:\n"
            f"  ALTER TABLE {name} ADD PRIMARY KEY (...);\n"
            f"  ALTER TABLE {name} REPLICA IDENTITY USING INDEX ...;"
        )
    for part in row.without_identity or ():
        yield f"The replica identity of {part} lacks the key:\n  ALTER TABLE {part} REPLICA IDENTITY FULL;"
    for part in row.unlogged or ():
        yield f"{part} is not written to the WAL:\n  ALTER TABLE {part} SET LOGGED;"


def _missing_rights(name: TableName, row: Any) -> Iterator[str]:
    role, schema = quote(row.role), quote(name.schema)
    if not row.may_use:
        yield f"The role may not use the schema {schema}:\n  GRANT USAGE ON SCHEMA {schema} TO {role};"
    if not row.may_select:
        yield f"The role may not read {name}:\n  GRANT SELECT ON {name} TO {role};"
    if row.has_policies:
        yield f"Row security hides rows of {name}:\n  ALTER ROLE {role} BYPASSRLS;"
