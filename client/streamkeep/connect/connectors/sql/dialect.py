"""Describes and writes tables through SQLAlchemy, in SQL that any database understands."""

from __future__ import annotations

import base64
import datetime
import math
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any

import msgspec
import sqlalchemy as sa

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.sql.rows import Column, Converter, Entry, Run, Table, text_of
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.datatypes.ticks import DAY_NS, interval_of
from streamkeep.datatypes.times import format_of, read_date, read_instant, read_time_of_day


class Dialect:
    """Describes and writes tables with portable SQL, within the caller's transaction."""

    def __init__(self, connection: sa.Connection, settings: Settings) -> None:
        self._connection = connection
        self._settings = settings
        self._schema = settings.schema
        self._time_formats = settings.time_format

    def describe(self, name: str) -> Table | None:
        inspector = sa.inspect(self._connection)
        if not inspector.has_table(name, self._schema):
            return None
        key = tuple(inspector.get_pk_constraint(name, self._schema)["constrained_columns"])
        columns = {
            column["name"]: Column(
                _converter(column["type"], format_of(self._time_formats, column["name"])),
                not column["nullable"] and column["default"] is None,
                "computed" in column,
                "json" if isinstance(column["type"], sa.JSON) else "text",
                holds="binary" if isinstance(column["type"], sa.LargeBinary) else None,
                # SQLite and MySQL number a primary key without declaring a default.
                has_default=column["default"] is not None or column["name"] in key,
            )
            for column in inspector.get_columns(name, self._schema)
        }
        return Table(name, columns, key)

    def missing_grants(self, name: str, privileges: Sequence[str]) -> list[str]:  # noqa: ARG002 - no portable query
        """Return the SQL that an administrator must run to give the sink's database role `privileges` on the
        table `name`. The privilege CREATE stands for the right to create that table. By default, none.
        """
        return []

    def missing_setup(self, table: Table) -> list[str]:  # noqa: ARG002 - no portable query
        """Return the SQL that an administrator must run before the sink can write to `table`. By default,
        none.
        """
        return []

    def missing_for_deletes(self, table: Table) -> list[str]:  # noqa: ARG002 - no portable query
        """Return the SQL that an administrator must run to give the sink the access that its deletes need.
        Under row-level security, for example, a DELETE that no policy allows silently matches no row."""
        return []

    def missing_for_some_records(self, table: Table, *, adds_columns: bool) -> list[str]:  # noqa: ARG002
        """Return the SQL that an administrator must run to grant privileges that only some records need.

        A record that omits a column may need the sequence behind that column's default. With `adds_columns`,
        a record with a new field needs the right to alter the table.
        """
        return []

    def missing_for_offsets(self) -> list[str]:
        """Return the SQL that an administrator must run before the existing offsets table is safe to use."""
        return []

    def review(self, table: Table, was_written: Callable[[], bool]) -> dict[str, str | None]:  # noqa: ARG002
        """Return notices about the table's definition by subject, with None for those that do not apply.

        `was_written` tells whether the connector has written to the table. If not, this may raise Refused.
        """
        return {}

    def adapt_new_columns(self, name: str, columns: Sequence[sa.Column[Any]], key: Sequence[str]) -> None:
        """Change the columns that the table `name` is about to get, where portable types do not suit."""

    def create(self, table: sa.Table) -> None:
        table.create(self._connection)

    def has_member(self, table: str, column: str, path: str) -> bool:  # noqa: ARG002 - no portable query
        """Return whether a row of a JSON column is known to have a member at this SQL/JSON path."""
        return False

    def note_new_columns(self, name: str, columns: Sequence[sa.Column[Any]]) -> None:
        """Remember for which types the table `name` has got these columns, if the database can."""

    def notes_for(self, name: str, columns: Sequence[sa.Column[Any]]) -> list[str]:  # noqa: ARG002
        """Return the statements that `note_new_columns` would run."""
        return []

    def reject_changed_types(self, table: Table, entries: Sequence[Entry], records: Sequence[Record]) -> None:
        """Raise Rejected for a record that publishes another type than its column was created for."""

    def allow_null_key(self, table: Table) -> Table:
        """Make room for NULL in the key of a table that the sink has created, if the database can."""
        return table

    def dry_run(self, table: Table) -> None:
        """Test that the table is writable by running statements that affect no rows. This raises any error
        that every real write would hit. The caller rolls back.
        """
        target = self._target(table)
        names = [name for name, column in table.columns.items() if not column.is_generated]
        nothing = sa.select(*(target.c[name] for name in names)).where(sa.false())
        self._connection.execute(target.insert().from_select(names, nothing))
        if table.key:
            self._connection.execute(target.delete().where(sa.false()))

    def write(self, table: Table, runs: Sequence[Run]) -> None:
        target = self._target(table)
        for run in runs:
            if run.other_key:
                self._delete_by_ambiguous_key(table, run.rows[0], run.other_key)
            else:
                self._write_run(target, table, run)

    def _target(self, table: Table) -> sa.TableClause:
        # Untyped columns, because the values are converted already.
        return sa.table(table.name, *map(sa.column, table.columns), schema=self._schema)

    def _delete_by_ambiguous_key(self, table: Table, key: Sequence[object], other: Sequence[object]) -> None:
        """Delete the row for a tombstone whose record key can be read in two ways.

        `key` is the reading that the `key_format` setting prescribes, and `other` is the alternative. If only
        `other` matches a row, the setting must be wrong, and Rejected is raised. The exception is a key
        column without a type, where either reading is accepted.
        """
        if self._delete_row(table, key) or not self._delete_row(table, other):
            return
        # A plain key cannot tell 42 from "42", so in a column without a type it names either.
        if table.columns[table.key[0]].kind != "untyped":
            raise Rejected(
                f"the tombstone's key matches a row of the table {table.name} only after its quotes or "
                'enclosing object are removed; set key_format to "json" for keys in quotes, to "object" for '
                f'objects with the member {table.key[0]!r}, or to "value" to take keys as they are'
            )

    def _delete_row(self, table: Table, key: Sequence[object]) -> int:
        target = self._target(table)
        has_key = [
            target.c[name] == self._as_stored(table, name, value)
            for name, value in zip(table.key, key, strict=True)
        ]
        return self._connection.execute(target.delete().where(*has_key)).rowcount

    def _write_run(self, target: sa.TableClause, table: Table, run: Run) -> None:
        labels = [f"streamkeep_value_{number}" for number in range(len(run.columns))]
        binds: dict[str, Any] = dict(zip(run.columns, map(sa.bindparam, labels), strict=True))
        rows = [dict(zip(labels, row, strict=True)) for row in run.rows]
        has_key = [target.c[name] == self._as_stored(table, name, binds[name]) for name in table.key]
        insert = target.insert().values(binds)
        if run.is_delete:
            self._connection.execute(target.delete().where(*has_key), rows)
        elif not table.key:
            self._insert_rows(table, run, insert, rows)
        else:
            update = target.update().where(*has_key).values(binds)
            for row in rows:
                if self._connection.execute(update, row).rowcount == 0:
                    self._insert_rows(table, run, insert, [row])

    def _as_stored(self, table: Table, name: str, value: object) -> object:  # noqa: ARG002
        """Return an expression that equals the key column `name` in the row that was written with `value`."""
        return value

    def _insert_rows(
        self, _table: Table, _run: Run, insert: sa.Insert, rows: Sequence[dict[str, object]], /
    ) -> None:
        self._connection.execute(insert, rows)


def binary_of(value: bytes) -> bytes:
    return base64.b64decode(text_of(value), validate=True)


def parsed(python_type: type, value: bytes) -> object:
    return msgspec.convert(text_of(value), python_type, strict=False)


def decimal_of(value: bytes) -> Decimal:
    """Read a number, or an ISO 8601 duration as its seconds."""
    text = text_of(value)
    if not text.startswith(("P", "-P")) or (parts := interval_of(text)) is None:
        return msgspec.convert(text, Decimal)
    months, days, nanoseconds = parts
    if months:
        raise ValueError("a duration with months or years is no fixed number of seconds; use a text column")
    return Decimal(days * DAY_NS + nanoseconds) / 10**9


def boolean_of(value: bytes) -> object:
    return parsed(bool, value)


def integer_of(value: bytes) -> int:
    number = msgspec.convert(text_of(value), int, strict=False)
    if not -(2**63) <= number < 2**63:
        raise ValueError("the number does not fit 64 bits")
    return number


def float_of(value: bytes) -> float:
    number = msgspec.convert(text_of(value), float, strict=False)
    if math.isnan(number):
        raise ValueError("the database cannot store NaN")  # SQLite would make it NULL.
    return number


def _converter(column_type: object, time_format: str | None) -> Converter:
    zone = datetime.UTC if getattr(column_type, "timezone", False) else None
    converters: Sequence[tuple[type, Converter]] = (
        (sa.Boolean, boolean_of),
        (sa.Integer, integer_of),
        (sa.Float, float_of),
        (sa.Numeric, decimal_of),
        (sa.DateTime, lambda value: read_instant(text_of(value), time_format).replace(tzinfo=zone)),
        (sa.Date, lambda value: read_date(text_of(value), time_format)),
        (sa.Time, lambda value: read_time_of_day(text_of(value)).replace(tzinfo=zone)),
        (sa.LargeBinary, binary_of),
        (sa.JSON, bytes.decode),
    )
    return next((convert for kind, convert in converters if isinstance(column_type, kind)), text_of)
