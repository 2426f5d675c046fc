"""PostgreSQL through psycopg. Values travel as text, so the server parses every type that it has."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import groupby
from typing import Any, cast

import msgspec
import psycopg
import sqlalchemy as sa

from streamkeep.connect.connectors.postgres.settings import quote
from streamkeep.connect.connectors.sql.dialect import Dialect, binary_of
from streamkeep.connect.connectors.sql.rows import NULL, Column, Converter, Run, Table, text_of

COPY_FROM_ROWS = 500
"""A shorter run is not worth a temporary table."""

_ISO_DATE = re.compile(r"\d{4,}-\d\d-\d\d|\d{8}(T|$)|[-+]?infinity$", re.IGNORECASE)
_MONEY_MARK = "select coalesce(substring(1.5::money::text from '1(.)5'), '.')"
# A domain has the output function of its base type.
_COLUMNS = """
select attname, t.typoutput::text, e.typoutput::text, e.typdelim,
       attnotnull and not atthasdef and attidentity = '', attgenerated <> ''
from pg_attribute join pg_type t on t.oid = atttypid
left join pg_type e on e.oid = (select max(typelem) from pg_type where oid in (t.oid, t.typbasetype))
where attrelid = to_regclass($1) and attnum > 0 and not attisdropped order by attnum
"""
_PRIMARY_KEY = """
select attname from pg_constraint join pg_attribute on attrelid = conrelid and attnum = any(conkey)
where conrelid = to_regclass($1) and contype = 'p' order by attnum
"""
_SCHEMA_GRANTS = """
select format('GRANT %s ON SCHEMA %I TO %I;', $2::text, name, current_user)
from coalesce($1::text, current_schema, 'public') name where not has_schema_privilege(name, $2::text)
"""
_TABLE_GRANTS = """
select format('GRANT %s ON %s TO %I;', string_agg(privilege, ', '), $1::text, current_user)
from unnest($2::text[]) privilege where not has_table_privilege(to_regclass($1::text), privilege)
having count(*) > 0
"""


class PostgresDialect(Dialect):
    def __init__(self, connection: sa.Connection, schema: str | None) -> None:
        super().__init__(connection, schema)
        self._driver = cast(psycopg.Connection[Any], connection.connection.driver_connection)
        self._cursor = psycopg.RawCursor(self._driver)

    def describe(self, name: str) -> Table | None:
        found = self._cursor.execute(_COLUMNS, [self._qualified(name)]).fetchall()
        columns = {
            column: Column(self._converter_of(*kind), required, generated)
            for column, *kind, required, generated in found
        }
        return (
            Table(name, columns, tuple(self._texts(_PRIMARY_KEY, self._qualified(name)))) if found else None
        )

    def missing_grants(self, name: str, privileges: Sequence[str]) -> list[str]:
        if "CREATE" in privileges:
            return self._texts(_SCHEMA_GRANTS, self._schema, "CREATE")
        return self._texts(_SCHEMA_GRANTS, self._schema, "USAGE") or self._texts(
            _TABLE_GRANTS, self._qualified(name), list(privileges)
        )

    def write(self, table: Table, runs: Sequence[Run]) -> None:
        def is_pipelined(run: Run) -> bool:
            return run.is_delete or (len(run.rows) < COPY_FROM_ROWS and not _is_partial(table, run))

        for pipelined, alike in groupby(runs, is_pipelined):
            if pipelined:
                self._pipeline(table, alike)
            else:
                for run in alike:
                    (self._update if _is_partial(table, run) else self._copy)(table, run)

    def _pipeline(self, table: Table, runs: Iterable[Run]) -> None:
        with self._driver.pipeline():
            for run in runs:
                statement = self._delete(table) if run.is_delete else self._insert(table, run, _values(run))
                psycopg.RawCursor(self._driver).executemany(statement, run.rows)

    def _copy(self, table: Table, run: Run) -> None:
        columns, key = _names(run.columns), _names(table.key)
        shape = f"select 0 as streamkeep_order, {columns} from {self._qualified(table.name)}"
        self._cursor.execute(f"create temporary table streamkeep_rows as {shape} with no data")
        with self._cursor.copy("copy streamkeep_rows from stdin") as copy:
            for order, row in enumerate(run.rows):
                copy.write_row((order, *row))
        # ON CONFLICT may touch a row only once, so the last record of each key stands for the others.
        latest = f"select distinct on ({key}) * from streamkeep_rows order by {key}, streamkeep_order desc"
        source = f"({latest}) latest" if table.key else "streamkeep_rows"
        rows = f"select {columns} from {source} order by streamkeep_order"
        self._cursor.execute(f"{self._insert(table, run, rows)}; drop table streamkeep_rows")

    def _update(self, table: Table, run: Run) -> None:
        """ON CONFLICT would refuse a missing NOT NULL column even for a row that exists."""
        others = [name for name in run.columns if name not in table.key]
        target, has_key = self._qualified(table.name), " and ".join(_equalities(table.key, run.columns))
        action = (
            f"update {target} set {', '.join(_equalities(others, run.columns))}"
            if others
            else f"select from {target}"
        )
        for row in run.rows:
            if self._cursor.execute(f"{action} where {has_key}", row).rowcount == 0:
                self._cursor.execute(self._insert(table, run, _values(run)), row)

    def _insert(self, table: Table, run: Run, rows: str) -> str:
        target = self._qualified(table.name)
        insert = f"insert into {target} ({_names(run.columns)}) overriding system value {rows}"
        changes = ", ".join(
            f"{quote(name)} = excluded.{quote(name)}" for name in run.columns if name not in table.key
        )
        action = f"update set {changes}" if changes else "nothing"
        return f"{insert} on conflict ({_names(table.key)}) do {action}" if table.key else insert

    def _delete(self, table: Table) -> str:
        has_key = " and ".join(_equalities(table.key, table.key))
        return f"delete from {self._qualified(table.name)} where {has_key}"

    def _converter_of(
        self, output: str, element_output: str | None = None, delimiter: str = ","
    ) -> Converter:
        if output == "array_out":
            return partial(_array, self._converter_of(element_output or "textout"), delimiter or ",")
        if output == "byteaout":
            return lambda value: "\\x" + binary_of(value).hex()
        if output == "cash_out":  # Where `lc_monetary` has a decimal comma, the server skips a point.
            (mark,) = self._texts(_MONEY_MARK)
            return lambda value: text_of(value).replace(".", mark)
        if output in ("date_out", "timestamp_out", "timestamptz_out"):
            return _date
        return bytes.decode if output in ("json_out", "jsonb_out") else text_of

    def _qualified(self, name: str) -> str:
        return f"{quote(self._schema)}.{quote(name)}" if self._schema else quote(name)

    def _texts(self, query: str, *parameters: object) -> list[str]:
        return [text for (text,) in self._cursor.execute(query, parameters)]


def _is_partial(table: Table, run: Run) -> bool:
    return bool(table.key) and not table.can_insert(run.columns)


def _names(columns: Sequence[str]) -> str:
    return ", ".join(map(quote, columns))


def _values(run: Run) -> str:
    return f"values ({', '.join(f'${index + 1}' for index in range(len(run.columns)))})"


def _equalities(names: Sequence[str], parameters: Sequence[str]) -> list[str]:
    return [f"{quote(name)} = ${parameters.index(name) + 1}" for name in names]


def _date(value: bytes) -> str:
    """The server would also take 01/02/2024, in the order of its `datestyle`, and words such as `today`."""
    if not _ISO_DATE.match(text := text_of(value)):
        raise ValueError("the value is not an ISO 8601 date or time")
    return text


def _array(convert: Converter, delimiter: str, value: bytes) -> str:
    def literal(element: bytes) -> str:
        if element == NULL:
            return "NULL"
        # In an array of JSON, an inner array is a document and not a dimension.
        if element.startswith(b"[") and convert is not bytes.decode:
            return _array(convert, delimiter, element)
        return '"' + str(convert(element)).replace("\\", "\\\\").replace('"', '\\"') + '"'

    elements = msgspec.json.decode(value, type=list[msgspec.Raw])
    return "{" + delimiter.join(literal(bytes(element)) for element in elements) + "}"
