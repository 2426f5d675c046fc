"""Describes and writes tables through SQLAlchemy, in SQL that any database understands."""

from __future__ import annotations

import base64
import datetime
import math
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from typing import Any

import msgspec
import sqlalchemy as sa

from streamkeep.connect.connectors.sql.rows import Column, Converter, Run, Table, text_of


class Dialect:
    """Works within the caller's transaction."""

    def __init__(self, connection: sa.Connection, schema: str | None) -> None:
        self._connection = connection
        self._schema = schema

    def describe(self, name: str) -> Table | None:
        inspector = sa.inspect(self._connection)
        if not inspector.has_table(name, self._schema):
            return None
        columns = {
            column["name"]: Column(
                self._converter(column["type"]),
                not column["nullable"] and column["default"] is None,
                "computed" in column,
            )
            for column in inspector.get_columns(name, self._schema)
        }
        return Table(
            name, columns, tuple(inspector.get_pk_constraint(name, self._schema)["constrained_columns"])
        )

    def missing_grants(self, name: str, privileges: Sequence[str]) -> list[str]:  # noqa: ARG002 - no portable query
        """The SQL that lets the role use a table, or with CREATE create it."""
        return []

    def write(self, table: Table, runs: Sequence[Run]) -> None:
        # Untyped columns, because the values are converted already.
        target = sa.table(table.name, *map(sa.column, table.columns), schema=self._schema)
        for run in runs:
            self._write_run(target, table.key, run)

    def _write_run(self, target: sa.TableClause, key: Sequence[str], run: Run) -> None:
        labels = [f"streamkeep_value_{number}" for number in range(len(run.columns))]
        binds: dict[str, Any] = dict(zip(run.columns, map(sa.bindparam, labels), strict=True))
        rows = [dict(zip(labels, row, strict=True)) for row in run.rows]
        has_key = [target.c[name] == binds[name] for name in key]
        insert = target.insert().values(binds)
        if run.is_delete:
            self._connection.execute(target.delete().where(*has_key), rows)
        elif not key:
            self._connection.execute(insert, rows)
        else:
            update = target.update().where(*has_key).values(binds)
            for row in rows:
                if self._connection.execute(update, row).rowcount == 0:
                    self._connection.execute(insert, row)

    def _converter(self, column_type: object) -> Converter:
        for sql_type, python_type in _TEXT_IN_SQLITE:
            if isinstance(column_type, sql_type) and not isinstance(column_type, sa.Float):
                return partial(
                    _checked_text if self._connection.dialect.name == "sqlite" else _parsed, python_type
                )
        return next((convert for kind, convert in _CONVERTERS if isinstance(column_type, kind)), text_of)


def binary_of(value: bytes) -> bytes:
    return base64.b64decode(text_of(value), validate=True)


def _parsed(python_type: type, value: bytes) -> object:
    return msgspec.convert(text_of(value), python_type, strict=False)


def _checked_text(python_type: type, value: bytes) -> str:
    """SQLite itself would store anything in any column."""
    _parsed(python_type, value)
    return text_of(value)


def _integer(value: bytes) -> int:
    number = msgspec.convert(text_of(value), int, strict=False)
    if not -(2**63) <= number < 2**63:
        raise ValueError("the number does not fit 64 bits")
    return number


def _float(value: bytes) -> float:
    number = msgspec.convert(text_of(value), float, strict=False)
    if math.isnan(number):
        raise ValueError("the database cannot store NaN")  # SQLite would make it NULL.
    return number


def _untyped(value: bytes) -> object:
    if value.startswith((b'"', b"[", b"{")):
        return text_of(value)
    return _integer(value) if value.lstrip(b"-").isdigit() else msgspec.json.decode(value)


_TEXT_IN_SQLITE: Sequence[tuple[type, type]] = (
    (sa.Numeric, Decimal),
    (sa.DateTime, datetime.datetime),
    (sa.Date, datetime.date),
    (sa.Time, datetime.time),
)
_CONVERTERS: Sequence[tuple[type, Converter]] = (
    (sa.Boolean, partial(_parsed, bool)),
    (sa.Integer, _integer),
    (sa.Float, _float),
    (sa.LargeBinary, binary_of),
    (sa.JSON, bytes.decode),
    (sa.types.NullType, _untyped),
)
