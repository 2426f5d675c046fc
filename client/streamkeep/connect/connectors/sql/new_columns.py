"""Chooses the types of the columns that `auto_create` makes. No I/O.

A field has the type that its records publish, whatever their values are, so that one odd record is rejected
instead of deciding a column's type for good. Only the types of other fields are inferred.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import pairwise, product
from typing import Any, TypeAlias

import msgspec
import sqlalchemy as sa
from sqlalchemy.dialects import mysql, postgresql

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.sql.engine import MYSQL_NAMES
from streamkeep.connect.connectors.sql.rows import NULL, Fields, Table
from streamkeep.connect.connectors.sql.sqlite import ExactDecimal
from streamkeep.datatypes.declarations import ANY, JSON, TEXT, ColumnType, hinted_types, published_types
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.row_keys import key_columns

log = logging.getLogger(__name__)

SqlType: TypeAlias = sa.types.TypeEngine[Any]

MAX_NAME_BYTES = 63
"""The maximum length of a column name. PostgreSQL would silently truncate a longer one."""
MAX_COLUMNS = 1000
MADE_FOR = "made_for"
"""The key in a new column's `info` of its `postgresql_type`, if later records must keep to that."""

_POSTGRESQL_SYSTEM_COLUMNS = ("tableoid", "xmin", "cmin", "xmax", "cmax", "ctid")
_MYSQL_WIDEST_DECIMAL = (65, 30)
_SECONDS = sa.Numeric(20, 6)
"""Holds durations in a database that has no type for them."""
_PORTABLE: Mapping[str, SqlType] = {
    "text": sa.Text(),
    "integer": sa.BigInteger(),
    "boolean": sa.Boolean(),
    **dict.fromkeys(("double", "float"), sa.Double()),
    **dict.fromkeys(("json", "list", "struct", "map"), sa.JSON()),
    "date": sa.Date(),
    "time": sa.Time(),
    "timestamp": sa.DateTime(timezone=True),
    "local_timestamp": sa.DateTime(),
    **dict.fromkeys(("duration", "interval"), _SECONDS),
    "uuid": sa.Text(),
    "binary": sa.LargeBinary(),
}
_POSTGRESQL: Mapping[str, SqlType] = {
    **_PORTABLE,
    # JSON Schema's numbers are published as doubles, and may have more digits than one holds.
    **dict.fromkeys(("decimal", "double", "float"), sa.Numeric()),
    **dict.fromkeys(("json", "list", "struct", "map"), postgresql.JSONB()),
    **dict.fromkeys(("duration", "interval"), sa.Interval()),
    "uuid": sa.Uuid(),
}
_MYSQL: Mapping[str, SqlType] = {
    **_PORTABLE,
    "time": mysql.TIME(fsp=6),
    **dict.fromkeys(("timestamp", "local_timestamp"), mysql.DATETIME(fsp=6)),
    "binary": mysql.LONGBLOB(),
}
_SQLITE: Mapping[str, SqlType] = {
    **_PORTABLE,
    **dict.fromkeys(("decimal", "duration", "interval"), ExactDecimal()),
}
_TYPES = {"postgresql": _POSTGRESQL, "sqlite": _SQLITE, **dict.fromkeys(MYSQL_NAMES, _MYSQL)}

_POSTGRESQL_NAMES = {
    kind: each.compile(sa.make_url("postgresql://").get_dialect()()).lower()
    for kind, each in _POSTGRESQL.items()
}

_decode = msgspec.json.Decoder(float_hook=Decimal).decode


@dataclass
class _Field:
    """What a batch shows of a field that has no column."""

    values: list[bytes] = field(default_factory=list)
    """Without the nulls."""
    published: dict[ColumnType, None] = field(default_factory=dict)
    """In the order of the records."""
    hinted_decimals: int = 0
    """How many of the values are strings that Streams' `to` has marked as decimals."""
    is_in_rows: bool = False
    """Whether it is a field of Streams' rows."""

    def add(self, name: str, value: bytes, record: Record, published: Mapping[str, ColumnType]) -> None:
        if name in published:
            self.published[published[name]] = None
        if value != NULL:
            self.values.append(value)
            self.is_in_rows = self.is_in_rows or bool(key_columns(record.headers))
            if value.startswith(b'"') and hinted_types(record.headers).get(name, ANY).kind == "decimal":
                self.hinted_decimals += 1

    def published_type(self) -> ColumnType:
        """Return a type for all that were published, or else the first, as if each record had come alone."""
        shape = Shape()
        for each in self.published:
            shape.expect(each)
        return next(iter(self.published), ANY) if shape.expected in (None, ANY) else shape.expected


def new_columns(
    database: str, table: Table, rows: Sequence[tuple[Fields, Record]], key: Collection[str]
) -> list[sa.Column[Any]]:
    """Return the columns that `table` lacks for these rows, each of which comes with its record.

    A field that is always null gets no column, unless its type is published.
    """
    wanted = {
        name: each
        for name, each in _missing_fields(table, rows).items()
        if each.values or (each.published_type() != ANY and _is_column_name(database, name))
    }
    if wanted and len(table.columns) + len(wanted) > MAX_COLUMNS:
        raise Rejected(f"the table {table.name} would have more than {MAX_COLUMNS} columns")
    for name in wanted:
        if not _is_column_name(database, name):
            raise Rejected(f"the field {name[:100]!r} cannot be the name of a column")
    return [_column(database, name, each, is_key=name in key) for name, each in wanted.items()]


class NeedsEarlierRecordsError(Exception):
    """Only the records before a batch can tell whether a column is the user's own."""


def abandoned_columns(
    table: Table,
    rows: Sequence[tuple[Fields, Record]],
    new: Collection[str],
    earlier: Sequence[Record] | None,
) -> list[str]:
    """Return the columns that a captured table with `new` fields lacks, whose values would stay for good.

    `earlier` are some records that the sink has written, or None if they have not been read.
    """
    with_defaults: dict[tuple[bytes | None, str], None] = {}
    for fields, record in rows if table.key else ():
        if "lsn" in dict(record.headers) and not fields.keys().isdisjoint(new):
            unfilled = _unfilled_columns(table, fields, record)
            # A column with a default is the user's own, unless records have filled it. But an added column
            # comes last in its table, so a new field before a known one was renamed.
            is_renamed = any(it in new and table.column_of(after) for it, after in pairwise(fields))
            if abandoned := [it for it in unfilled if is_renamed or not table.columns[it].has_default]:
                return abandoned
            with_defaults |= dict.fromkeys(product([_source_of(record)], unfilled))
    return _once_filled(table, with_defaults, rows, earlier) if with_defaults else []


def _unfilled_columns(table: Table, fields: Fields, record: Record) -> list[str]:
    # A large value that has not changed is absent, but its type is published.
    filled = set(map(table.column_of, {*fields, *(published_types(record.headers) or ANY).members}))
    return [
        name
        for name, column in table.columns.items()
        if not (name in filled or name in table.key or column.is_generated)
    ]


def _once_filled(
    table: Table,
    columns: Iterable[tuple[bytes | None, str]],
    rows: Sequence[tuple[Fields, Record]],
    earlier: Sequence[Record] | None,
) -> list[str]:
    """Return the columns that their captured tables have filled. Several may be routed to one copy."""
    if earlier is None:
        raise NeedsEarlierRecordsError
    names = {
        (_source_of(each), name)
        for each in (*earlier, *(record for _, record in rows))
        for name in (published_types(each.headers) or ANY).members
    }
    filled = {(source, table.column_of(name)) for source, name in names}
    return [name for source, name in columns if (source, name) in filled]


def _source_of(record: Record) -> bytes | None:
    return dict(record.headers).get("source")


def _missing_fields(table: Table, rows: Sequence[tuple[Fields, Record]]) -> dict[str, _Field]:
    known = set(filter(table.column_of, {name for fields, _ in rows for name in fields}))
    missing: dict[str, _Field] = defaultdict(_Field)
    spellings: dict[str, str] = {}
    for fields, record in rows:
        if not fields.keys() <= known:
            published = (published_types(record.headers) or ANY).members
            for name in (each for each in fields if each not in known):
                missing[spellings.setdefault(name.lower(), name)].add(name, fields[name], record, published)
    return missing


def postgresql_type(column_type: ColumnType) -> str | None:
    """Return the name of PostgreSQL's type for a published one, or None if that is left to inference."""
    return _POSTGRESQL_NAMES.get(column_type.kind.removesuffix("_ns"))


def _is_column_name(database: str, name: str) -> bool:
    is_reserved = database == "postgresql" and name in _POSTGRESQL_SYSTEM_COLUMNS
    return not is_reserved and name.isprintable() and 0 < len(name.encode()) <= MAX_NAME_BYTES


def _column(database: str, name: str, found: _Field, *, is_key: bool) -> sa.Column[Any]:
    column_type = _column_type(database, name, found, is_key=is_key)
    sql_type = _TYPES.get(database, _PORTABLE).get(column_type.kind.removesuffix("_ns"))
    if column_type.kind == "decimal" and database == "sqlite" and (found.is_in_rows or found.hinted_decimals):
        sql_type = sa.Numeric()  # A quotient has as many digits as Python's context, and is rounded already.
    sql_type = sql_type or sa.Numeric(*(column_type.size or _MYSQL_WIDEST_DECIMAL))
    # Streams' rows publish the type of each value, which may differ from one row to the next.
    made_for = None if is_key or found.is_in_rows else postgresql_type(column_type)
    return sa.Column(name, sql_type, autoincrement=False, quote=True, info={MADE_FOR: made_for})


def _column_type(database: str, name: str, found: _Field, *, is_key: bool) -> ColumnType:
    column_type = found.published_type()
    # MariaDB parses a string for a JSON column as a document, and a record's key is seldom JSON.
    if column_type == ANY or (column_type == JSON and (is_key or database in MYSQL_NAMES)):
        column_type = _inferred(database, found, is_key=is_key)
        if found.published and column_type != JSON:
            log.warning(
                "the field %r can hold values of several types, but its new column gets the type of the "
                "first ones; change the column to JSON to keep every value as it is",
                name,
            )
    if is_key:
        return TEXT if _would_change_keys(database, column_type) else column_type
    if found.is_in_rows and set(found.values) == {b"0"}:
        return ColumnType("decimal")  # A total of no values is the integer 0, whatever follows.
    return column_type


def _would_change_keys(database: str, column_type: ColumnType) -> bool:
    """Rounding to microseconds would merge keys. MySQL's binary keys take a string without decoding it."""
    return column_type.kind.endswith("_ns") or (column_type.kind == "binary" and database in MYSQL_NAMES)


def _inferred(database: str, found: _Field, *, is_key: bool) -> ColumnType:
    """Return the type that the values show. A few strings among numbers do not make it text."""
    values = found.values
    starts = {value[0] for value in values}
    if starts <= set(b"[{"):
        return JSON
    if starts <= set(b"tf"):
        return ColumnType("boolean")
    numbers = [value for value in values if value[0] in b"-0123456789"]
    has_mostly_numbers = 2 * len(numbers) > len(values) and not (found.published or is_key)
    if has_mostly_numbers or len(numbers) + found.hinted_decimals == len(values):
        return ColumnType("decimal" if found.hinted_decimals else _kind_of_numbers(numbers))
    # Only in PostgreSQL can the sink tell later that it has chosen the type, and reject what would be cut.
    is_inferable = database == "postgresql" and starts.isdisjoint(b"[{")
    return _type_of_strings(values, is_key=is_key) if is_inferable else TEXT


def _type_of_strings(values: Sequence[bytes], *, is_key: bool) -> ColumnType:
    """Return text if another type would alter one of the values."""
    shape = Shape()
    with suppress(ValueError):  # The column's converter rejects the record that cannot be decoded.
        shape.add([_decode(each) for each in values])
        column_type = shape.column_type()
        # A time has several spellings, which are different keys.
        is_exact = column_type.kind == "uuid" or not (is_key or column_type.kind.endswith("_ns"))
        if is_exact and not shape.added_by(column_type):
            return column_type
    return TEXT


def _kind_of_numbers(numbers: Sequence[bytes]) -> str:
    if not all(each.lstrip(b"-").isdigit() for each in numbers):
        return "double"
    return "integer" if all(-(2**63) <= Decimal(each.decode()) < 2**63 for each in numbers) else "decimal"
