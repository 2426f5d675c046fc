"""Looks up table definitions in PostgreSQL's system catalog, without locking the tables."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.catalog.requirements import table_problems
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import Attribute, Table
from streamkeep.connect.connectors.postgres.problems import refuse_if_any
from streamkeep.connect.connectors.postgres.settings import Names, TableName

_FIRST_VERSION_WITH_SCHEMA_PUBLICATIONS = 15
_NO_SCHEMA_PUBLICATIONS = "(select 0::oid as oid, 0::oid as pnpubid, 0::oid as pnnspid where false)"

_INDEXES = """
select ic.relname as name, i.indisprimary as is_primary, i.indisreplident as is_identity,
    json_agg(json_build_array(a.attname, a.atttypid::int8, concat(
        format_type(a.atttypid, -1), ' collate ' || nullif(a.attcollation, 0)::regcollation
    )) order by n) as columns
from pg_index i join pg_class ic on ic.oid = i.indexrelid, unnest(i.indkey) with ordinality k(attnum, n),
    pg_attribute a
where i.indrelid = m.oid and i.indisunique and i.indimmediate and i.indisvalid
  and i.indpred is null and i.indexprs is null
  and n <= i.indnkeyatts and a.attrelid = m.oid and a.attnum = k.attnum
group by 1, 2, 3 having bool_and(a.attnotnull)
order by 2 desc, 1
"""
_GENERATED = "array(select attname from pg_attribute where attrelid = m.oid and attgenerated = '{}')"
# ATTACH PARTITION updates the catalog row of every column. So if one is still as old as the row of the system
# column ctid, the table was created as a partition.
_MEMBERS = f"""
with recursive tree(oid, attachment, was_attached, is_default) as (
    select c.oid, 0::int8, false, false
    union all
    select inhrelid, attachment + i.xmin::text::int8, was_attached or not exists (
        select from pg_attribute a join pg_attribute system using (attrelid)
        where attrelid = inhrelid and a.attnum > 0 and system.attnum = -1
          and a.xmin = system.xmin and a.cmin = system.cmin
    ), is_default or exists (
        select from pg_partitioned_table where partrelid = inhparent and partdefid = inhrelid
    )
    from pg_inherits i, tree where inhparent = tree.oid and c.relkind = 'p' and not inhdetachpending
)
select m.oid::int8, array[ms.nspname, m.relname] as name, m.relkind as kind, m.relpersistence as persistence,
    m.relreplident as identity, m.relfilenode::int8 as filenode, attachment, was_attached, is_default,
    array(select attname from pg_attribute where attrelid = m.oid and atthasmissing) as filled,
    array(select to_json(found) from ({_INDEXES}) found) as indexes,
    {_GENERATED.format("s")} as stored_generated, {_GENERATED.format("v")} as virtual_generated
from tree join pg_class m using (oid) join pg_namespace ms on ms.oid = m.relnamespace
order by m.oid <> c.oid, m.oid
"""
_COLUMNS = """
select coalesce(json_object_agg(attname, json_build_object(
    'version', a.xmin::text::int8, 'type_oid', t.oid::int8,
    'labels', array(select e.oid || ':' || enumlabel from pg_enum e where enumtypid in (t.oid, t.typbasetype)
                    order by e.oid),
    'hidden_schema', (select nspname from pg_namespace ts
                      where ts.oid = t.typnamespace and not has_schema_privilege(ts.oid, 'usage'))
)), '{}')
from pg_attribute a join pg_type t on t.oid = atttypid where attrelid = c.oid and attnum > 0
"""
# Types with oids below 16384 are built in, and never change.
_TYPE_PARTS = """
with recursive used(oid) as (
    select a.atttypid where a.atttypid >= 16384
    union
    select part from used join pg_type t using (oid), unnest(
        array[t.typbasetype, t.typelem]
        || array(select atttypid from pg_attribute where attrelid = t.typrelid and attnum > 0)
        || array(select rngsubtype from pg_range where t.oid in (rngtypid, rngmultitypid))
    ) part where part >= 16384
)
select hashtext(part) from used, lateral (
    select e.oid || ':' || enumlabel from pg_enum e where enumtypid = used.oid
    union all
    select used.oid || string_agg(' ' || attnum, '' order by attnum) from pg_type t
    join pg_attribute on attrelid = t.typrelid where t.oid = used.oid and attnum > 0 and not attisdropped
) parts(part) where part is not null order by 1
"""
_ATTRIBUTES = f"""
select coalesce(json_agg(json_build_object(
    'number', attnum, 'name', attname, 'type_oid', atttypid::int8, 'version', a.xmin::text::int8,
    'type_parts', case when atttypid < 16384 then array[]::int[] else array({_TYPE_PARTS}) end,
    'is_sent', attgenerated = '' or attgenerated = 's' and {{sends_generated}}
) order by attnum), '[]')
from pg_attribute a where attrelid = {{oid}} and attnum > 0 and not attisdropped
"""
_SENDS_GENERATED = "(to_jsonb(p) ->> 'pubgencols' = 's') is true"
_ANCESTORS = """
with recursive up(oid, link) as (
    select inhparent, xmin::text from pg_inherits where inhrelid = c.oid and c.relispartition
    union all
    select inhparent, i.xmin::text from pg_inherits i, up where inhrelid = up.oid
)
select array_agg(oid) as oids, string_agg(link, ' ' order by oid) as links from up
"""
_CHILDREN = """
with recursive down(oid) as (
    select inhrelid from pg_inherits where inhparent = c.oid and c.relkind = 'r'
    union
    select inhrelid from pg_inherits, down where inhparent = down.oid
)
select oid from down
"""
_NAMES = """array(
    select json_build_array(ns.nspname, n.relname) from pg_class n
    join pg_namespace ns on ns.oid = n.relnamespace where n.oid = any({}) order by ns.nspname, n.relname
)"""
# The catalog rows that put a table into a publication without naming it. Moving a table to another schema
# updates its row in pg_depend.
_INDIRECT_ENTRIES = """
select string_agg(entry, ' ' order by entry) from (
    select oid::text from pg_publication_rel where prpubid = p.oid and prrelid = any(ancestors.oids)
    union all
    select pn.oid || ':' || d.xmin::text from schemas pn, pg_depend d
    where pn.pnpubid = p.oid and d.classid = 'pg_class'::regclass and d.objid = any(ancestors.oids || c.oid)
      and d.refclassid = 'pg_namespace'::regclass and d.refobjid = pn.pnnspid
    union all
    select ancestors.links
) entries(entry)
"""
_TABLES = f"""
select json_build_object(
    'members', array(select to_json(member) from ({_MEMBERS}) member),
    'columns', ({_COLUMNS}),
    'attributes', ({_ATTRIBUTES.format(oid="c.oid", sends_generated=_SENDS_GENERATED)}),
    'last_number', c.relnatts,
    'ancestors', {_NAMES.format("ancestors.oids")},
    'children', {_NAMES.format(_CHILDREN)},
    'server_version', current_setting('server_version_num')::int / 10000,
    'role', current_user,
    'may_use_schema', has_schema_privilege(s.oid, 'usage'),
    'may_select', has_table_privilege(c.oid, 'select') is true,
    'has_policies', row_security_active(c.oid),
    'membership', coalesce(r.oid::int8, 0),
    'is_covered', r.oid is not null or p.puballtables is true
        or exists (select from schemas where pnpubid = p.oid and pnnspid = s.oid),
    'coverage', concat_ws(' ', p.xmin, case when r.oid is null then ({_INDIRECT_ENTRIES}) end),
    'publishes_generated', {_SENDS_GENERATED}
)::text
from unnest($1::name[], $2::name[]) wanted(nspname, relname)
join pg_namespace s using (nspname)
join pg_class c on c.relnamespace = s.oid and c.relname = wanted.relname
left join pg_publication p on p.pubname = $3
left join pg_publication_rel r on r.prpubid = p.oid and r.prrelid = c.oid,
lateral ({_ANCESTORS}) ancestors
"""
_EMPTY = "select oid from unnest($1::oid[]) oid where coalesce(pg_relation_size(oid), 0) = 0"


async def look_up(
    database: Database, wanted: Collection[TableName], publication: str
) -> dict[TableName, Definition | None]:
    """Return each table's catalog definition in the given order, or None for a table that does not exist."""
    has_schemas = database.major_version >= _FIRST_VERSION_WITH_SCHEMA_PUBLICATIONS
    schemas = "pg_publication_namespace" if has_schemas else _NO_SCHEMA_PUBLICATIONS
    rows = await database.rows(
        f"with schemas as (select * from {schemas} pn) {_TABLES}",
        [name.schema for name in wanted],
        [name.table for name in wanted],
        publication,
    )
    found = (msgspec.json.decode(text, type=Definition) for (text,) in rows)
    return dict.fromkeys(wanted) | {each.root.name: each for each in found}


async def define_tables(database: Database, names: Names) -> dict[Table, Definition]:
    """Return the configured tables with their catalog definitions, in the order of the settings. Raises
    SetupError if any of them cannot be replicated."""
    found = await look_up(database, names.topics.values(), names.publication)
    refuse_if_any(table_problems(found))
    return {_table(topic, each): each for topic, name in names.topics.items() if (each := found[name])}


async def attributes_of(database: Database, table: Table) -> tuple[Attribute, ...]:
    """Return the table's present columns, even if it was renamed. A dropped table has none."""
    query = f"select ({_ATTRIBUTES.format(oid='$1', sends_generated='$2')})::text as attributes"
    text = await database.value(query, table.oid, table.has_generated_columns)
    return msgspec.json.decode(text, type=tuple[Attribute, ...])


async def empty_relations(database: Database, oids: Iterable[int]) -> set[int]:
    """Return the oids of the given relations that have no data on disk. This briefly locks each one."""
    return {oid for (oid,) in await database.rows(_EMPTY, list(oids))}


def from_clause(table: Table) -> str:
    """Return the FROM clause text for a table. It covers partitions, but not child tables that use
    INHERITS.
    """
    return f"{'' if table.is_partitioned else 'only '}{TableName(table.schema, table.name)}"


def _table(topic: str, definition: Definition) -> Table:
    root = definition.root
    return Table(
        topic,
        *root.name,
        root.oid,
        definition.membership,
        definition.key,
        is_partitioned=root.kind == "p",
        has_generated_columns=definition.publishes_generated and bool(root.stored_generated),
    )
