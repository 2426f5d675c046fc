"""Creates the `sql` sink's SQLAlchemy engine, and classifies database errors as caused either by a record or
by the database.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.util import find_spec
from typing import Any, cast

import psycopg
import sqlalchemy as sa
from sqlalchemy.engine.interfaces import DBAPIConnection

from streamkeep.connect import Refused, Rejected, Unavailable
from streamkeep.connect.connectors.postgres.database import CONNECTION_DEFAULTS, LOGIN_REFUSED
from streamkeep.connect.connectors.postgres.silence import LimitedConnection, SilentServerError
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.errors import TooSlow
from streamkeep.connect.policy import Policy

# The timeouts keep a writer that has lost its connection from locking its offset row forever.
_TRANSACTION_SETTINGS = {
    "idle_in_transaction_session_timeout": "30s",
    "lock_timeout": "60s",
    "timezone": "UTC",
}
# The SQLSTATEs that a single row can cause: bad data, a constraint, a view's check option, a value too large
# for an index, and RAISE in a trigger.
_ROW_SQLSTATES = ("22", "23", "44", "54", "P0001")
# Those of statement_timeout and transaction_timeout.
_TIMEOUT_SQLSTATES = ("57014", "25P04")

MYSQL_NAMES = ("mysql", "mariadb")
# MySQL's drivers have no common way to report a SQLSTATE, and its SQLSTATE is often the general HY000.
_MYSQL_ROW_ERRORS = {
    *(1264, 1265, 1292, 1366, 1367, 1406, 1416, 1690, 3140, 3157),  # A value does not suit its column.
    *(1267, 1300, 3854, 3988),  # A character is not in the column's character set.
    *(1364, 1369, 1644, 3819, 4025),  # A missing value, a view's check option, SIGNAL, or a constraint.
}
_MYSQL_LOGIN_ERRORS = (1045, 1698)
_MARIADB_TIMEOUT_ERROR = 1969
_MYSQL_LOST_CONNECTION = 2013
_SILENCE = "the database did not answer in time (see 'timeout_s')"


def create_engine(text: str, policy: Policy, timeout_s: int = Settings.timeout_s) -> sa.Engine:
    try:
        url = sa.make_url(text)
    except (sa.exc.ArgumentError, ValueError):
        raise Refused(
            "url is not a URL such as postgresql://user@host/database or sqlite:///file.db"
        ) from None
    if url.get_backend_name() in ("postgres", "postgresql"):
        return _postgresql_engine(url, timeout_s)
    if url.get_backend_name() == "sqlite":
        if not url.database or url.database == ":memory:":
            raise Refused("url names no file; write sqlite:///relative.db or sqlite:////absolute.db")
        # A `file:` URI can name a path in other ways, so the worker must allow access to all files.
        policy.checked_file("/" if "uri" in url.query else url.database)
    try:
        if url.get_backend_name() in MYSQL_NAMES:
            return _mysql_engine(url, policy, timeout_s)
        return sa.create_engine(url, hide_parameters=True, pool_pre_ping=True)
    except (ImportError, sa.exc.ArgumentError) as error:
        raise Refused(f"cannot use a {url.drivername} URL; is its driver installed? {error}") from error


def _postgresql_engine(url: sa.URL, timeout_s: int) -> sa.Engine:
    """Create a PostgreSQL engine that keeps no session state, so that it works behind a pooler such as
    PgBouncer. A pooler refuses startup options, and may run each transaction on a different server
    connection, which has neither our settings nor our prepared statements."""
    query = {**CONNECTION_DEFAULTS, **url.query, "client_encoding": "utf8"}
    engine = sa.create_engine(
        url.set(drivername="postgresql+psycopg", query=query),
        connect_args={"prepare_threshold": None},
        hide_parameters=True,
        pool_pre_ping=True,
    )
    own_options = str(url.query.get("options", "")).lower()
    settings = "; ".join(
        f"set local {name} = '{value}'"
        for name, value in _TRANSACTION_SETTINGS.items()
        if f"{name}=" not in own_options
    )

    @sa.event.listens_for(engine, "do_connect")
    def connect(_dialect: object, _record: object, arguments: Any, options: Any) -> LimitedConnection:
        connection = LimitedConnection.connect(*arguments, **options)
        connection.silence_limit_s = timeout_s
        connection.connect_again = lambda: LimitedConnection.connect(*arguments, **options)
        return connection

    @sa.event.listens_for(engine, "begin")
    def configure(connection: sa.Connection) -> None:
        cast(psycopg.Connection[Any], connection.connection.driver_connection).execute(settings)

    return engine


def _mysql_engine(url: sa.URL, policy: Policy, timeout_s: int) -> sa.Engine:
    if "local_infile" in url.query:
        policy.checked_file("/")  # The server could then ask the driver for any file.
    if url.drivername in MYSQL_NAMES and find_spec("MySQLdb") is None:  # SQLAlchemy's default driver.
        url = url.set(drivername=f"{url.drivername}+pymysql")
    if url.get_driver_name() in ("pymysql", "mysqldb"):
        timeouts = dict.fromkeys(("read_timeout", "write_timeout"), str(timeout_s))
        url = url.set(query={**timeouts, **url.query})
    engine = sa.create_engine(url, hide_parameters=True, pool_pre_ping=True)
    sa.event.listen(engine, "connect", _configure_mysql)
    return engine


def _configure_mysql(connection: DBAPIConnection, _: object) -> None:
    with closing(connection.cursor()) as cursor:
        # A writer that is cut off must release its offset row, and an ALTER that waits blocks all readers.
        cursor.execute("set wait_timeout = 60, lock_wait_timeout = 60")
        cursor.execute("select @@log_bin and @@binlog_format = 'STATEMENT'")
        [(logs_statements,)] = cursor.fetchall()
        if not logs_statements:
            # Otherwise an UPDATE that finds no row locks a gap, and tasks that share a table deadlock.
            cursor.execute("set session transaction isolation level read committed")


@contextmanager
def without_timeout(connection: sa.Connection) -> Iterator[None]:
    """Let statements take any time. An ALTER that rewrites a large table would otherwise never finish."""
    driver = connection.connection.driver_connection
    # PyMySQL reads this attribute before each packet, and has no public way to change it.
    name = {"psycopg": "silence_limit_s", "pymysql": "_read_timeout"}.get(connection.dialect.driver)
    if name is None:
        yield
        return
    timeout_s = getattr(driver, name)
    setattr(driver, name, None)
    try:
        yield
    finally:
        setattr(driver, name, timeout_s)


def _mysql_error_number(cause: BaseException | None) -> object:
    """Return the server's error number if the error comes from a driver for MySQL, and otherwise None."""
    if cause is None or not any(name in type(cause).__module__.lower() for name in MYSQL_NAMES):
        return None
    return getattr(cause, "errno", None) or next(iter(cause.args), None)


@contextmanager
def translated_errors() -> Iterator[None]:
    try:
        yield
    except (sa.exc.DBAPIError, psycopg.Error) as error:
        cause = _driver_error(error)
        if _mysql_error_number(cause) in _MYSQL_LOGIN_ERRORS or (
            isinstance(cause, psycopg.OperationalError)
            and not cause.sqlstate
            and LOGIN_REFUSED.search(str(cause))
        ):
            raise Refused(f"cannot log in to the database; check url: {cause}") from error
        if _mysql_error_number(cause) == _MARIADB_TIMEOUT_ERROR:
            raise TooSlow(f"the database failed: {cause}") from error
        if _follows_silence(error):
            raise Unavailable(_SILENCE) from error
        if timeout := _timeout_behind(error):
            raise TooSlow(f"the database failed: {timeout}") from error
        raise Unavailable(f"the database failed: {cause}") from error


def _follows_silence(error: BaseException | None) -> bool:
    """The connection is closed after the timeout, so the error of the rollback can hide it."""
    while error is not None and not isinstance(error, SilentServerError | TimeoutError):
        error = error.__context__
    return error is not None


def _timeout_behind(error: BaseException | None) -> BaseException | None:
    """transaction_timeout closes the connection, so the error of the rollback can hide it."""
    while error is not None and getattr(error, "sqlstate", None) not in _TIMEOUT_SQLSTATES:
        error = error.__context__
    return error


@contextmanager
def rejecting_bad_rows(hint: str = "") -> Iterator[None]:
    try:
        yield
    except (sa.exc.DBAPIError, psycopg.Error) as error:
        if _follows_silence(error):
            raise TooSlow(_SILENCE) from error  # The server may only need longer for this many rows.
        cause = _driver_error(error)
        if _mysql_error_number(cause) == _MYSQL_LOST_CONNECTION and "pymysql" not in type(cause).__module__:
            # Unlike PyMySQL, mysqlclient reports its timeout like any other lost connection.
            raise TooSlow(f"the database failed, or did not answer within 'timeout_s': {cause}") from error
        sqlstate = getattr(cause, "sqlstate", None) or ""
        if (
            sqlstate.startswith(_ROW_SQLSTATES)
            or _mysql_error_number(cause) in _MYSQL_ROW_ERRORS
            or isinstance(error, sa.exc.DataError | sa.exc.IntegrityError | psycopg.DataError)
        ):
            raise Rejected(f"the record does not fit its table: {cause}{hint}") from error
        raise


def _driver_error(error: Exception) -> BaseException | None:
    return error.orig if isinstance(error, sa.exc.DBAPIError) else error
