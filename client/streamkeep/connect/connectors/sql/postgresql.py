"""Writes to PostgreSQL through psycopg. Values are sent as text, so that the server can parse any of its
types."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import count, groupby
from typing import Any, Literal, NamedTuple, NoReturn, cast

import psycopg
import sqlalchemy as sa

from streamkeep.connect import Record, Rejected, Unavailable
from streamkeep.connect.connectors.postgres.settings import quote, quote_all
from streamkeep.connect.connectors.sql.dialect import Dialect, binary_of
from streamkeep.connect.connectors.sql.engine import without_timeout
from streamkeep.connect.connectors.sql.literals import (
    TIME_OUTPUTS,
    array_literal,
    interval_literal,
    plain_lines,
    ranges_literal,
    time_literal,
    time_of_day_literal,
)
from streamkeep.connect.connectors.sql.misfits import guarded
from streamkeep.connect.connectors.sql.new_columns import MADE_FOR, postgresql_type
from streamkeep.connect.connectors.sql.rounding import Rounds, exceeds_scale, postgresql_rounding
from streamkeep.connect.connectors.sql.rows import (
    NULL,
    Column,
    Converter,
    Entry,
    NeedsAlteration,
    Run,
    Table,
    text_of,
)
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.datatypes.declarations import ColumnType, published_types
from streamkeep.datatypes.times import format_of

COPY_FROM_ROWS = 500
"""The minimum number of rows to write with COPY. Fewer do not justify the temporary table that it needs."""

_TEXT_OUTPUTS = ("textout", "varcharout", "bpcharout", "citextout")
_KINDS: Mapping[str, Literal["json", "text"]] = {
    **dict.fromkeys(("json_out", "jsonb_out", "array_out"), "json"),
    **dict.fromkeys(_TEXT_OUTPUTS, "text"),
}
_HOLDS: Mapping[str, Literal["text", "binary"]] = {
    "byteaout": "binary",
    **dict.fromkeys(_TEXT_OUTPUTS, "text"),
}
_MONEY_MARK = "select coalesce(substring(1.5::money::text from '1(.)5'), '.')"
# For each column, the output function and array delimiter of its type and then of each type inside it.
# Domains are skipped. `rngmultitypid` is read through JSON because PostgreSQL 13 lacks that column.
# The LIMIT makes the planner use the index of pg_type.
_COLUMNS = """
select attname, outputs, delimiters, attnotnull and not atthasdef and attidentity = '', attgenerated <> '',
    greatest(atttypmod, modifier), atthasdef or attidentity <> '', format_type(atttypid, null),
    coalesce(col_description(attrelid, attnum), '')
from pg_attribute, lateral (
    with recursive nested as (
        select 0 depth, oid, typtype, typcategory, typbasetype, typelem, typoutput, typdelim, typtypmod
        from pg_type where oid = atttypid
        union all
        select depth + 1, t.oid, t.typtype, t.typcategory, t.typbasetype, t.typelem, t.typoutput, t.typdelim,
            greatest(n.typtypmod, t.typtypmod)
        from nested n, lateral (select * from pg_type where oid = case
            when n.typtype = 'd' then n.typbasetype
            when n.typtype = 'r' then (select rngsubtype from pg_range where rngtypid = n.oid)
            when n.typtype = 'm' then
                (select rngtypid from pg_range r where to_jsonb(r) ->> 'rngmultitypid' = n.oid::text)
            when n.typcategory = 'A' then n.typelem end limit 1) t
    )
    select array_agg(typoutput::text order by depth) outputs,
           array_agg(typdelim::text order by depth) delimiters, max(typtypmod) modifier
    from nested where typtype <> 'd'
) types
where attrelid = to_regclass($1) and attnum > 0 and not attisdropped order by attnum
"""
# The primary key, and the unique indexes with NULLS NOT DISTINCT. PostgreSQL 14 lacks the column for those.
_KEYS = """
select indisprimary, array(
    select attname::text from pg_attribute
    where attrelid = indrelid and attnum = any(indkey[0:indnkeyatts - 1]) order by attnum
)
from pg_index i where indrelid = to_regclass($1) and (indisprimary or (
    indisunique and indisvalid and indpred is null and indexprs is null
    and to_jsonb(i) ->> 'indnullsnotdistinct' = 'true'
))
"""
_OWN_KEY = "Created by the SQL sink of Streamkeep, which replaces it at the first NULL key"
_OWN_COLUMN = "Created by the SQL sink of Streamkeep for values of the type "
_CONVERTED_BY_VALUE = (["bigint", "numeric"], ["numeric", "bigint"])
"""Between these, a value either keeps its meaning or is rejected."""
_SAMPLE_ROWS = 1_000
_COMMENTED_KEY = """
select conname::text from pg_constraint
where conrelid = to_regclass($1) and contype = 'p'
and coalesce(obj_description(oid, 'pg_constraint'), '') = $2
"""
# Unlike to_regclass, this finds a table in a schema that the role may not use.
_RELATION = """(
select c.oid from pg_class c join pg_namespace n on n.oid = relnamespace where relname = $2 and case
    when $1::text is null and current_schema is not null then pg_table_is_visible(c.oid)
    else nspname = coalesce($1::text, 'public') end
)"""
_SCHEMA_GRANTS = """
select case when n.oid is null then format('CREATE SCHEMA %I AUTHORIZATION %I;', name, current_user)
    else format('GRANT %s ON SCHEMA %I TO %I;', $2::text, name, current_user) end
from coalesce($1::text, current_schema, 'public') name left join pg_namespace n on nspname = name
where n.oid is null or not has_schema_privilege(n.oid, $2::text)
"""
_TABLE_GRANTS = f"""
select format('GRANT %s ON %I.%I TO %I;', string_agg(privilege, ', '), nspname, relname, current_user)
from pg_class c join pg_namespace n on n.oid = relnamespace, unnest($3::text[]) privilege
where c.oid = {_RELATION} and not has_table_privilege(c.oid, privilege) group by nspname, relname
"""
# Row-level security without a policy for a command makes UPDATE and DELETE match nothing, without an error.
_POLICIES = f"""
select distinct format(
    'CREATE POLICY %I ON %I.%I TO %I USING (true);',
    'streamkeep_' || current_user, nspname, relname, current_user)
from pg_class c join pg_namespace n on n.oid = relnamespace, unnest($3::text[]) command
where c.oid = {_RELATION} and row_security_active(c.oid) and not exists (
    select from pg_policy, unnest(polroles) grantee where polrelid = c.oid and polpermissive
    and polcmd::text in ('*', translate(left(command, 1), 'SIUD', 'rawd'))
    and case when grantee = 0 then true else pg_has_role(grantee, 'USAGE') end
)
"""
_SEQUENCE_GRANTS = """
select distinct format('GRANT USAGE ON SEQUENCE %I.%I TO %I;', nspname, relname, current_user)
from pg_attrdef d join pg_attribute on attrelid = adrelid and attnum = adnum
join pg_depend on classid = 'pg_attrdef'::regclass and objid = d.oid and refclassid = 'pg_class'::regclass
join pg_class s on s.oid = refobjid join pg_namespace n on n.oid = relnamespace
where adrelid = to_regclass($1) and attname <> all($2::text[])
and case when relkind = 'S' then not has_sequence_privilege(s.oid, 'USAGE, UPDATE') end
"""
_OWNERSHIP = """
select format('ALTER TABLE %s OWNER TO %I; -- for auto_create to add columns', $1::text, current_user)
from pg_class where oid = to_regclass($1::text) and not pg_has_role(relowner, 'USAGE')
"""
# `immediate` is null without a unique index on the key, and false if ON CONFLICT cannot use one.
_TRAITS = """
select relkind in ('r', 'p'), relhasrules, has_database_privilege(current_database(), 'TEMPORARY'),
(
    select bool_and(indimmediate and not indisexclusion) from pg_index, lateral (
        select array_agg(attname::text) names from pg_attribute
        where attrelid = indrelid and attnum = any(indkey[0:indnkeyatts - 1])
    ) columns
    where indrelid = c.oid and indisunique and indisvalid and indpred is null and indexprs is null
    and names @> $2::text[] and names <@ $2::text[]
) immediate,
array(
    select attname::text from pg_attribute
    where attrelid = c.oid and attidentity = 'a' and not attisdropped and attname <> all($2::text[])
),
array(
    select case when typtype = 'c' or (typtype = 'b' and typcategory in ('N', 'D', 'T') and atttypmod >= 0)
        then '::' || format_type(atttypid, atttypmod) else '' end
    from unnest($2::text[]) with ordinality wanted(name, position)
    join pg_attribute on attrelid = c.oid and attname = name join pg_type t on t.oid = atttypid
    order by position
)
from pg_class c where oid = to_regclass($1)
"""


class _Traits(NamedTuple):
    """The properties of a table and its key that determine which SQL statements can write to it."""

    is_table: bool
    has_rules: bool
    may_use_temporary_tables: bool
    is_key_immediate: bool | None
    identities: list[str]
    """The columns outside the key that are GENERATED ALWAYS AS IDENTITY, which UPDATE cannot set."""
    key_casts: list[str]
    """The SQL cast to apply to the parameter for each key column, or "" if none is needed.

    A cast rounds the value as the column would, or gives a composite value its type.
    """

    @property
    def allows_on_conflict(self) -> bool:
        return self.is_table and not self.has_rules and bool(self.is_key_immediate)


class PostgresDialect(Dialect):
    """Describes and writes PostgreSQL tables, using ON CONFLICT, pipelining and COPY where a table allows
    them."""

    def __init__(self, connection: sa.Connection, settings: Settings) -> None:
        super().__init__(connection, settings)
        self._driver = cast(psycopg.Connection[Any], connection.connection.driver_connection)
        self._cursor = psycopg.RawCursor(self._driver)
        self._known_traits: dict[str, _Traits] = {}

    def describe(self, name: str) -> Table | None:
        found = self._cursor.execute(_COLUMNS, [self._qualified(name)]).fetchall()
        columns = {
            column: Column(
                self._converter_of(format_of(self._time_formats, column), outputs, delimiters),
                required,
                generated,
                _KINDS.get(outputs[0], "scalar"),
                self._rounding(outputs[-1], modifier, format_of(self._time_formats, column)),
                holds=_HOLDS.get(outputs[0]),
                has_default=has_default,
                made_for=(note.removeprefix(_OWN_COLUMN), kind) if note.startswith(_OWN_COLUMN) else (),
                plain_lines=plain_lines(outputs[0], format_of(self._time_formats, column)),
            )
            for column, outputs, delimiters, required, generated, modifier, has_default, kind, note in found
        }
        if not found:
            return None
        for column, *_, kind, _note in found:
            columns[column] = guarded(columns[column], kind, partial(self._change_of_type, name, column))
        key, keys_with_nulls = self._keys(name)
        return Table(name, columns, key, keys_with_nulls=keys_with_nulls)

    def _keys(self, name: str) -> tuple[tuple[str, ...], tuple[frozenset[str], ...]]:
        """Return a table's default key, and its keys that can be NULL."""
        indexes = self._cursor.execute(_KEYS, [self._qualified(name)]).fetchall()
        primary = [names for is_primary, names in indexes if is_primary]
        with_nulls = [names for is_primary, names in indexes if not is_primary]
        candidates = primary or with_nulls
        return tuple(candidates[0] if len(candidates) == 1 else ()), tuple(map(frozenset, with_nulls))

    def create(self, table: sa.Table) -> None:
        super().create(table)
        target = self._qualified(table.name)
        for name in self._texts(_COMMENTED_KEY, target, ""):
            self._cursor.execute(f"comment on constraint {quote(name)} on {target} is '{_OWN_KEY}'")

    def has_member(self, table: str, column: str, path: str) -> bool:
        rows = f"select from {self._qualified(table)} where to_jsonb({quote(column)}) @? $1::jsonpath"
        with without_timeout(self._connection):
            return self._cursor.execute(f"select exists({rows})", [path]).fetchone() == (True,)

    def note_new_columns(self, name: str, columns: Sequence[sa.Column[Any]]) -> None:
        for statement in self.notes_for(name, columns):
            self._cursor.execute(statement)

    def notes_for(self, name: str, columns: Sequence[sa.Column[Any]]) -> list[str]:
        return [
            f"COMMENT ON COLUMN {self._qualified(name)}.{quote(column.name)} IS '{_OWN_COLUMN}{kind}'"
            for column in columns
            if (kind := column.info[MADE_FOR])
        ]

    def reject_changed_types(self, table: Table, entries: Sequence[Entry], records: Sequence[Record]) -> None:
        """The server would often convert such a value without an error, as from a timestamp to a date.

        The first type stays acceptable after the column is altered, because partitions may lag.
        """
        if not any(each.made_for for each in table.columns.values()):
            return
        previous, changed = None, dict[str, str]()
        for position, _, fields in entries:
            if not fields or (published := published_types(records[position].headers)) is None:
                continue
            if published is not previous:
                previous, changed = published, _changed_types(table, published)
            for field, kind in changed.items():
                if fields.get(field, NULL) != NULL:
                    name = table.column_of(field) or field
                    raise NeedsAlteration(
                        f"the field {field!r} is now of the type {kind}, but in the table {table.name} the "
                        f"column {name!r} is {table.columns[name].made_for[-1]}; "
                        f"{self._advice_for(table, name, kind)}",
                        position,
                    )

    def _advice_for(self, table: Table, column: str, kind: str) -> str:
        target, name = self._qualified(table.name), quote(column)
        value = _converted(name, table.columns[column].made_for[-1], kind)
        free = next(it for number in count(2) if not table.column_of(it := f"{column[:50]}_{number}"))
        apart = f"continue in a new column with `ALTER TABLE {target} RENAME {name} TO {quote(free)};`"
        try:
            with self._driver.transaction():
                self._cursor.execute(f"select {value} from {target} limit {_SAMPLE_ROWS}")
        except (psycopg.DataError, psycopg.errors.CannotCoerce):
            return f"its values cannot be converted, so {apart}"
        change = self._change_of_type(table.name, column, kind, value)
        # Anything converts to text, also the values of a dropped field whose name another one has taken.
        return f"{change}, or keep the type of its values and {apart}" if kind == "text" else change

    def _change_of_type(self, table: str, column: str, kind: str, value: str = "") -> str:
        name = quote(column)
        using = value or f"{name}::{kind}"
        statement = f"ALTER TABLE {self._qualified(table)} ALTER {name} TYPE {kind} USING {using};"
        return f"change the column with `{statement}`"

    def allow_null_key(self, table: Table) -> Table:
        target, has_unique_nulls = self._qualified(table.name), self._driver.info.server_version >= 150_000
        names = self._texts(_COMMENTED_KEY, target, _OWN_KEY)
        if not (has_unique_nulls and names and set(self._keys(table.name)[0]) == set(table.key)):
            return table
        # Without a primary key, a published table takes no updates unless its identity is the whole row.
        self._cursor.execute(f"alter table {target} drop constraint {quote(names[0])}, replica identity full")
        nullable = "".join(f"alter {quote(each)} drop not null, " for each in table.key)
        self._cursor.execute(
            f"alter table {target} {nullable} add unique nulls not distinct ({quote_all(table.key)})"
        )
        altered = self.describe(table.name)
        assert altered is not None, "this transaction has locked the table"
        return replace(altered, key=table.key)

    def missing_grants(self, name: str, privileges: Sequence[str]) -> list[str]:
        if "CREATE" not in privileges:
            usage = self._texts(_SCHEMA_GRANTS, self._schema, "USAGE")
            grants = self._texts(_TABLE_GRANTS, self._schema, name, list(privileges))
            commands = ["SELECT", "INSERT", "UPDATE"] if "UPDATE" in privileges else ["INSERT"]
            return usage + grants + self._texts(_POLICIES, self._schema, name, commands)
        exists = self._texts(f"select {_RELATION}::text", self._schema, name)[0]
        return [] if exists else self._texts(_SCHEMA_GRANTS, self._schema, "CREATE")

    def missing_setup(self, table: Table) -> list[str]:
        traits = self._traits(table)
        if table.key and traits.is_table and traits.is_key_immediate is None:
            return [f"CREATE UNIQUE INDEX ON {self._qualified(table.name)} ({quote_all(table.key)});"]
        return []

    def missing_for_deletes(self, table: Table) -> list[str]:
        return self._texts(_POLICIES, self._schema, table.name, ["DELETE"])

    def missing_for_some_records(self, table: Table, *, adds_columns: bool) -> list[str]:
        target = self._qualified(table.name)
        ownership = self._texts(_OWNERSHIP, target) if adds_columns else []
        return ownership + self._texts(_SEQUENCE_GRANTS, target, list(table.key))

    def dry_run(self, table: Table) -> None:
        """Raise any error that every write to the table would hit, without writing.

        The statements are checked with EXPLAIN, which fires no triggers. EXPLAIN also succeeds in a read-only
        session, so the session's read-only setting is checked as well.
        """
        traits = self._traits(table)
        columns = tuple(name for name, column in table.columns.items() if not column.is_generated)
        if not traits.is_table:  # A view may have columns that cannot be written.
            columns = table.key or columns[:1]
        target = self._qualified(table.name)
        rows = f"select {quote_all(columns)} from {target} where false"
        self._cursor.execute(f"explain {self._insert(table, traits, columns, rows)}")
        if table.key:
            self._cursor.execute(f"explain delete from {target} where false")
        if self._texts("show transaction_read_only") == ["on"]:
            raise Unavailable("the database or the role is read-only (default_transaction_read_only)")

    def write(self, table: Table, runs: Sequence[Run]) -> None:
        traits = self._traits(table)
        for method, alike in groupby(runs, partial(_method, table, traits)):
            if method == "pipeline":
                self._pipeline(table, traits, alike)
                continue
            for run in alike:
                if run.other_key:
                    self._delete_by_ambiguous_key(table, run.rows[0], run.other_key)
                elif method == "copy":
                    self._copy(table, traits, run)
                elif method == "counted":
                    self._upsert_with_identities(table, traits, run)
                else:
                    self._update_or_insert(table, traits, run)

    def _pipeline(self, table: Table, traits: _Traits, runs: Iterable[Run]) -> None:
        with self._driver.pipeline():
            for run in runs:
                statement = (
                    self._delete(table, traits)
                    if run.is_delete
                    else self._insert(table, traits, run.columns, _values(run))
                )
                psycopg.RawCursor(self._driver).executemany(statement, run.rows)

    def _copy(self, table: Table, traits: _Traits, run: Run) -> None:
        columns, key = quote_all(run.columns), quote_all(table.key)
        shape = f"select 0 as streamkeep_order, {columns} from {self._qualified(table.name)}"
        self._cursor.execute(f"create temporary table streamkeep_rows as {shape} with no data")
        with self._cursor.copy("copy streamkeep_rows from stdin") as copy:
            for order, row in enumerate(run.rows):
                copy.write_row((order, *row))
        # ON CONFLICT may affect a row only once per statement, so only the last record of each key is
        # written.
        latest = f"select distinct on ({key}) * from streamkeep_rows order by {key}, streamkeep_order desc"
        source = f"({latest}) latest" if table.key else "streamkeep_rows"
        rows = f"select {columns} from {source} order by streamkeep_order"
        self._cursor.execute(f"{self._insert(table, traits, run.columns, rows)}; drop table streamkeep_rows")

    def _upsert_with_identities(self, table: Table, traits: _Traits, run: Run) -> None:
        self._cursor.executemany(self._insert(table, traits, run.columns, _values(run)), run.rows)
        if self._cursor.rowcount < len(run.rows):
            self._reject_changed_identity(table, traits)

    def _update_or_insert(self, table: Table, traits: _Traits, run: Run) -> None:
        fixed = [name for name in run.columns if name in traits.identities]
        others = [name for name in run.columns if name not in (*table.key, *fixed)]
        target, has_key = self._qualified(table.name), _has_key(table, traits, run.columns)
        is_same = " and ".join(_equalities(fixed, run.columns))
        statement = f"select {is_same} from {target} where {has_key}"
        if others:
            statement = f"update {target} set {', '.join(_equalities(others, run.columns))} where {has_key}"
            statement += f" returning {is_same}" if fixed else ""
        for row in run.rows:
            if self._cursor.execute(statement, row).rowcount == 0:
                self._cursor.execute(self._insert(table, traits, run.columns, _values(run)), row)
            elif fixed and self._cursor.fetchone() != (True,):
                self._reject_changed_identity(table, traits)

    def _reject_changed_identity(self, table: Table, traits: _Traits) -> NoReturn:
        changes = ", ".join(f"ALTER {quote(name)} SET GENERATED BY DEFAULT" for name in traits.identities)
        raise Rejected(
            "the record changes an identity column of an existing row; to allow that, run: "
            f"ALTER TABLE {self._qualified(table.name)} {changes};"
        )

    def _insert(self, table: Table, traits: _Traits, columns: Sequence[str], rows: str) -> str:
        target = self._qualified(table.name)
        insert = f"insert into {target} as stored ({quote_all(columns)}) overriding system value {rows}"
        if not traits.allows_on_conflict:
            return insert
        fixed = [name for name in columns if name in traits.identities]
        changes = _from_excluded(name for name in columns if name not in (*table.key, *fixed))
        action = f"update set {', '.join(changes)}" if changes else "nothing"
        if changes and fixed:
            action += " where " + " and ".join(f"stored.{each}" for each in _from_excluded(fixed))
        return f"{insert} on conflict ({quote_all(table.key)}) do {action}"

    def _delete(self, table: Table, traits: _Traits) -> str:
        return f"delete from {self._qualified(table.name)} where {_has_key(table, traits, table.key)}"

    def _delete_row(self, table: Table, key: Sequence[object]) -> int:
        return self._cursor.execute(self._delete(table, self._traits(table)), key).rowcount

    def _traits(self, table: Table) -> _Traits:
        if table.name not in self._known_traits:
            (found,) = self._cursor.execute(_TRAITS, [self._qualified(table.name), list(table.key)])
            self._known_traits[table.name] = _Traits(*found)
        return self._known_traits[table.name]

    def _converter_of(self, time_format: str | None, outputs: list[str], delimiters: list[str]) -> Converter:
        output, *inner = outputs
        if output == "array_out":
            return partial(
                array_literal, self._converter_of(time_format, inner, delimiters[1:]), delimiters[1]
            )
        if output in ("range_out", "multirange_out") and outputs[-1] in TIME_OUTPUTS:
            return partial(ranges_literal, partial(time_literal, outputs[-1], time_format))
        return self._scalar_converter(time_format, output)

    def _scalar_converter(self, time_format: str | None, output: str) -> Converter:
        if output == "byteaout":
            return lambda value: "\\x" + binary_of(value).hex()
        if output == "cash_out":  # Where `lc_monetary` has a decimal comma, the server ignores a point.
            (mark,) = self._texts(_MONEY_MARK)
            return lambda value: text_of(value).replace(".", mark)
        if output in TIME_OUTPUTS:
            return partial(time_literal, output, time_format)
        if output in ("time_out", "timetz_out"):
            return partial(time_of_day_literal, keeps_offset=output == "timetz_out")
        others: dict[str, Converter] = {"json_out": bytes.decode, "jsonb_out": bytes.decode}
        return interval_literal if output == "interval_out" else others.get(output, text_of)

    def _rounding(self, output: str, modifier: int, time_format: str | None) -> Rounds | None:
        if output == "cash_out":  # `lc_monetary` sets its places.
            return partial(exceeds_scale, int(*self._texts("select scale(1::money::numeric)::text")))
        return postgresql_rounding(output, modifier, time_format)

    def _qualified(self, name: str) -> str:
        return f"{quote(self._schema)}.{quote(name)}" if self._schema else quote(name)

    def _texts(self, query: str, *parameters: object) -> list[str]:
        return [text for (text,) in self._cursor.execute(query, parameters)]


def _converted(column: str, old: str, new: str) -> str:
    """Return the expression that gives a column's values another type, and keeps their meaning."""
    if (old, new) in (("text", "bytea"), ("bytea", "text")):
        return f"convert_{'to' if new == 'bytea' else 'from'}({column}, 'UTF8')"
    return f"to_jsonb({column})" if new == "jsonb" else f"{column}::{new}"


def _changed_types(table: Table, published: ColumnType) -> dict[str, str]:
    """Return the SQL type of each field whose column the sink has created for another."""
    changed = {}
    for field, column_type in published.members.items():
        made_for = table.columns[name].made_for if (name := table.column_of(field)) else ()
        kind = postgresql_type(column_type)
        if made_for and kind and kind not in made_for and [made_for[-1], kind] not in _CONVERTED_BY_VALUE:
            changed[field] = kind
    return changed


def _method(table: Table, traits: _Traits, run: Run) -> Literal["pipeline", "copy", "counted", "row by row"]:
    if run.is_delete:
        return "row by row" if run.other_key else "pipeline"
    # ON CONFLICT would refuse a missing NOT NULL column even for a row that exists.
    if table.key and not (traits.allows_on_conflict and table.can_insert(run.columns)):
        return "row by row"
    if table.key and not set(traits.identities).isdisjoint(run.columns):
        return "row by row" if set(run.columns) <= {*table.key, *traits.identities} else "counted"
    return "copy" if len(run.rows) >= COPY_FROM_ROWS and traits.may_use_temporary_tables else "pipeline"


def _has_key(table: Table, traits: _Traits, parameters: Sequence[str]) -> str:
    equalities = zip(_equalities(table.key, parameters), traits.key_casts, strict=True)
    conditions = [equality + key_cast for equality, key_cast in equalities]
    if table.allows_null_key:  # IS NOT DISTINCT FROM would not use the index.
        conditions = [
            f"({condition} or ({quote(name)} is null and ${parameters.index(name) + 1} is null))"
            for name, condition in zip(table.key, conditions, strict=True)
        ]
    return " and ".join(conditions)


def _from_excluded(names: Iterable[str]) -> list[str]:
    return [f"{quote(name)} = excluded.{quote(name)}" for name in names]


def _values(run: Run) -> str:
    return f"values ({', '.join(f'${index + 1}' for index in range(len(run.columns)))})"


def _equalities(names: Sequence[str], parameters: Sequence[str]) -> list[str]:
    return [f"{quote(name)} = ${parameters.index(name) + 1}" for name in names]
