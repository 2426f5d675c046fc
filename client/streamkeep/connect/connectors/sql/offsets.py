"""The database table in which the `sql` sink stores the next offset of each partition."""

from __future__ import annotations

from collections.abc import Collection, Container

import sqlalchemy as sa

from streamkeep.connect import Context, Partition, Range, Refused, Unavailable

_RESET = "reset:"
"""Precedes the former id of a connector whose inserted rows may still be in their tables."""


class OffsetTable:
    def __init__(self, schema: str | None, name: str, context: Context) -> None:
        self._context = context
        self.table = sa.Table(
            name,
            sa.MetaData(schema),
            sa.Column("connector_id", sa.String(64), primary_key=True),
            sa.Column("topic_id", sa.String(64), primary_key=True),
            sa.Column("partition_number", sa.Integer, primary_key=True, autoincrement=False),
            sa.Column("next_offset", sa.BigInteger, nullable=False),
            sa.Column("connector", sa.String(255), nullable=False),
            sa.Column("topic", sa.String(255), nullable=False),
        )

    def require_columns(self, columns: Container[str]) -> None:
        if missing := [column.name for column in self.table.columns if column.name not in columns]:
            raise Refused(
                f"offsets_table: the table {self.table.name} has no column {missing[0]}; "
                "name a table that does not exist yet, and the sink creates it"
            )

    def read(self, connection: sa.Connection, partition: Partition) -> int:
        """Return the partition's stored offset. If it has none, insert a row with offset 0 for `advance` to
        update."""
        key = self._key(partition)
        stored: int | None = connection.scalar(
            sa.select(self.table.c.next_offset).filter_by(**key).with_for_update()
        )
        if stored is None:
            row = {**key, "next_offset": 0, "connector": self._context.name, "topic": partition.topic}
            connection.execute(self.table.insert(), row)
        return stored or 0

    def refuse_namesake(self, connection: sa.Connection, partition: Partition) -> None:
        """Raise Refused if this connector is new to the topic, but one of its name has written from it."""
        of_topic = self.table.select().filter_by(connector=self._context.name, topic_id=partition.topic_id)
        rows = connection.execute(of_topic).all()
        if any(row.connector_id == self._context.id for row in rows):
            return
        if not (others := sorted({row.connector_id for row in rows if row.next_offset > 0})):
            return
        # The table does not tell which of several wrote last.
        other, choice = others[0], ""
        if len(others) > 1:
            other, choice = "ID", f", where ID is the one of {', '.join(others)} that wrote last"
        raise Refused(
            f"another connector named '{self._context.name}' has written rows from {partition.topic}, "
            "as when a sink was created or reset after a failover's restore point. To continue after "
            f"them, run: UPDATE {self.table.fullname} SET connector_id = '{self._context.id}' WHERE "
            f"connector_id = '{other}' AND topic_id = '{partition.topic_id}'{choice}. To insert them again, "
            "delete those offsets instead"
        )

    def read_all(self, connection: sa.Connection) -> dict[tuple[str, int], int]:
        """Return the connector's offsets by topic id and partition, without locking them."""
        if not sa.inspect(connection).has_table(self.table.name, self.table.schema):
            return {}
        rows = connection.execute(self.table.select().filter_by(connector_id=self._context.id))
        return {(row.topic_id, row.partition_number): row.next_offset for row in rows}

    def written_topics(self, connection: sa.Connection) -> set[str]:
        """Return the topics from which the connector has written, under their routed names."""
        if not sa.inspect(connection).has_table(self.table.name, self.table.schema):
            return set()
        columns = self.table.c
        own = sa.select(columns.topic).where(
            columns.connector_id == self._context.id, columns.next_offset > 0
        )
        return set(map(self._context.routed, connection.scalars(own.distinct())))

    def advance(self, connection: sa.Connection, span: Range) -> None:
        """Move the stored offset from `span.start` to `span.end`, or raise Unavailable if it has another
        value. The row stays locked until the transaction ends, so only one writer can succeed."""
        update = self.table.update().filter_by(**self._key(span.partition), next_offset=span.start)
        if connection.execute(update.values(next_offset=span.end)).rowcount != 1:
            topic, number, _ = span.partition
            raise Unavailable(
                f"another writer has moved the stored offset of {topic}-{number} from {span.start}"
            )

    def delete(self, connection: sa.Connection, *, leaves_marks: bool) -> None:
        """With `leaves_marks`, the partitions from which the connector has written remain for `marks`."""
        if sa.inspect(connection).has_table(self.table.name, self.table.schema):
            own = self.table.c.connector_id == self._context.id
            if leaves_marks:
                written = self.table.update().where(own, self.table.c.next_offset > 0)
                connection.execute(written.values(connector_id=_RESET + self._context.id, next_offset=0))
            connection.execute(self.table.delete().where(own))

    def marks(self, connection: sa.Connection) -> dict[str, str]:
        """Return the topics, by id, from which the connector had inserted rows before it was reset."""
        rows = connection.execute(self.table.select().where(self._is_mark()))
        return {row.topic_id: row.topic for row in rows}

    def has_other_writer(self, connection: sa.Connection, partition: Partition) -> bool:
        """Return whether a connector with another id has written from the partition's topic, to any table."""
        columns = self.table.c
        has_written = (columns.next_offset > 0) | columns.connector_id.startswith(_RESET)
        others = self.table.select().where(
            columns.connector_id != self._context.id, columns.topic_id == partition.topic_id, has_written
        )
        return connection.execute(others.limit(1)).first() is not None

    def delete_marks(self, connection: sa.Connection, topic_ids: Collection[str]) -> None:
        connection.execute(self.table.delete().where(self._is_mark(), self.table.c.topic_id.in_(topic_ids)))

    def _is_mark(self) -> sa.ColumnElement[bool]:
        return (self.table.c.connector == self._context.name) & self.table.c.connector_id.startswith(_RESET)

    def _key(self, partition: Partition) -> dict[str, object]:
        return {
            "connector_id": self._context.id,
            "topic_id": partition.topic_id,
            "partition_number": partition.number,
        }
