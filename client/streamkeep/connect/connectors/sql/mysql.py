"""Describes, creates and writes tables in MySQL and MariaDB.

Rows are updated or else inserted, as in the portable dialect. ON DUPLICATE KEY UPDATE would overwrite the row
of another key if the record collided with it in any unique index.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, cast

import sqlalchemy as sa
from sqlalchemy.dialects import mysql

from streamkeep.connect import Refused, Rejected
from streamkeep.connect.connectors.sql.dialect import Dialect
from streamkeep.connect.connectors.sql.mysql_columns import Declaration, typed
from streamkeep.connect.connectors.sql.rows import Run, Table

_IS_TABLE = "table_schema = coalesce(:schema, database()) and table_name = :name"
_COLUMNS = f"""
select column_name, cast(data_type as char), character_octet_length, numeric_scale, datetime_precision,
    collation_name, extra
from information_schema.columns where {_IS_TABLE}
"""
_ENGINE_WITHOUT_TRANSACTIONS = f"""
select engine from information_schema.tables join information_schema.engines using (engine)
where {_IS_TABLE} and transactions = 'NO'
"""
_DEFAULT_COLLATION = f"""
select coalesce((select table_collation from information_schema.tables where {_IS_TABLE}),
    default_collation_name)
from information_schema.schemata where schema_name = coalesce(:schema, database())
"""
_UTC_OFFSET = sa.text("""
select timestampdiff(minute, moment, convert_tz(moment, '+00:00', :zone))
from (select utc_timestamp() - interval :months_ago month as moment) given
""")
_SET_SESSION = sa.text("set time_zone = :zone, sql_mode = :modes")
_MAX_OFFSET_MINUTES = 13 * 60
"""MariaDB accepts no greater offset as a session's zone."""
_STRICT_MODES = frozenset({"STRICT_ALL_TABLES", "STRICT_TRANS_TABLES"})
_NO_DEFAULT_WARNING = 1364
_MAX_KEY_CHARACTERS = 768
"""An InnoDB index takes 3,072 bytes, and utf8mb4 needs four for each character."""
_NUMBER_CHARACTERS = 2
_DECIMAL_CHARACTERS = 8


class _Session(NamedTuple):
    zone: str
    modes: frozenset[str]


@dataclass(frozen=True)
class _MysqlTable(Table):
    declarations: Mapping[str, Declaration]
    zone: str
    """The time zone in which the server must read the converted values."""


class MysqlDialect(Dialect):
    """Stores each value as the record has it or rejects it, whatever the server's zone and `sql_mode`."""

    def describe(self, name: str) -> Table | None:
        if (table := super().describe(name)) is None:
            return None
        declarations = {row[0]: Declaration._make(row) for row in self._about(name, _COLUMNS)}
        primary = tuple(map(self._unescaped, table.key))
        key = self._settings.key_of(name) or primary
        zone, zone_name = self._zone_for(declarations, key)
        columns = {
            each: typed(column, declarations[each], self._settings, is_key=each in key + primary, zone=zone)
            for each, column in zip(map(self._unescaped, table.columns), table.columns.values(), strict=True)
        }
        return _MysqlTable(name, columns, primary, declarations, zone_name)

    def _unescaped(self, name: str) -> str:
        """SQLAlchemy takes a column's name from SHOW CREATE TABLE, and leaves the quotes in it doubled."""
        quote = self._connection.dialect.identifier_preparer.final_quote
        return name.replace(2 * quote, quote)

    def missing_for_offsets(self) -> list[str]:
        # An offset that is not rolled back would skip the records of a failed write.
        name = self._settings.offsets_table
        return [self._to_innodb(name)] if self._about(name, _ENGINE_WITHOUT_TRANSACTIONS).scalar() else []

    def review(self, table: Table, was_written: Callable[[], bool]) -> dict[str, str | None]:
        own = cast(_MysqlTable, table)
        return {
            f"collation:{table.name}": self._collation_notice(own),
            f"engine:{table.name}": self._engine_notice(table.name),
            f"zone:{table.name}": self._zone_notice(own, was_written),
        }

    def adapt_new_columns(self, name: str, columns: Sequence[sa.Column[Any]], key: Sequence[str]) -> None:
        for column in columns:
            if column.name.endswith(" ") or max(column.name) > "\uffff":
                raise Rejected(f"the field {column.name!r} cannot be the name of a column")
        inherited = self._about(name, _DEFAULT_COLLATION).scalar() or ""
        text_keys = [
            each for each in columns if each.name in key and isinstance(each.type, sa.Text | sa.JSON)
        ]
        decimals = sum(each.name in key and type(each.type) is sa.Numeric for each in columns)
        others = len(key) - len(text_keys) - decimals
        room = _MAX_KEY_CHARACTERS - _DECIMAL_CHARACTERS * decimals - _NUMBER_CHARACTERS * others
        for column in text_keys:
            column.type = sa.String(room // len(text_keys), collation=self._exact_collation)
        for column in columns:
            if isinstance(column.type, sa.Text):
                column.type = mysql.LONGTEXT(charset=None if inherited.startswith("utf8mb4") else "utf8mb4")

    def create(self, table: sa.Table) -> None:
        table.dialect_options[self._connection.dialect.name].update(engine="InnoDB", row_format="DYNAMIC")
        super().create(table)

    def write(self, table: Table, runs: Sequence[Run]) -> None:
        self._set_session(table, is_strict=True)
        super().write(table, runs)

    def _as_stored(self, table: Table, name: str, value: object) -> object:
        rounding = cast(_MysqlTable, table).declarations[name].rounding_type
        return sa.func.convert(value, sa.literal_column(rounding)) if rounding else value

    def _insert_rows(
        self, table: Table, run: Run, insert: sa.Insert, rows: Sequence[dict[str, object]]
    ) -> None:
        if self._initial_session.modes & _STRICT_MODES or table.can_insert(run.columns):
            super()._insert_rows(table, run, insert, rows)
            return
        # Tables on a server that is not strict can rely on it to fill the columns that have no default.
        self._set_session(table, is_strict=False)
        for row in rows:
            self._connection.execute(insert, row)
            for level, code, message in self._connection.exec_driver_sql("show warnings").all():
                if level != "Note" and code != _NO_DEFAULT_WARNING:
                    raise Rejected(f"the record does not fit the table {table.name}: {message}")
        self._set_session(table, is_strict=True)

    @property
    def _initial_session(self) -> _Session:
        """What the server and the URL had set on this connection before the sink changed it."""
        known = self._connection.info
        if _Session not in known:
            zone, modes = self._connection.exec_driver_sql("select @@time_zone, @@sql_mode").one()
            known[_Session] = _Session(zone, frozenset(filter(None, modes.split(","))))
        return cast(_Session, known[_Session])

    def _set_session(self, table: Table, *, is_strict: bool) -> None:
        own = cast(_MysqlTable, table)
        modes = self._initial_session.modes - {"EMPTY_STRING_IS_NULL"}
        if is_strict:
            modes |= _STRICT_MODES
        if any(own.declarations[name].is_auto_increment for name in table.key):
            modes |= {"NO_AUTO_VALUE_ON_ZERO"}
        self._connection.execute(_SET_SESSION, {"zone": own.zone, "modes": ",".join(sorted(modes))})

    def _zone_for(
        self, declarations: Mapping[str, Declaration], key: Sequence[str]
    ) -> tuple[datetime.tzinfo, str]:
        """Return the zone to convert TIMESTAMP values to, and the session's zone for writing them.

        Both are normally the server's present offset. A named zone repeats an hour every year, and UTC would
        change what NOW() gives the table's defaults and triggers.
        """
        timestamps = {name for name, each in declarations.items() if each.type == "timestamp"}
        is_in_key = self._settings.mode == "upsert" and timestamps.intersection(key)
        chosen = self._settings.timestamp_zone or ("server" if is_in_key else "utc")
        if not timestamps or chosen == "server":
            return datetime.UTC, self._initial_session.zone
        minutes = min(self._utc_offset_minutes(), _MAX_OFFSET_MINUTES)
        name = f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}:{abs(minutes) % 60:02}"
        return datetime.timezone(datetime.timedelta(minutes=minutes)), name

    def _utc_offset_minutes(self, months_ago: int = 0) -> int:
        values = {"zone": self._initial_session.zone, "months_ago": months_ago}
        return int(self._connection.execute(_UTC_OFFSET, values).scalar_one())

    def _zone_notice(self, table: _MysqlTable, was_written: Callable[[], bool]) -> str | None:
        """Correct keys would miss or replace shifted rows, and only the user knows whether there are any."""
        columns = [name for name in table.key if table.declarations[name].type == "timestamp"]
        if self._settings.timestamp_zone or not columns or not any(map(self._utc_offset_minutes, (0, 4, 8))):
            return None
        problem = (
            f"the key of the table {table.name} has the TIMESTAMP column {columns[0]!r}, and the server's "
            "time zone is not UTC"
        )
        if not was_written():
            raise Refused(
                f'{problem}. Set timestamp_zone = "utc", unless Streamkeep 0.6.0 or earlier wrote rows to '
                'it. Their times are shifted by the zone\'s offset, and only "server" finds them'
            )
        return (
            f"{problem}. The sink has stored times that are shifted by the zone's offset, and continues to, "
            "so that records still find their rows. Stop the sink, correct the rows or write them again, and "
            'set timestamp_zone = "utc"; or set it to "server" to keep them'
        )

    def _collation_notice(self, table: _MysqlTable) -> str | None:
        declared = (table.declarations[name] for name in table.key)
        merging = [
            f"the {each.merged_keys} of {each.name!r} ({each.type}, with the collation {each.collation})"
            for each in declared
            if each.merged_keys
        ]
        if not merging:
            return None
        return (
            f"in the table {table.name}, records replace or delete each other's rows if their keys differ "
            f"only in {' or '.join(merging)}. Use VARCHAR with COLLATE {self._exact_collation} for text in "
            "the key, or dismiss this notice if no keys differ in that way"
        )

    def _engine_notice(self, name: str) -> str | None:
        if not (engine := self._about(name, _ENGINE_WITHOUT_TRANSACTIONS).scalar()):
            return None
        return (
            f"the table {name} uses the engine {engine}, which has no transactions, so a failed write or a "
            f"rejected record can repeat rows, and a crash can lose them. Run: {self._to_innodb(name)}"
        )

    def _to_innodb(self, name: str) -> str:
        quoted = ".".join(f"`{each.replace('`', '``')}`" for each in (self._schema, name) if each)
        return f"ALTER TABLE {quoted} ENGINE = InnoDB;"

    @property
    def _exact_collation(self) -> str:
        """Unlike these, utf8mb4_bin ignores trailing spaces."""
        is_mariadb = cast(mysql.base.MySQLDialect, self._connection.dialect).is_mariadb
        return "utf8mb4_nopad_bin" if is_mariadb else "utf8mb4_0900_bin"

    def _about(self, name: str, query: str) -> sa.Result[Any]:
        return self._connection.execute(sa.text(query), {"schema": self._schema, "name": name})
