"""Keeps a Kafka connection's read positions between its Fetch requests, and wakes the one that waits."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from streamkeep_broker.kafka.fetch_state.sessions import Key
from streamkeep_broker.log.read import ReadCursor
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import AutoResetEvent

READER_LIFETIME_REQUESTS: Final = 128
"""A connection drops its read position in a partition after this many consecutive Fetch requests omit it."""


class Reader:
    """A Kafka connection's read position in one partition.

    The position is valid for as long as this reader is registered with the partition.
    """

    __slots__ = (
        "_readers",
        "cursor",
        "deferred_offset",
        "directory",
        "error",
        "idle_as",
        "last_served",
        "partition",
        "request_number",
    )

    def __init__(self, readers: ConnectionReaders, partition: Partition) -> None:
        self._readers = readers
        self.partition = partition
        self.directory = str(partition.log.path.parent)
        """The log directory, as a key that is cheaper to look up than a path."""
        self.cursor = ReadCursor()
        self.deferred_offset: int | None = None
        """Where a batch is waiting for memory. Later requests do not read it again until there is some."""
        self.error: StreamkeepError | None = None
        self.idle_as: Key | None = None
        """The partition's key in the connection's fetch session, while the session's requests skip it."""
        self.request_number = 0
        """The number of the connection's last Fetch request that included the partition."""
        self.last_served = (0, 0, 0)
        """The last Fetch request that returned records of the partition, their size, and their place in it.

        No two served partitions tie, so the order of the next request's reads is known before it arrives.
        """

    def moved(self) -> None:
        if self.idle_as is not None:
            self._readers.woken.append(self.idle_as)
            self.idle_as = None
            self._readers.changed.set()
        elif self.request_number == self._readers.request_number:
            self._readers.changed.set()

    def ended(self, error: StreamkeepError) -> None:
        self.error = error
        self._readers.forget(self)
        self.moved()

    def image_changed(self) -> None:
        """Ignore a metadata change, because the next Fetch request looks at all its partitions again."""


class ConnectionReaders:
    """The partition readers of one Kafka connection, which serves one Fetch request at a time."""

    def __init__(self) -> None:
        self.changed = AutoResetEvent()
        self.request_number = 0
        self.woken: list[Key] = []
        """The idle partitions of the fetch session that have changed."""
        self._readers: dict[Partition, Reader] = {}

    def begin_request(self, idle: Container[Key | None]) -> None:
        """Count a request, and drop the readers that are neither in use nor `idle` in the fetch session."""
        self.request_number += 1
        if self.request_number % READER_LIFETIME_REQUESTS == 0:
            for reader in list(self._readers.values()):
                is_old = reader.request_number < self.request_number - READER_LIFETIME_REQUESTS
                if is_old and reader.idle_as not in idle:
                    self.forget(reader)

    def take_woken(self) -> list[Key]:
        woken, self.woken = self.woken, []
        return woken

    def of(self, partition: Partition) -> Reader:
        """Return this connection's reader for the partition, creating it if needed.

        New records in the partition will then wake the Fetch request that is in progress.
        """
        reader = self._readers.get(partition)
        if reader is None:
            reader = self._readers[partition] = Reader(self, partition)
            partition.add_reader(reader)
        reader.request_number = self.request_number
        return reader

    def forget(self, reader: Reader) -> None:
        reader.partition.remove_reader(reader)
        del self._readers[reader.partition]

    def close(self) -> None:
        for reader in list(self._readers.values()):
            self.forget(reader)
