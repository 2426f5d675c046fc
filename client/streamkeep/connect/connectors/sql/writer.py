"""Runs the `sql` sink's database transactions, and creates or extends its tables. Every call blocks."""

from __future__ import annotations

import json
import logging
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import sqlalchemy as sa

from streamkeep.connect import Context, Partition, Range, Record, Refused, Rejected, Unavailable
from streamkeep.connect.connectors.sql.dialect import Dialect
from streamkeep.connect.connectors.sql.engine import (
    MYSQL_NAMES,
    create_engine,
    rejecting_bad_rows,
    without_timeout,
)
from streamkeep.connect.connectors.sql.fitting import (
    fitted,
    for_new_table,
    record_type_of,
    split_columns,
    taken_column,
    unfilled_columns,
    with_record_type,
    with_written_names,
)
from streamkeep.connect.connectors.sql.keys import in_quotes, other_row_key, wider_key
from streamkeep.connect.connectors.sql.member_names import MemberNames
from streamkeep.connect.connectors.sql.mysql import MysqlDialect
from streamkeep.connect.connectors.sql.new_columns import abandoned_columns, new_columns
from streamkeep.connect.connectors.sql.offsets import OffsetTable
from streamkeep.connect.connectors.sql.postgresql import PostgresDialect
from streamkeep.connect.connectors.sql.reading import READERS, TableReader
from streamkeep.connect.connectors.sql.rounding import reject_rounded
from streamkeep.connect.connectors.sql.rows import (
    NULL,
    Entry,
    NeedsAlteration,
    Run,
    Table,
    binary_key_hint,
    is_quoted,
    key_fields,
    parse,
    plan_runs,
    reject_confused_strings,
    untouched_columns,
)
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.sqlite import SqliteDialect
from streamkeep.connect.errors import rewrite_advice, split_field
from streamkeep.connect.records import are_rows

log = logging.getLogger(__name__)

_DIALECTS: dict[str, type[Dialect]] = {
    "postgresql": PostgresDialect,
    "sqlite": SqliteDialect,
    **dict.fromkeys(MYSQL_NAMES, MysqlDialect),
}
_PRIVILEGES = {"upsert": ("SELECT", "INSERT", "UPDATE", "DELETE"), "insert": ("SELECT", "INSERT")}


class Writer:
    """Writes batches of records to their tables, in one transaction with the sink's offsets."""

    def __init__(self, settings: Settings, context: Context) -> None:
        self._settings = settings
        self._engine = create_engine(settings.url, context.policy, settings.timeout_s)
        self._offsets = OffsetTable(settings.schema, settings.offsets_table, context)
        self._topics: set[str] = set()
        self._unfilled: set[tuple[str, str, str]] = set()
        self._without_quotes: set[str] = set()
        """The tables that were found to have no key in quotes."""
        self._whole: set[tuple[str, str, str]] = set()
        """Each table and pair of columns that a late alias has joined, and that were found to agree."""
        self._member_names = MemberNames(context.name)
        self._record_types: dict[str, set[str]] = defaultdict(set)
        """By table."""
        self._context = context
        self._begun: set[str] = set()
        """The tables that have existed, or whose topics the connector had read before this run."""
        self.notices: dict[str, str | None] = {}
        """The notices that the caller has yet to post, by subject. None withdraws one."""

    def close(self) -> None:
        self._engine.dispose()

    def check(self, topics: Sequence[str] = ()) -> None:
        """Raise Unavailable or Refused if the database is not set up for writing these topics. If grants or
        indexes are missing, the message lists all the SQL that an administrator must run.
        """
        settings = self._settings
        self.admit(topics)
        names = sorted(set(map(settings.table_of, topics))) if "{" in settings.table else [settings.table]
        if self._is_new_file():
            for name in names:
                self._key(name, ())
            return
        with self._engine.connect() as connection:
            connection.begin()
            offsets = self._missing_for(connection, settings.offsets_table)
            _require([*offsets, *(each for name in names for each in self._missing_for(connection, name))])

    def admit(self, topics: Iterable[str]) -> None:
        """Raise Refused if one of these topics would share its table with another, through a placeholder.

        Topics that the connector has already merged get only a warning, because stopping would not undo that.
        """
        if (known := self._topics.union(topics)) == self._topics:
            return
        shared = self._settings.shared_tables(known, ignores_case=self._engine.name != "postgresql")
        written = self._written_topics() if shared else set()
        for table, own in shared.items():
            problem = (
                f'table = "{self._settings.table}" gives the topics {" and ".join(own)} the same table, '
                f"{table}, in which their rows can replace each other. Give each topic a name of its own, "
                'with "{topic}" or a `route` transform; to merge them on purpose, route them to one name'
            )
            if len(written.intersection(own)) < 2:
                raise Refused(problem)
            log.warning("%s", problem)
        self._topics = known

    def _written_topics(self) -> set[str]:
        if self._is_new_file():
            return set()
        with self._engine.begin() as connection:
            return self._offsets.written_topics(connection)

    def stored_offset(self, partition: Partition, *, may_repeat: bool = False) -> int:
        with self._engine.begin() as connection:
            if self._look_up_offsets(connection) is None:
                with without_timeout(connection):
                    self._dialect(connection).create(self._offsets.table)
            _require(self._dialect(connection).missing_for_offsets())
            if may_repeat:
                self._offsets.refuse_namesake(connection, partition)
            offset = self._offsets.read(connection, partition)
        if offset:
            self._begun.add(self._table_of(partition.topic))
        elif self._settings.mode == "insert":
            self._check_reset(partition)
        return offset

    def _table_of(self, topic: str) -> str:
        return self._settings.table_of(self._context.routed(topic))

    def _check_reset(self, partition: Partition) -> None:
        """Raise Refused if the table may have rows that the sink inserted before a reset or a new name."""
        name = self._table_of(partition.topic)
        # The table is read first, because another task deletes the marks before it inserts a row.
        has_rows = self._settings.on_second_copy == "stop" and self.has_rows(name)
        with self._engine.begin() as connection:
            marks = self._offsets.marks(connection).items()
            topic_ids = [topic_id for topic_id, topic in marks if self._table_of(topic) == name]
            if topic_ids and not has_rows:
                self._offsets.delete_marks(connection, topic_ids)
            elif partition.topic_id in topic_ids or (
                has_rows and self._follows_another(connection, partition)
            ):
                raise Refused(
                    f"the sink is new or was reset, and rows from {partition.topic} were written to this "
                    f"database before. To replace them, empty the table {name}, provided that the sink's "
                    "topics still have all its rows. If that table has none of them, or repeats are "
                    'harmless, set `on_second_copy = "append"` for one run'
                )

    def _follows_another(self, connection: sa.Connection, partition: Partition) -> bool:
        """A new name or a reset by force leaves no marks, but the offsets of the earlier id remain."""
        written = map(self._settings.table_of, self._offsets.written_topics(connection))
        is_new = self._table_of(partition.topic) not in written
        return is_new and self._offsets.has_other_writer(connection, partition)

    def open_reader(self, name: str) -> TableReader | None:
        """Open a reader of the table for `verify`, which the caller must close. Return None if `auto_create`
        has yet to create the table."""
        if self._engine.name not in READERS or self._settings.mode != "upsert":
            raise Refused('verify supports only PostgreSQL and SQLite tables with mode = "upsert"')
        if self._is_new_file():
            raise Unavailable(f"{self._engine.url.database} does not exist")
        with self._engine.begin() as connection:
            table = self._dialect(connection).describe(name)
        if table is None:
            if self._settings.auto_create:
                return None
            raise Unavailable(f"the table {name} does not exist")
        keyed = self._keyed(table)
        return READERS[self._engine.name](self._engine.connect(), self._settings.schema, keyed, self._offsets)

    def with_member_names(
        self, table: Table, entries: Sequence[Entry], records: Sequence[Record]
    ) -> list[Entry]:
        """For `verify`, give the members of documents the names that `write` would."""

        def has_member(name: str, column: str, path: str) -> bool:
            with self._engine.begin() as connection:
                return self._dialect(connection).has_member(name, column, path)

        return self._member_names.fitted(table, entries, records, has_member)

    def has_rows(self, name: str) -> bool:
        query = sa.select(sa.literal(1)).select_from(sa.table(name, schema=self._settings.schema)).limit(1)
        with self._engine.begin() as connection:
            return bool(self._dialect(connection).describe(name) and connection.scalar(query))

    def delete_offsets(self) -> None:
        with self._engine.begin() as connection:
            self._offsets.delete(connection, leaves_marks=self._settings.mode == "insert")

    def stored_offsets(self) -> dict[tuple[str, int], int]:
        """Return the sink's offsets by topic id and partition."""
        with self._engine.begin() as connection:
            return self._offsets.read_all(connection)

    def write(self, span: Range, records: Sequence[Record], earlier: Sequence[Record] | None = None) -> None:
        """Raises NeedsEarlierRecordsError, before it writes a row, if it cannot do without `earlier`."""
        topics = {record.topic for record in records}
        self.admit(topics)  # Only now are the names known that a custom transform gives.
        with self._engine.connect() as connection:
            # Tables are created and altered in a separate transaction, because DDL commits in some databases.
            with connection.begin() as changes:
                names = sorted(set(map(self._settings.table_of, topics)))
                try:
                    plans = [self._plan(connection, name, records, earlier) for name in names]
                except NeedsAlteration:  # Any other bad record leaves no column behind.
                    changes.commit()
                    raise
            hint = binary_key_hint(record.key for record in records if record.value is None)
            with rejecting_bad_rows(hint), connection.begin():
                self._offsets.advance(connection, span)
                for table, runs in filter(None, plans):
                    self._dialect(connection).write(table, runs)

    def _missing_for(self, connection: sa.Connection, name: str) -> list[str]:
        settings, dialect = self._settings, self._dialect(connection)
        is_offsets = name == settings.offsets_table
        may_create = is_offsets or settings.auto_create
        if grants := self._missing_grants(connection, name, may_create=may_create):
            return grants
        table = self._look_up(connection, name, may_create=may_create)
        if table is None:
            if not is_offsets:
                self._key(name, ())
            return []
        if is_offsets:
            self._offsets.require_columns(table.columns)
        else:
            table = self._keyed(table)
            self._review(connection, table)
        adds_columns = settings.auto_create and not is_offsets
        missing = dialect.missing_setup(table) + dialect.missing_for_some_records(
            table, adds_columns=adds_columns
        )
        if is_offsets:
            missing += dialect.missing_for_offsets()
        if table.key:
            missing += dialect.missing_for_deletes(table)
        if not missing:
            dialect.dry_run(table)
        return missing

    def _plan(
        self,
        connection: sa.Connection,
        name: str,
        records: Sequence[Record],
        earlier: Sequence[Record] | None,
    ) -> tuple[Table, list[Run]] | None:
        """Return the description of the table `name` and the rows to write to it.

        With `auto_create`, the table is first created or given new columns. Return None if it still does not
        exist, because all its records are tombstones.
        """
        # A transform can route one partition to several tables, so skip the records for other tables.
        topics = {
            topic for topic in {record.topic for record in records} if self._settings.table_of(topic) == name
        }
        entries = [
            parse(index, record, self._settings)
            for index, record in enumerate(records)
            if record.topic in topics
        ]
        table = self._look_up_target(connection, name)
        if self._settings.schema_registry:
            entries = self._fitted(connection, name, table, entries, records)
        if self._settings.auto_create and self._extend(
            connection, name, table, entries, records, earlier=earlier
        ):
            if table is None and name in self._begun:
                self._notice_recreated(name)
            table = self._look_up_target(connection, name)
        if table is None:
            return None  # The table does not exist yet, and the records are all tombstones.
        self._begun.add(name)
        table = self._with_room_for_null(connection, self._keyed(table), entries)
        self._review(connection, table)
        self._notice_other_key(table, entries, records)
        self._check_quotes(connection, table, in_quotes(table, entries), records)
        dialect = self._dialect(connection)
        _require(dialect.missing_setup(table))
        if table.key and any(entry.fields is None for entry in entries):
            _require(dialect.missing_for_deletes(table))
        dialect.reject_changed_types(table, entries, records)
        if self._settings.schema_registry:
            reject_confused_strings(table, entries, records)
        runs = plan_runs(table, entries, self._settings)
        reject_rounded(table, entries, records, self._settings)
        if entries and are_rows([records[entries[0].position]]):
            self._notice_untouched_columns(table, runs)
        return table, runs

    def _with_room_for_null(self, connection: sa.Connection, table: Table, entries: Sequence[Entry]) -> Table:
        """A primary key is better for replication and most tools, so it stays until a NULL group comes."""
        if not self._settings.auto_create or table.allows_null_key:
            return table
        keys = (each.key for each in entries if each.key and NULL in each.key)
        if any(NULL in key_fields(key, table.key, self._settings).values() for key in keys):
            with without_timeout(connection):
                return self._dialect(connection).allow_null_key(table)
        return table

    def _review(self, connection: sa.Connection, table: Table) -> None:
        def was_written() -> bool:
            return table.name in map(self._settings.table_of, self._offsets.written_topics(connection))

        self.notices |= self._dialect(connection).review(table, was_written)

    def _notice_recreated(self, name: str) -> None:
        self.notices[f"table:{name}"] = (
            f"the table {name} was missing, and is created without the rows of the records that the sink had "
            f"already read. To write them again, {rewrite_advice(self._context.name)}"
        )

    def _notice_other_key(self, table: Table, entries: Sequence[Entry], records: Sequence[Record]) -> None:
        if columns := other_row_key(table, entries, records):
            self.notices[f"key:{table.name}"] = (
                f"rows are identified by {list(columns)}, but the table {table.name} has the key "
                f"{list(table.key)}, so it can keep outdated rows or lose current ones. Make the rows' key "
                "the table's primary key, or give it a unique index and set "
                f"key = {json.dumps(columns)}. To repair the rows, {rewrite_advice(self._context.name)}. "
                "Then dismiss this notice"
            )
        elif members := wider_key(table, entries, self._settings):
            self.notices[f"key:{table.name}"] = (
                f"records have the key {members}, but the table {table.name} has the key {list(table.key)}, "
                "so they can replace or delete each other's rows. Let the sink catch up, and give the "
                "records' key to the table, and to the setting `key` if it is set. Then have the source "
                "write all rows again (for `postgres`, with `connect recopy`), and dismiss this notice"
            )

    def _notice_untouched_columns(self, table: Table, runs: Sequence[Run]) -> None:
        """A row of Streams replaces the earlier one as a whole, but the column may be one of the user's."""
        for column in untouched_columns(table, runs):
            self.notices[f"column:{table.name}.{column}"] = (
                f"a row has no field for the column {column!r} of the table {table.name}, so the column "
                "keeps the value of the key's earlier row, which in a ranking is another member's. The sink "
                "does not erase it, because you may maintain it yourself. If you do, dismiss this notice. "
                "Otherwise drop the column, or give every row the field, with None where it has no value"
            )

    def _check_quotes(
        self, connection: sa.Connection, table: Table, quoted: Sequence[Entry], records: Sequence[Record]
    ) -> None:
        """Raise Refused if a key's quotes may be part of it, or if removing them would add second rows."""
        if self._settings.key_format != "auto":
            return
        for position, key, fields in quoted:
            if fields is not None and is_quoted(key, table, self._settings):
                record = records[position]
                raise Refused(
                    f"the key at offset {record.offset} of {record.topic} is in quotes. "
                    f'Set key_format = "json" to store it in the table {table.name} without them, or '
                    'key_format = "plain" if they belong to the key'
                )
        # Other keys are as the records have them, or were decoded by a schema, as in earlier releases.
        loses_quotes = any(each.key is not records[each.position].key for each in quoted)
        if not loses_quotes or table.name in self._without_quotes:
            return
        column = sa.table(table.name, sa.column(table.key[0]), schema=self._settings.schema).c[0]
        with without_timeout(connection):
            stored = connection.scalar(sa.select(column).where(column.like('"%"')).limit(1))
        if stored is not None:
            raise Refused(
                f"the table {table.name} has keys that were stored with their quotes, so keys without them "
                f"would add second rows. Remove the quotes from its column {table.key[0]!r}, or set "
                'key_format = "plain" to keep storing them'
            )
        self._without_quotes.add(table.name)

    def _fitted(
        self,
        connection: sa.Connection,
        name: str,
        table: Table | None,
        entries: Sequence[Entry],
        records: Sequence[Record],
    ) -> list[Entry]:
        """Fit records that a registry has decoded to the table's names."""
        if table is None:
            key = self._key(name, ())
            own = (for_new_table(key, each, records[each.position], self._settings) for each in entries)
            return [with_record_type(each, records[each.position]) for each in own]
        table, adds = self._keyed(table), self._settings.auto_create
        self._warn_of_unfilled_columns(table, entries, records)
        entries = self._member_names.fitted(table, entries, records, self._dialect(connection).has_member)
        entries = [fitted(table, each, records[each.position], adds_columns=adds) for each in entries]
        for split in {it for each in entries for it in split_columns(table, each, records[each.position])}:
            self._check_whole(connection, name, *split)
        if adds:
            self._reject_taken_columns(connection, table, entries, records)
            self._record_types[name].update(record_type_of(records[each.position]) for each in entries)
            if len(self._record_types[name] - {""}) > 1:  # The table may lack the column, and gets it now.
                entries = [with_record_type(each, records[each.position]) for each in entries]
        return [with_written_names(table, each, records[each.position]) for each in entries]

    def _check_whole(self, connection: sa.Connection, name: str, field: str, new: str, old: str) -> None:
        """Raise Refused if the column `old` has values of the field that the column `new` lacks."""
        if (name, new, old) in self._whole:
            return
        table = sa.table(name, sa.column(new), sa.column(old), schema=self._settings.schema)
        now, before = (sa.cast(each, sa.Text) for each in table.c)
        lacking = sa.select(before).where(before.is_not(None), before.is_distinct_from(now)).limit(1)
        with without_timeout(connection):
            is_split = connection.scalar(lacking) is not None
        if is_split:
            names = connection.dialect.identifier_preparer
            drop = f"ALTER TABLE {names.format_table(table)} DROP COLUMN {names.quote(old)};"
            advice = f" Or fill the column {new!r} yourself. In both cases, then run: {drop}"
            raise split_field(field, old, f"the table {name}", self._context.name, advice)
        self._whole.add((name, new, old))

    def _reject_taken_columns(
        self, connection: sa.Connection, table: Table, entries: Sequence[Entry], records: Sequence[Record]
    ) -> None:
        for entry in entries:
            if taken := taken_column(table, entry, records[entry.position]):
                field, column = taken
                names = connection.dialect.identifier_preparer
                target = names.format_table(sa.table(table.name, schema=self._settings.schema))
                raise Refused(
                    f"the column {column!r} of the table {table.name} has the values of the field {field!r}, "
                    "which was renamed, and a new field has taken that name. To keep the two apart, run: "
                    f"ALTER TABLE {target} RENAME COLUMN {names.quote(column)} TO {names.quote(field)};"
                )

    def _warn_of_unfilled_columns(
        self, table: Table, entries: Sequence[Entry], records: Sequence[Record]
    ) -> None:
        unfilled = {
            (table.name, *it)
            for each in entries
            for it in unfilled_columns(table, each, records[each.position])
        }
        for names in sorted(unfilled - self._unfilled):
            log.warning(
                "in the table %s, the field %r does not fill the column of its earlier name, %r, because a "
                "custom transform has seen only the new name; put a `rename` transform before that one",
                *names,
            )
        self._unfilled |= unfilled

    def _extend(
        self,
        connection: sa.Connection,
        name: str,
        table: Table | None,
        entries: Sequence[Entry],
        records: Sequence[Record],
        *,
        earlier: Sequence[Record] | None,
    ) -> bool:
        """Create the table or add columns to it, if the records need that. Return whether they did."""
        settings, dialect = self._settings, self._dialect(connection)
        key = () if table else self._key(name, ())
        rows = [
            (key_fields(record_key, key, settings) | fields if key else fields, records[position])
            for position, record_key, fields in entries
            if fields is not None
        ]
        columns = new_columns(self._engine.name, table or Table(name, {}, ()), rows, key)
        if not (columns if table else rows):
            return False
        dialect.adapt_new_columns(name, columns, key)
        if table and (gone := abandoned_columns(table, rows, [each.name for each in columns], earlier)):
            new, notes = columns[0].name, dialect.notes_for(name, columns)
            statements = [*_additions(connection, settings.schema, table, columns), *notes]
            # A guess among several could make the transform overwrite a column of the user's own.
            old, kept = " or ".join(map(repr, gone)), gone[0] if len(gone) == 1 else "OLD_NAME"
            raise Refused(
                f"the captured table has the column {new!r} but not {old}, so {old} in the table {name} "
                "would keep outdated values. If it was renamed, you can keep its name with a `rename` "
                f"transform that has `fields = {{ {json.dumps(new)} = {json.dumps(kept)} }}`. Otherwise drop "
                f"{old} once the sink has caught up, unless you fill it yourself, and now run: "
                + " ".join(f"{each};" for each in statements)
            )
        with without_timeout(connection):
            if table:
                for statement in _additions(connection, settings.schema, table, columns):
                    connection.exec_driver_sql(statement)
            else:
                dialect.create(_new_table(settings.schema, name, key, columns))
        dialect.note_new_columns(name, columns)
        return True

    def _key(self, name: str, primary_key: tuple[str, ...]) -> tuple[str, ...]:
        if self._settings.mode == "insert":
            return ()
        if key := self._settings.key_of(name) or primary_key:
            return key
        raise Refused(f'the table {name} has no primary key; set key = ["..."], or mode = "insert" to append')

    def _keyed(self, table: Table) -> Table:
        key = self._key(table.name, table.key)
        if unknown := [name for name in key if name not in table.columns or table.columns[name].is_generated]:
            raise Refused(f"key: the table {table.name} has no writable column {unknown[0]!r}")
        return replace(table, key=key)

    def _look_up_offsets(self, connection: sa.Connection) -> Table | None:
        return self._look_up(connection, self._settings.offsets_table, may_create=True)

    def _look_up_target(self, connection: sa.Connection, name: str) -> Table | None:
        return self._look_up(connection, name, may_create=self._settings.auto_create)

    def _look_up(self, connection: sa.Connection, name: str, *, may_create: bool) -> Table | None:
        _require(self._missing_grants(connection, name, may_create=may_create))
        table = self._dialect(connection).describe(name)
        if table is None and not may_create:
            raise Unavailable(f"the table {name} does not exist; create it, or set auto_create = true")
        return table

    def _missing_grants(self, connection: sa.Connection, name: str, *, may_create: bool) -> list[str]:
        if len(name.encode()) > connection.dialect.max_identifier_length:
            raise Refused(f"table: the name {name} is too long for the database")
        mode = "upsert" if name == self._settings.offsets_table else self._settings.mode
        dialect = self._dialect(connection)
        grants = dialect.missing_grants(name, _PRIVILEGES[mode])
        return grants + dialect.missing_grants(name, ["CREATE"]) if may_create else grants

    def _dialect(self, connection: sa.Connection) -> Dialect:
        kind = _DIALECTS.get(connection.dialect.name, Dialect)
        return kind(connection, self._settings)

    def _is_new_file(self) -> bool:
        """Return whether the database URL names a SQLite file that does not exist yet and that connecting
        would create. In that case, raises Unavailable unless `auto_create` is set.
        """
        path = Path(self._engine.url.database or "")
        if self._engine.name != "sqlite" or path.exists() or not os.access(path.parent, os.W_OK):
            return False
        if not self._settings.auto_create:
            raise Unavailable(f"{path} does not exist; create it, or set auto_create = true")
        return True


def _require(statements: Sequence[str]) -> None:
    if statements:
        lead = "the database is not set up for the sink; have an administrator run:"
        raise Unavailable("\n  ".join([lead, *dict.fromkeys(statements)]))


def _new_table(schema: str | None, name: str, key: Sequence[str], columns: list[sa.Column[Any]]) -> sa.Table:
    if not columns or not set(key) <= {column.name for column in columns}:
        raise Rejected(f"cannot create the table {name} from a record without {', '.join(key) or 'fields'}")
    return sa.Table(name, sa.MetaData(schema), *columns, sa.PrimaryKeyConstraint(*key))


def _additions(
    connection: sa.Connection, schema: str | None, table: Table, columns: list[sa.Column[Any]]
) -> Iterator[str]:
    additions = sa.Table(table.name, sa.MetaData(schema), *columns)
    target = connection.dialect.identifier_preparer.format_table(additions)
    for column in additions.columns:
        yield f"ALTER TABLE {target} ADD {sa.schema.CreateColumn(column).compile(connection)}"
