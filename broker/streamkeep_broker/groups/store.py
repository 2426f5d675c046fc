"""The storage for the groups of one `__consumer_offsets` partition, and the broker settings that they use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from random import Random

from streamkeep_broker.groups.group import Group, Groups
from streamkeep_broker.groups.records import Change, to_record
from streamkeep_broker.groups.topics import Topics
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.hosting.store import Record, ShardLog, Store
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_common.errors import UnknownGroupError
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Clock

BATCH_BYTES = MIB
"""The size at which a write of group records is split into another batch.

A crash may lose the later batches of such a write.
"""


AbortTransaction = Callable[[str, bytes], Awaitable[None]]
"""Aborts a producer's open transaction, given its transactional id and incarnation id, and waits for that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupEnvironment:
    """The broker's settings and facilities that groups depend on."""

    topics: Topics
    clock: Clock
    rng: Random
    retention_clock: RetentionClock
    session_timeout_ms: int
    grace_ms: int
    offset_retention_ms: int
    has_lease: Callable[[], bool]
    """Returns whether this broker's lease from the cluster's active coordinator is still valid.

    While it is, no other broker can have taken over this broker's partitions.
    """
    takeover_s: Callable[[], float]
    """Returns for how many seconds after an election a partition's old leader may still act as its leader."""
    abort_transaction: AbortTransaction
    peers: Peers
    on_failure: Callable[[Exception], None]
    share_delivery_limit: int = 5


class GroupStore(Store):
    """Holds the groups of one `__consumer_offsets` partition and writes their changes to its log.

    `on_change` is called for each change that `write` has applied.
    """

    def __init__(self, log: ShardLog, *, on_change: Callable[[Change], None]) -> None:
        super().__init__(log)
        self.groups = Groups()
        self._on_change = on_change

    def existing(self, name: str) -> Group:
        """Return the group, or raise UnknownGroupError."""
        group = self.groups.get(name)
        if group is None:
            raise UnknownGroupError(f"there is no group {name}")
        return group

    def existing_or_empty(self, name: str) -> Group:
        """Return the group, or an empty one that will exist once a change to it is written."""
        return self.groups.get(name) or Group(name)

    def write(self, changes: Iterable[Change]) -> None:
        """Append the changes to the log, in one or more batches, and apply them to the groups in memory.

        If appending a batch raises StreamkeepError, the earlier batches stay applied, and the rest is
        dropped.
        """
        for batch, records in _batches(changes):
            self._write_batch(batch, records)

    def write_together(self, changes: list[Change]) -> None:
        """Like `write`, in one batch, so that all of the changes take effect or none."""
        self._write_batch(changes, list(map(to_record, changes)))

    def _write_batch(self, batch: list[Change], records: list[Record]) -> None:
        self.append(records)
        self.groups.apply(batch)
        for change in batch:
            self._on_change(change)


def _batches(changes: Iterable[Change]) -> Iterator[tuple[list[Change], list[Record]]]:
    """Split the changes into batches, and yield each with its serialized records."""
    batch: list[Change] = []
    records: list[Record] = []
    size = 0
    for change in changes:
        key, value = to_record(change)
        batch.append(change)
        records.append((key, value))
        size += len(key) + len(value or b"")
        if size >= BATCH_BYTES:
            yield batch, records
            batch, records, size = [], [], 0
    if batch:
        yield batch, records
