"""Connections to PostgreSQL, with the session settings that the source relies on."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any, cast

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Loader
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.rows import namedtuple_row

from streamkeep.connect import Refused, Unavailable
from streamkeep.connect.connectors.postgres.decoding.pgoutput import Column, Row, TypeName
from streamkeep.connect.connectors.postgres.decoding.values import (
    OUTPUT_SETTINGS,
    DerivedType,
    Reading,
    Types,
)
from streamkeep.connect.connectors.postgres.offset import StoredType
from streamkeep.connect.connectors.postgres.problems import SetupError
from streamkeep.connect.connectors.postgres.silence import LimitedAsyncConnection

CONNECTION_DEFAULTS = {
    "connect_timeout": "10",
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "tcp_user_timeout": "30000",
    "target_session_attrs": "primary",
}
"""Default libpq parameters, which detect within 30 s a server that vanishes without closing the
connection."""

_SESSION_SETTINGS = OUTPUT_SETTINGS | {
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "cursor_tuple_fraction": "1",
    # The planner overestimates the recursive catalog queries, and would spend seconds compiling them.
    "jit": "off",
    # Fail rather than copy only the rows that a policy shows.
    "row_security": "off",
}
# libpq gives no SQLSTATE for a failed login, so the English message is matched. A failed login that is
# reported in another language is retried like an outage.
LOGIN_REFUSED = re.compile(r'authentication failed|no password supplied|pg_hba\.conf|" does not exist')

_DERIVED_TYPES = """
with recursive derived as not materialized (
    select oid, typbasetype as base, null as delimiter from pg_type where typtype = 'd'
    union all
    select a.oid, e.oid, e.typdelim::text from pg_type a
    join pg_type e on e.oid = a.typelem and e.typarray = a.oid
), needed as (
    select * from derived where oid = any($1::oid[])
    union
    select derived.* from derived join needed on derived.oid = needed.base
)
select * from needed
"""
_DROPPED_TYPE = """
select (select t.oid from pg_type t join pg_namespace s on s.oid = typnamespace
        where nspname = $2 and typname = $3) as base
where not exists (select from pg_type where oid = $1)
"""
_TEXT_OID = 25
_TEXTUAL_OIDS = (0, 18, 19, _TEXT_OID, 1042, 1043)
_FIRST_VERSION_WITH_TRANSACTION_TIMEOUT = 17


class _Utf8Loader(Loader):
    def load(self, data: Buffer) -> str:
        return bytes(data).decode(errors="replace")


class Database:
    """A PostgreSQL connection in autocommit mode. Query parameters are written `$1`, so `%` in a name needs
    no escape."""

    def __init__(self, connection: psycopg.AsyncConnection[Any], *, keeps_padding: bool = False) -> None:
        self.connection = connection
        self._keeps_padding = keeps_padding
        self.major_version = connection.info.server_version // 10_000
        self.encoding = connection.info.parameter_status("server_encoding")
        self._readings: dict[int, Reading] = {}
        self._remembered_types: dict[int, DerivedType] = {}

    @property
    def may_send_invalid_text(self) -> bool:
        return self.encoding == "SQL_ASCII"

    async def configure(self) -> None:
        """Apply the session settings that depend on the server's version and encoding."""
        if self.major_version >= _FIRST_VERSION_WITH_TRANSACTION_TIMEOUT:
            await self.run("set transaction_timeout = 0")
        if self.may_send_invalid_text:
            # With UTF8, the server would end the stream at an invalid byte, and do so again on every retry.
            await self.run("set client_encoding = 'SQL_ASCII'")
            for oid in _TEXTUAL_OIDS:
                self.connection.adapters.register_loader(oid, _Utf8Loader)

    async def run(self, statement: str) -> None:
        await self.connection.execute(statement.encode())

    async def rows(self, query: str, *parameters: object) -> list[Any]:
        """Run a query and return its rows as named tuples."""
        cursor = self.connection.cursor(row_factory=namedtuple_row)
        await cursor.execute(query.encode(), parameters or None)
        return await cursor.fetchall()

    async def row(self, query: str, *parameters: object) -> Any:
        return next(iter(await self.rows(query, *parameters)), None)

    async def value(self, query: str, *parameters: object) -> Any:
        row = await self.row(query, *parameters)
        return None if row is None else row[0]

    async def texts(self, query: str, *parameters: object) -> tuple[list[Column], list[Row]]:
        """Run a query and return its columns and rows in PostgreSQL's text format, as in the replication
        stream."""
        cursor = await self.connection.execute(query.encode(), parameters or None)
        result = cursor.pgresult
        assert result is not None
        fields, text = range(result.nfields), result.get_value
        columns = [Column(cast(bytes, result.fname(field)).decode(), result.ftype(field)) for field in fields]
        return columns, [[text(row, field) for field in fields] for row in range(result.ntuples)]

    async def derived_types(self, oids: Collection[int]) -> dict[int, DerivedType]:
        """Return the domain and array types among `oids` and, recursively, among their base types."""
        rows = await self.rows(_DERIVED_TYPES, list(oids))
        return {row.oid: DerivedType(row.base, row.delimiter) for row in rows}

    def remember_types(self, types: Iterable[StoredType]) -> None:
        """Cache these type definitions, so that their values can be converted even after the types are
        dropped."""
        self._remembered_types |= {oid: DerivedType(base, delimiter) for oid, base, delimiter in types}

    async def infer_type(self, named: TypeName) -> None:
        """Infer how to convert values of a PostgreSQL type that has been dropped and is no longer in the
        catalog. Only the type's name from the replication stream is left to go by. Does nothing if the type
        still exists or is already known."""
        if named.oid in self._remembered_types or named.oid in self._readings:
            return
        if dropped := await self.row(_DROPPED_TYPE, named.oid, named.schema or "pg_catalog", named.name):
            if dropped.base:
                self._remembered_types[named.oid] = DerivedType(dropped.base, None)
            elif named.name.startswith("_"):
                self._remembered_types[named.oid] = DerivedType(_TEXT_OID, ",")

    async def readings(self, columns: Sequence[Column]) -> dict[str, Reading]:
        if unknown := [each.type_oid for each in columns if each.type_oid not in self._readings]:
            bases = [each.base for each in self._remembered_types.values()]
            derived = self._remembered_types | await self.derived_types(unknown + bases)
            money_scale = await self.value("select scale(0::money::numeric)")
            types = Types(derived, money_scale, keeps_padding=self._keeps_padding)
            self._readings.update({oid: types.reading(oid) for oid in unknown})
        return {name: self._readings[oid].modified(modifier) for name, oid, modifier in columns}


class Server:
    """Opens connections to PostgreSQL. They share an application name, which identifies the connector's
    sessions."""

    def __init__(self, dsn: str, application: str) -> None:
        try:
            given = conninfo_to_dict(dsn)
        except psycopg.ProgrammingError:
            # libpq's message quotes the string, which may hold the password.
            raise Refused("dsn is not a connection string such as postgresql://user@host/database") from None
        options = [
            str(given.get("options", "")),
            *(f"-c {name}={value}" for name, value in _SESSION_SETTINGS.items()),
        ]
        fixed = {"options": " ".join(options), "client_encoding": "UTF8", "application_name": application}
        self._conninfo = make_conninfo("", **{**CONNECTION_DEFAULTS, **given, **fixed})
        self.has_several_hosts = "," in str(given.get("host") or given.get("hostaddr"))
        self.keeps_padding = False
        """Whether the connections that are opened from now on read `char(n)` with its spaces."""
        self._open: set[LimitedAsyncConnection] = set()

    def limit_silence(self, limit_s: float) -> None:
        """Give every open connection this limit, also for the query that it is waiting for."""
        for connection in self._open:
            connection.silence_limit_s = limit_s

    @asynccontextmanager
    async def connect(
        self, silence_limit_s: float | None = None, /, **parameters: str
    ) -> AsyncIterator[Database]:
        connection = await LimitedAsyncConnection.connect(
            make_conninfo(self._conninfo, **parameters),
            autocommit=True,
            prepare_threshold=None,
            cursor_factory=psycopg.AsyncRawCursor,
        )
        connection.silence_limit_s = silence_limit_s
        self._open.add(connection)
        try:
            database = Database(connection, keeps_padding=self.keeps_padding)
            await database.configure()
            yield database
        finally:
            self._open.remove(connection)
            await connection.close()


@contextmanager
def translated_errors() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        if error.sqlstate is None and LOGIN_REFUSED.search(str(error)):
            raise SetupError(f"cannot log in to PostgreSQL; check dsn: {error}") from error
        raise Unavailable(f"PostgreSQL: {error}") from error
