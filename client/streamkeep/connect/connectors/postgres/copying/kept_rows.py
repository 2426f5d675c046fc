"""Tells rows that were deleted from rows that left a table with their partition, which its topic keeps.

A table's key includes its partitioning columns, so a record's key says which partition would hold its row. If
there is none, the partition was removed. Otherwise the row was deleted, provided that this partition has been
in place, and was not truncated, since the record was written. Either the table's history shows that, or a row
that is still in the partition and whose record is at least as old.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Mapping, Sequence

import psycopg

from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.offset import History, KeyColumn, Table
from streamkeep.connect.connectors.postgres.settings import quote_all

_NO_PARTITION = 0
_BYTEA_OID = 17
_PARTITIONING_COLUMNS = """
select attname from pg_partition_tree($1::oid) join pg_partitioned_table on partrelid = relid
join pg_attribute on attrelid = relid and attnum = any(partattrs)
"""
_BOUNDS = """
select oid, coalesce(pg_get_partition_constraintdef(oid), 'true') from unnest($1::oid[]) oid
where oid in (select relid from pg_partition_tree($2::oid))
"""


class Fate(enum.Enum):
    """Why a table lacks a row that its topic has."""

    DELETED = enum.auto()
    REMOVED = enum.auto()
    UNCERTAIN = enum.auto()


class KeptRows:
    """Decides the fate of a partitioned table's missing rows, within a snapshot's transaction."""

    def __init__(self, database: Database, table: Table, history: History, *, has_own_keys: bool) -> None:
        """`has_own_keys` says that no transform can have changed the keys."""
        self._has_own_keys = has_own_keys
        self._database = database
        self._table = table
        self._history = history
        self._intact_ms: dict[int, int] = {}
        self._columns: list[KeyColumn] = []
        self._query = ""

    async def prepare(self, oldest_ms: Mapping[int, int]) -> None:
        """`oldest_ms` has the time of the oldest record whose row still exists, by its partition's oid."""
        for heap, replaced_ms, intact_ms in self._history.leaves:
            self._intact_ms[heap.oid] = max(replaced_ms, min(intact_ms, oldest_ms.get(heap.oid, intact_ms)))
        names = {name for (name,) in await self._database.rows(_PARTITIONING_COLUMNS, self._table.oid)}
        self._columns = [each for each in self._table.key if each.name in names]
        bounds = await self._database.rows(_BOUNDS, list(self._intact_ms), self._table.oid)
        cases = " ".join(f"when {bound} then {oid}" for oid, bound in bounds)
        values = ", ".join(map(_typed, range(len(self._columns)), self._columns))
        self._query = (
            f"select (select case when false then 0 {cases} else {_NO_PARTITION} end "
            f"from (select {values}) typed({quote_all(each.name for each in self._columns)})) as leaf "
            "from json_array_elements($1::json) with ordinality given(texts, n) order by n"
        )

    async def fates(self, times_ms: Mapping[bytes, int]) -> dict[bytes, Fate]:
        """Return the fate of each key's row, given the time of its last record."""
        leaves = await self._locate(list(times_ms)) if self._has_own_keys else {}
        return {key: self._fate(leaves.get(key), time_ms) for key, time_ms in times_ms.items()}

    def _fate(self, leaf: int | None, time_ms: int) -> Fate:
        if leaf == _NO_PARTITION:
            return Fate.REMOVED
        intact_ms = self._history.removed_ms if leaf is None else self._intact_ms[leaf]
        return Fate.DELETED if time_ms >= intact_ms or self._history.deletes_uncertain else Fate.UNCERTAIN

    async def _locate(self, keys: Sequence[bytes]) -> dict[bytes, int]:
        """Return the partition of each key, except for keys that do not fit the partitioning columns."""
        texts = {key: found for key in keys if (found := self._texts(key))}
        try:
            async with self._database.connection.transaction():
                rows = await self._database.rows(self._query, json.dumps(list(texts.values())))
        except (psycopg.DataError, psycopg.IntegrityError):  # An enum label was renamed, for example.
            return {}
        return {key: row.leaf for key, row in zip(texts, rows, strict=True)}

    def _texts(self, key: bytes) -> list[object]:
        try:
            fields = json.loads(key, parse_float=str, parse_int=str)
        except ValueError:
            fields = None
        if not isinstance(fields, dict):
            fields = {self._columns[0].name: key.decode(errors="replace")}
        texts = [fields.get(each.name) for each in self._columns]
        return texts if all(isinstance(each, str | bool) for each in texts) else []


def _typed(index: int, column: KeyColumn) -> str:
    text = f"(given.texts ->> {index})"
    return f"decode({text}, 'base64')" if column.type_oid == _BYTEA_OID else f"{text}::{column.cast}"
