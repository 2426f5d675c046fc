"""Compares a table's keys in SQL exactly as ORDER BY and the key's index do."""

from __future__ import annotations

from collections.abc import Sequence

from psycopg import sql

from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.connect.connectors.postgres.settings import quote

_BASE_TYPES = """
with recursive chain(n, oid, is_domain) as (
    select n, oid, false from unnest($1::oid[]) with ordinality given(oid, n)
    union all
    select n, typbasetype, true from chain join pg_type using (oid) where typtype = 'd'
)
select case when is_domain then '::' || format_type(t.oid, -1) else '' end as to_base, coalesce((
    select oprnamespace from pg_operator o join pg_amop on amopopr = o.oid
    where oprname = '=' and oprleft = t.oid and oprright = t.oid limit 1
), 'pg_catalog'::regnamespace)::regnamespace::text as operator_schema
from chain join pg_type t using (oid) where typtype <> 'd' order by n
"""


class KeyOrder:
    """Builds SQL that compares a table's keys. Operators are qualified with their schema; otherwise a type
    such as citext, whose operators may be outside the search path, would silently be compared as text."""

    def __init__(self, table: Table, base_types: Sequence[tuple[str, str]]) -> None:
        self._table = table
        self._base_types = base_types
        self.columns = [f"t.{quote(column.name)}" for column in table.key]

    @classmethod
    async def of(cls, database: Database, table: Table) -> KeyOrder:
        return cls(table, await database.rows(_BASE_TYPES, [column.type_oid for column in table.key]))

    def typed(self, texts: Sequence[str]) -> list[str]:
        """Return the SQL expressions `texts`, one for each key column, each cast to its column's type."""
        return [f"{text}::{column.cast}" for text, column in zip(texts, self._table.key, strict=True)]

    def equal(self, left: Sequence[str], right: Sequence[str]) -> str:
        return " and ".join(self._compare(left, "=", right))

    def after(self, left: Sequence[str], key_texts: Sequence[str]) -> str:
        """Return an SQL condition that is true if the key columns `left` sort after the key values
        `key_texts`. It compares column by column, because SQL's row comparison cannot use a different
        operator for each column.
        """
        right = self.typed([sql.quote(text) for text in key_texts])
        *greater, condition = self._compare(left, ">", right)
        at_least = self._compare(left, ">=", right)
        for index in reversed(range(len(greater))):
            condition = f"{at_least[index]} and ({greater[index]} or {condition})"
        return condition

    def _compare(self, left: Sequence[str], operator: str, right: Sequence[str]) -> list[str]:
        return [
            f"({one}){to_base} operator({schema}.{operator}) ({other}){to_base}"
            for one, other, (to_base, schema) in zip(left, right, self._base_types, strict=True)
        ]
