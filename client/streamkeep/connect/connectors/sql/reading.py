"""Reads the `sql` sink's tables for `streamctl connect verify`. It also has the database convert record
values to the column types, so that they can be compared with stored rows. Every method blocks.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias, cast

import psycopg
import sqlalchemy as sa

from streamkeep.connect.connectors.postgres.settings import quote, quote_all
from streamkeep.connect.connectors.sql.offsets import OffsetTable
from streamkeep.connect.connectors.sql.rows import Run, Table

Values: TypeAlias = Sequence[Any]
"""A row's values in canonical form, so that two rows can be compared for equality."""

_PAGE_ROWS = 1000
_TYPES = """
select attname, format_type(atttypid, atttypmod), typoutput::text
from pg_attribute join pg_type t on t.oid = atttypid
where attrelid = to_regclass($1) and attnum > 0 and not attisdropped
"""
_ROW_SECURITY = "select row_security_active($1::text)"
# Keys of these types can be equal although their texts differ.
_KEY_FORMS = {"numeric_out": "trim_scale({})", "citextout": "lower({}::text)"}


class TableReader(ABC):
    """Reads a sink's table, to compare it with the topic. Closing the reader closes its connection."""

    has_row_security = False
    """Whether a row-level security policy may hide rows from the connection's role."""

    def __init__(
        self, connection: sa.Connection, schema: str | None, table: Table, offsets: OffsetTable
    ) -> None:
        self.table = table
        self.columns = [name for name, column in table.columns.items() if not column.is_generated]
        self._connection = connection
        self._offsets = offsets
        self._name = f"{quote(schema)}.{quote(table.name)}" if schema else quote(table.name)

    def close(self) -> None:
        self._connection.close()

    def stored_offsets(self) -> dict[tuple[str, int], int]:
        with self._connection.begin():
            return self._offsets.read_all(self._connection)

    def begin_snapshot(self) -> dict[tuple[str, int], int]:
        """Begin a database transaction in which all reads of the table see one snapshot. Return the partition
        offsets that the sink had stored in the database as of that snapshot."""
        self._connection.begin()
        self._isolate()
        return self._offsets.read_all(self._connection)

    def pages(self) -> Iterator[Sequence[Values]]:
        """Yield all rows of the table in pages, and then end the database transaction."""
        yield from self._pages()
        self._connection.rollback()

    def converted(self, run: Run) -> Sequence[Values]:
        """Have the database convert the rows in `run` to the table's column types, without writing to the
        table. Return the values as they would be read back if the rows had been written."""
        with self._connection.begin():
            return self._converted(run)

    @abstractmethod
    def _isolate(self) -> None: ...

    @abstractmethod
    def _pages(self) -> Iterator[Sequence[Values]]: ...

    @abstractmethod
    def _converted(self, run: Run) -> Sequence[Values]: ...


class PostgresReader(TableReader):
    """Reads a PostgreSQL table. Values are cast to their column's type and returned as text for
    comparison."""

    def __init__(
        self, connection: sa.Connection, schema: str | None, table: Table, offsets: OffsetTable
    ) -> None:
        super().__init__(connection, schema, table, offsets)
        self._cursor = psycopg.RawCursor(
            cast(psycopg.Connection[Any], connection.connection.driver_connection)
        )
        with connection.begin():
            found = self._cursor.execute(_TYPES, [self._name]).fetchall()
            self.has_row_security = self._cursor.execute(_ROW_SECURITY, [self._name]).fetchone() == (True,)
        self._types = {name: sql_type for name, sql_type, _ in found}
        self._forms = {name: _KEY_FORMS.get(output, "{}") for name, _, output in found if name in table.key}

    def _isolate(self) -> None:
        self._cursor.execute("set transaction isolation level repeatable read, read only")
        self._cursor.execute("set local statement_timeout = 0")

    def _pages(self) -> Iterator[Sequence[Values]]:
        texts = ", ".join(self._text(name, quote(name)) for name in self.columns)
        self._cursor.execute(f"declare pages no scroll cursor for select {texts} from {self._name}")
        while rows := self._cursor.execute(f"fetch {_PAGE_ROWS} from pages").fetchall():
            yield rows

    def _converted(self, run: Run) -> Sequence[Values]:
        numbered = list(enumerate(run.columns, 1))
        texts = ", ".join(self._text(name, f"v{number}::{self._types[name]}") for number, name in numbered)
        arrays = ", ".join(f"${number}::text[]" for number, _ in numbered)
        aliases = ", ".join(f"v{number}" for number, _ in numbered)
        query = f"select {texts} from unnest({arrays}) with ordinality given({aliases}, n) order by n"
        return self._cursor.execute(query, [list(each) for each in zip(*run.rows, strict=True)]).fetchall()

    def _text(self, column: str, expression: str) -> str:
        return f"({self._forms.get(column, '{}').format(expression)})::text"


class SqliteReader(TableReader):
    """Reads a SQLite table, to compare its rows with a topic's records."""

    # Record values pass through a temporary table, so that SQLite converts them as it did the stored rows.

    def _isolate(self) -> None:
        self._connection.exec_driver_sql("begin")  # The driver starts a transaction only before a write.

    def _pages(self) -> Iterator[Sequence[Values]]:
        query = f"select {quote_all(self.columns)} from {self._name}"
        yield from self._connection.exec_driver_sql(query).partitions(_PAGE_ROWS)

    def _converted(self, run: Run) -> Sequence[Values]:
        execute, names = self._connection.exec_driver_sql, quote_all(run.columns)
        execute(f"create temp table if not exists streamkeep_rows as select * from {self._name} where 0")
        execute(
            f"insert into streamkeep_rows ({names}) values ({', '.join('?' * len(run.columns))})", run.rows
        )
        rows = execute(f"select {names} from streamkeep_rows order by rowid").all()
        execute("drop table streamkeep_rows")
        return rows


READERS: dict[str, type[TableReader]] = {"postgresql": PostgresReader, "sqlite": SqliteReader}
