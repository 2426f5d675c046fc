"""The settings of the `postgres` source, and the slot, publication and topic names derived from them."""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from streamkeep.connect import Context, Secret

_IDENTIFIER = r'"(?:[^"\0]|"")+"|[\w$]+'
_TABLE_NAME = re.compile(rf"(?:({_IDENTIFIER})\.)?({_IDENTIFIER})")


def quote(identifier: str) -> str:
    return '"' + identifier.replace('"', '""') + '"'


def quote_all(identifiers: Iterable[str]) -> str:
    return ", ".join(map(quote, identifiers))


class TableName(NamedTuple):
    """A table's schema and name, without quotes."""

    schema: str
    table: str

    @classmethod
    def parse(cls, text: str) -> TableName:
        found = _TABLE_NAME.fullmatch(text)
        if found is None:
            raise ValueError(f'tables: {text!r} is not a name such as public.orders or sales."Order Lines"')
        return cls(_unquote(found[1] or "public"), _unquote(found[2]))

    @property
    def label(self) -> str:
        """The name as it is written in `tables`, with quotes only where they are needed."""
        return ".".join(each if re.fullmatch(r"[a-z0-9_]+", each) else quote(each) for each in self)

    def __str__(self) -> str:
        """Return the schema-qualified name, quoted for SQL."""
        return f"{quote(self.schema)}.{quote(self.table)}"


@dataclass
class Settings:
    """The settings of the `postgres` source."""

    dsn: Secret
    """A libpq connection string or URL. For failover, list the primary and its standby."""
    tables: list[str]
    """The tables to replicate, written as in SQL. The default schema is `public`. If you add a table later,
    its existing rows are copied to its topic.
    """
    topic_prefix: str = ""
    """Topics are named `<prefix>.<schema>.<table>`. The default is the connector's name."""
    format: Literal["table", "debezium"] = "table"
    """`table` writes rows and tombstones to compacted topics; `debezium` writes Debezium's envelope."""
    initial_snapshot: bool = True
    """Whether the connector copies the tables' existing rows when it first starts."""
    on_truncate: Literal["snapshot", "ignore"] = "snapshot"
    """What to do after TRUNCATE: write tombstones and copy the table again, or leave the old rows in the
    topic."""
    on_removed_partition: Literal["keep", "delete"] | None = None
    """What to do when a partition of a table is dropped, detached or truncated: keep its rows in the topic,
    or write tombstones. Required for partitioned tables."""
    on_lost_slot: Literal["stop", "snapshot"] = "stop"
    """What to do if the replication slot has lost changes: stop, or create a new slot and copy all tables
    again."""
    slot: str = ""
    """A name for the replication slot, which the connector creates and drops. The default name is unique to
    the connector.
    """
    publication: str = ""
    """The name of an existing publication to use, which the connector never changes. By default, the
    connector creates and manages its own.
    """
    on_stale_copy: Literal["warn", "snapshot"] | None = None
    """What to do when a table's earlier records may no longer match its rows: post a notice, or copy that
    table again. Default: copy it if its columns changed, unless `initial_snapshot` is false, and post a
    notice if its topic was recreated or got more partitions."""

    def __post_init__(self) -> None:
        if not self.table_names():
            raise ValueError("tables: name at least one table")
        if not re.fullmatch(r"[a-z0-9_]{0,63}", self.slot):
            raise ValueError("slot: use at most 63 lower-case letters, digits and underscores")
        if not re.fullmatch(r"(?!__)[A-Za-z0-9._-]{0,100}", self.topic_prefix):
            raise ValueError("topic_prefix: use at most 100 letters, digits and . _ -, without a leading __")

    def keeps_removed_rows(self, *, is_partitioned: bool) -> bool:
        """Return whether the topic keeps rows that were removed by TRUNCATE or together with their
        partition."""
        return self.on_truncate == "ignore" or (is_partitioned and self.on_removed_partition != "delete")

    def repairs_stale_copy(self, *, is_altered: bool) -> bool:
        """Return whether a stale table is copied again unasked. `is_altered` says that its columns changed.

        A changed topic needs steps from the user before its repair. A user who has declined the first copy
        does not expect a migration to send the table's old rows.
        """
        if self.on_stale_copy is None:
            return is_altered and self.initial_snapshot
        return self.on_stale_copy == "snapshot"

    def table_names(self) -> list[TableName]:
        return [TableName.parse(text) for text in self.tables]


class Names:
    """The names of one connector's replication slot, publication, database sessions and topics."""

    def __init__(self, settings: Settings, context: Context) -> None:
        self.stem = f"streamkeep_{re.sub('[^a-z0-9]', '_', context.name.lower())[:32]}_"
        self.application = self.stem + context.id
        self.slot = settings.slot or self.application
        self.publication = settings.publication or self.application
        prefix = settings.topic_prefix or context.name
        self.topics = {".".join([prefix, *map(_topic_part, name)]): name for name in settings.table_names()}


def _unquote(identifier: str) -> str:
    if identifier.startswith('"'):
        return identifier[1:-1].replace('""', '"')
    return identifier.encode().lower().decode()  # PostgreSQL folds only ASCII letters.


def _topic_part(identifier: str) -> str:
    """Return the identifier with characters that are invalid in a topic name replaced. If any are, a checksum
    is appended so that different identifiers stay distinct."""
    safe = re.sub(r"[^A-Za-z0-9_-]", "_", identifier)
    return safe if safe == identifier else f"{safe}-{zlib.crc32(identifier.encode()):08x}"
