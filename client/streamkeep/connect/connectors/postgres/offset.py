"""The offset of the `postgres` source: its WAL position, and the state of each replicated table.

The offset is stored as JSON, so field names must not change. New fields may be added, because earlier
releases ignore them. Do not add elements to a tuple, because earlier releases could not read it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from streamkeep.connect.connectors.postgres.settings import TableName

JsonOffset: TypeAlias = dict[str, Any]
"""The source's offset in its stored form: one entry for the WAL position, and two for each topic.

A commit writes only the changed entries, so its size does not grow with the number of tables.
"""
POSITION = "position"
UNKNOWN = 0
CHAR_OID = 1042
"""The type `char(n)`, which pads its values with spaces and ignores them in comparisons."""
_HISTORY = "history"


class KeyColumn(NamedTuple):
    name: str
    type_oid: int
    cast: str
    """The column's type and collation as SQL. Casting a key's text to it makes it compare as in the table."""


class Table(Struct, frozen=True, omit_defaults=True):
    """The properties of a table that its topic's records depend on. If any changes, the table is copied
    again."""

    topic: str
    schema: str
    name: str
    oid: int
    membership: int
    """The oid of the table's entry in the publication, or 0 if the publication does not list the table by
    name. It changes if the table is removed and added again.
    """
    key: tuple[KeyColumn, ...]
    is_partitioned: bool
    has_generated_columns: bool = False
    """Whether the publication sends stored generated columns of this table."""

    @property
    def label(self) -> str:
        return TableName(self.schema, self.name).label


class Heap(NamedTuple):
    """Identifies the data file of a PostgreSQL table or partition, to detect when it is replaced.

    After a change that the connector saw in the replication stream, such as a TRUNCATE, `filenode` or
    `attachment` can be UNKNOWN until the catalog is next read.
    """

    oid: int
    filenode: int
    attachment: int


class StoredType(NamedTuple):
    """A PostgreSQL array or domain type, as saved in the connector's offset.

    `base` is the element type or underlying type. Only arrays have a `delimiter`.
    """

    oid: int
    base: int
    delimiter: str | None


class Fingerprint(Struct, frozen=True):
    """A summary of a table's catalog entries, kept to detect changes that the replication stream omits."""

    coverage: str
    key_versions: tuple[int, ...]
    key_labels: tuple[str, ...]
    heaps: tuple[Heap, ...]
    types: tuple[StoredType, ...]


class Captured(Struct, frozen=True, omit_defaults=True):
    """The replication state of one table whose changes are written to its topic."""

    table: Table
    copied_to: tuple[str, ...] | None = None
    """The key of the last row that was copied from the table to its topic, as one text per key column.

    It is () before the first row, and None once all rows are copied.
    """
    fingerprint: Fingerprint | None = None
    """The last known summary of the table's catalog entries.

    In an offset that an earlier release stored, it is None until the catalog is next read.
    """
    keeps_old_rows: bool = False
    """Whether the topic keeps the records of removed rows when the table is copied to it again."""
    streams_all: bool = False
    """Whether changes are also written for the rows that an unfinished copy has yet to reach, and that copy
    leaves those rows out. Readers that drop a second copy then miss no change."""


class Attribute(Struct, frozen=True, omit_defaults=True):
    """A table's column. Its `number` stays the same when it is renamed."""

    number: int
    name: str
    type_oid: int
    version: int
    """The id of the transaction that last altered the column."""
    type_parts: tuple[int, ...] = ()
    """A hash of each enum label, and of the fields of each composite type, within the column's type."""
    is_sent: bool = True
    """False for a generated column that the publication omits."""
    is_dropped: bool = False
    former_names: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        return self.name, *self.former_names


class Leaf(NamedTuple):
    """A table or partition that stores rows, and what is known about the records within its bounds.

    Those before `replaced_ms` may be of a removed or truncated partition. Those from `intact_ms` on are not.
    """

    heap: Heap
    replaced_ms: int
    intact_ms: int


class TopicShape(NamedTuple):
    id: str
    partitions: int


class History(Struct, frozen=True, omit_defaults=True):
    """What the connector knows about the records in a table's topic. Unlike `Captured`, it outlives a new
    copy and a new slot. Times are by the database's clock."""

    topic: str
    label: str
    oid: int
    shape: TopicShape
    columns: tuple[Attribute, ...]
    leaves: tuple[Leaf, ...]
    removed_ms: int
    """No partition has been removed or truncated since this time."""
    last_number: int = 0
    """The highest number that a column has had."""
    retired_names: tuple[str, ...] = ()
    """The names that only dropped or renamed columns have had. A sink's table keeps their values."""
    altered_lsn: int = 0
    """Changes before this position may have dropped columns, or the columns' former names."""
    causes: tuple[str, ...] = ()
    """Why the records may differ from the rows. Empty if they do not."""
    noticed_ms: int = 0
    is_altered: bool = False
    """Whether a change of columns is among the causes. Releases up to 0.8.0 do not set it, so the notices
    that they have posted start no copy."""
    copy: str = ""
    """The `copy` header of the latest copy's records. It stays the same when that copy is resumed."""
    is_emptied: bool = False
    """Whether the whole table was truncated or replaced, so that the next copy keeps no old row."""
    deletes_uncertain: bool = False
    """Whether the user has asked the next copy to keep only rows that are certainly of removed partitions."""


class Origin(Struct, frozen=True):
    """Identifies the server, timeline and database that an LSN belongs to."""

    system_id: str
    timeline: int
    database: str


class Offset(Struct, frozen=True, omit_defaults=True):
    """The position from which the source resumes, with the replication state of each table."""

    origin: Origin
    publication_oid: int
    format: str
    lsn: int
    """The WAL position from which to resume. Every transaction that committed before it has been written to
    the topics.
    """
    captured: tuple[Captured, ...] = ()
    piece: tuple[int, int] | None = None
    """The commit LSN of a large transaction that is only partly written, and how many of its changes are
    written.

    None if there is no such transaction.
    """
    histories: tuple[History, ...] = ()
    truncated: tuple[int, ...] = ()
    """The oids of the tables whose TRUNCATE is not in their histories yet."""
    keeps_padding: bool = True
    """Whether `char(n)` is written with its spaces, as releases up to 0.8.0 did. A connector that has done so
    continues to in all columns, because its rows would otherwise get second keys, and no longer join."""


def load_offset(entries: JsonOffset) -> Offset:
    captured = [entry for name, entry in entries.items() if name != POSITION and _HISTORY not in entry]
    histories = [entry[_HISTORY] for entry in entries.values() if _HISTORY in entry]
    offset = msgspec.convert({**entries[POSITION], "captured": captured, "histories": histories}, Offset)
    return offset if _may_have_char_columns(offset) else replace(offset, keeps_padding=False)


def _may_have_char_columns(offset: Offset) -> bool:
    """A table's types are known only if it has both a history and a fingerprint."""
    fingerprints = {each.table.topic: each.fingerprint for each in offset.captured}
    if not fingerprints or fingerprints.keys() != {each.topic for each in offset.histories}:
        return True
    oids = {column.type_oid for each in offset.histories for column in each.columns}
    for fingerprint in fingerprints.values():
        if fingerprint is None:
            return True
        oids.update(each.base for each in fingerprint.types)
    return CHAR_OID in oids


def changed_histories(before: Mapping[str, History], after: Mapping[str, History]) -> JsonOffset:
    """Return the entries that store the difference between two sets of histories, given by topic."""
    entries: JsonOffset = {f"{topic}:{_HISTORY}": None for topic in before.keys() - after.keys()}
    for topic, each in after.items():
        if each != before.get(topic):
            # Releases before 0.4 take it for a table that was removed, and delete it before it is outdated.
            table = Table(f"{topic}:{_HISTORY}", "", "", 0, 0, (), is_partitioned=False)
            entries[table.topic] = msgspec.to_builtins({"table": table, _HISTORY: each})
    return entries


def changed_entries(before: tuple[Captured, ...], offset: Offset) -> JsonOffset:
    """Return the parts of `offset` that need storing: the WAL position and the table states that changed.

    `before` holds the previous table states. A removed table maps to None.
    """
    entries = {POSITION: msgspec.to_builtins(replace(offset, captured=(), histories=()))}
    if before != offset.captured:
        old, new = set(before), set(offset.captured)
        entries |= {each.table.topic: None for each in old - new}
        entries |= {each.table.topic: msgspec.to_builtins(each) for each in new - old}
    return entries
