"""The interface through which a connector lets `streamctl connect verify` read its tables."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import ClassVar, NamedTuple, Protocol, TypeAlias, runtime_checkable

from streamkeep.connect.records import Record
from streamkeep.connect.settings.transforms import Transform
from streamkeep.connect.verification.ledger import Digest
from streamkeep.topic_partition import TopicPartition

Offsets: TypeAlias = Mapping[TopicPartition, int]
Rows: TypeAlias = Sequence[tuple[bytes, Digest]]


class Change(NamedTuple):
    """A topic record, with the key and hash of the database row that is expected to match it."""

    key: bytes
    digest: Digest
    record: Record


class ComparedTable(ABC):
    """A table and the topics that should hold the same rows, as `streamctl connect verify` reads them."""

    table_is_copy: ClassVar[bool]
    """True if the connector writes the table (a sink), and False if it reads the table (a source)."""
    name: str
    topics: Sequence[str]
    offsets: Offsets
    """The topic offsets that correspond to the table snapshot, set by `scan`.

    The snapshot reflects at least the records before these offsets.
    """
    notes: Sequence[str] = ()
    """Hints for the user on why the table may differ from the topic."""

    @abstractmethod
    def scan(self, ends: Offsets) -> AsyncGenerator[Rows]:
        """Yield the key and hash of every row in one snapshot of the table, and set `self.offsets` to the
        topic offsets that the snapshot reflects. `ends` are the topics' end offsets, read just before this
        call.
        """

    @abstractmethod
    async def changes(self, records: Sequence[Record]) -> Sequence[Change]:
        """Return the change that each record of one partition stands for: a row's key, and a hash of the
        row's values. The hashes must be comparable with those that `scan` computes from the table."""

    async def backlog(self) -> object | None:
        """Return None if the connector has caught up. Otherwise return a progress marker: any value that
        keeps changing while the connector advances.

        Caught up means that it has copied everything that existed at the last `scan` or, if there has been no
        scan, at the first call of this method.
        """
        return None


@runtime_checkable
class Verifiable(Protocol):
    """A connector that `verify` supports."""

    def compared_tables(
        self, topics: Sequence[str], transforms: Sequence[Transform]
    ) -> AsyncGenerator[ComparedTable]:
        """Yield a ComparedTable for each of the connector's tables. `topics` are the topics that a sink
        reads. This is called without `open`."""
