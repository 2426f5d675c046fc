"""The types that describe a table and its partitions, as read from PostgreSQL's system catalog. No I/O."""

from __future__ import annotations

from msgspec import Struct

from streamkeep.connect.connectors.postgres.offset import Attribute, Heap, KeyColumn
from streamkeep.connect.connectors.postgres.settings import TableName


class Index(Struct, frozen=True):
    """A unique index that PostgreSQL would accept as a table's replica identity. `is_identity` says whether
    it was chosen with REPLICA IDENTITY USING INDEX.
    """

    name: str
    is_primary: bool
    is_identity: bool
    columns: tuple[KeyColumn, ...]

    @property
    def column_names(self) -> set[str]:
        return {column.name for column in self.columns}


class Member(Struct, frozen=True):
    """A PostgreSQL table, or one of its partitions or subpartitions, as the system catalog describes it."""

    oid: int
    name: TableName
    kind: str
    """`pg_class.relkind`: `r` holds rows, `p` is partitioned, and `f` is foreign."""
    persistence: str
    identity: str
    """`pg_class.relreplident`: `d` for default, `n` for nothing, `f` for full, or `i` for an index."""
    indexes: tuple[Index, ...]
    """The unique indexes of this table or partition that could be its replica identity, primary key first."""
    stored_generated: frozenset[str]
    virtual_generated: frozenset[str]
    filenode: int
    attachment: int
    """A number that changes when this PostgreSQL partition or one of its parents is detached and
    reattached.
    """
    was_attached: bool
    """Whether this partition was added with ATTACH PARTITION. If not, all its rows were written while it was
    part of the table."""
    is_default: bool
    """Whether this partition or one of its parents is a default partition."""
    filled: frozenset[str]
    """The columns that were added with a default for the existing rows, since the last rewrite."""

    @property
    def heap(self) -> Heap:
        return Heap(self.oid, self.filenode, self.attachment)

    @property
    def generated(self) -> frozenset[str]:
        return self.stored_generated | self.virtual_generated

    @property
    def key_index(self) -> Index | None:
        by_choice = self.identity == "i"
        return next((i for i in self.indexes if (i.is_identity if by_choice else i.is_primary)), None)


class Column(Struct, frozen=True):
    version: int
    """The id of the transaction that last altered the column."""
    type_oid: int
    labels: tuple[str, ...]
    """The labels of the column's enum type, each with its oid. Empty for other types."""
    hidden_schema: str | None
    """The schema of the column's type, if the connector's role may not use that schema."""


class Definition(Struct, frozen=True):
    """A table's partitions and columns, the connector's privileges on it, and whether it is published."""

    members: tuple[Member, ...]
    """The table itself, followed by all its partitions."""
    columns: dict[str, Column]
    attributes: tuple[Attribute, ...]
    last_number: int
    """The highest number of any column, including dropped ones."""
    ancestors: tuple[TableName, ...]
    """The partitioned tables of which this table is a partition."""
    children: tuple[TableName, ...]
    """The tables that inherit from this table and are not partitions."""
    server_version: int
    role: str
    may_use_schema: bool
    may_select: bool
    has_policies: bool
    membership: int
    """The oid of the catalog row that adds this table to the publication, or 0 if there is none."""
    is_covered: bool
    """Whether the connector's publication includes the table by name, by schema, or through FOR ALL TABLES.
    """
    coverage: str
    """A string that identifies how the publication includes the table.

    If it changes, the table may have been unpublished for a while, and changes may have been missed.
    """
    publishes_generated: bool

    @property
    def root(self) -> Member:
        return self.members[0]

    @property
    def leaves(self) -> list[Member]:
        """Return the table or partitions that store rows, leaving out partitioned and foreign ones."""
        return [member for member in self.members if member.kind == "r"]

    @property
    def key(self) -> tuple[KeyColumn, ...]:
        return index.columns if (index := self.root.key_index) else ()
