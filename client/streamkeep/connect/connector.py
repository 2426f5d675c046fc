"""The base classes of connectors."""

# ruff: noqa: ARG002 - default implementations ignore their arguments

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Annotated, ClassVar, Generic, NamedTuple, TypeAlias, TypeVar

from streamkeep.connect.context import Context
from streamkeep.connect.records import Batch, OffsetT, Partition, Range, Record, TopicSpec
from streamkeep_common.limits import MIB

EncodedT = TypeVar("EncodedT")

SECRET = "secret"  # noqa: S105 - a marker for Annotated
Secret: TypeAlias = Annotated[str, SECRET]
"""The type of a secret setting, whose value is never stored or shown."""


class Connector:
    """The base class of all connectors. A connector is a dataclass: its fields are its settings, and the
    docstring under a field is its help. `__post_init__` may raise ValueError for bad settings.

    After a failure the instance is closed and a new one is opened, so a connector needs no retry logic.
    """

    context: Context
    identity_settings: ClassVar[Sequence[str]] = ()
    """The names of the settings that identify a connector that is defined on the command line, without a
    file. `streamctl connect run` derives the connector's name from their values. If empty, all settings
    except secrets are used.
    """
    retired_settings: ClassVar[Sequence[str]] = ()
    """The names of settings that no longer exist. They are ignored, so that stored definitions still run."""

    async def open(self) -> None:
        """Acquire connections before reading or writing. By the time a source is opened, any earlier task
        that read the same input has been fenced and can no longer commit.
        """

    async def close(self) -> None:
        """Release what `open` acquired. Also called if `open` failed, but not after a crash."""

    async def check(self) -> None:
        """Raise an exception if the connector could not work, without changing anything. `streamctl connect
        check` calls this without calling `open`."""

    async def delete(self) -> None:
        """Remove the connector's state, such as a replication slot, from the external system. Called by
        `streamctl connect delete` and `offsets --reset` after the tasks have stopped, without `open`, and
        possibly more than once."""


class Source(Connector, ABC, Generic[OffsetT]):
    """A connector that writes records from an external system to topics.

    Delivery is exactly once, provided that the source can resume precisely from a stored offset. The `parts`
    method can split the input among several instances.
    """

    parallel_parts: ClassVar[int | None] = None
    """The maximum number of parts (see the `parts` method) that one task reads at a time. Do not set this if
    reading a part never ends, because the waiting parts would never be read.
    """
    incremental_offsets: ClassVar[bool] = False
    """Set this if the source's offset is a large dict, to store only the entries that change.

    Each batch's offset then lists only the changes, with None for a removed entry. The `stored` method
    receives such changes too, while `read` receives the whole dict.
    """

    async def parts(self) -> Sequence[str]:
        """Return the names of the parts: the units of input that can be read independently, each with its own
        offset, like source partitions in Kafka Connect. Called without `open`, and again every
        `poll_interval_s`.
        """
        return [""]

    @abstractmethod
    def read(self, part: str, offset: OffsetT | None) -> AsyncIterator[Batch[OffsetT]]:
        """Yield the batches of one part of the input, starting after `offset`. `offset` is the last committed
        offset, decoded from JSON, or None on the first run.

        If this method returns, it is called again after `poll_interval_s`. It may read ahead of what has been
        committed, and is suspended at a `yield` while writes to the cluster catch up.
        """

    async def stored(self, part: str, offset: OffsetT) -> None:
        """Called after everything up to `offset` has been committed, so that the source can, for example,
        acknowledge it to the external system.

        It is called once for each committed transaction, while `read` is running or after it has returned. A
        crash can skip the call.
        """

    async def initial_topics(self) -> Sequence[str]:
        """Return the topics to create after `open`, even if they get no records. Other topics are created on
        first use."""
        return []

    def topic_spec(self, topic: str) -> TopicSpec:
        """Return the configuration with which to create `topic` if it does not exist."""
        return TopicSpec()


class Batching(NamedTuple):
    """The limits on how much a sink buffers. A partition's records are written when they reach `max_records`
    or `max_bytes`, or have waited for `max_wait_s`. If all partitions together hold `buffer_bytes`, the
    largest buffer is written early.
    """

    max_records: int = 10_000
    max_bytes: int = 8 * MIB
    max_wait_s: float = 0
    buffer_bytes: int = 128 * MIB


class BaseSink(Connector, ABC):
    """The base class of all sinks. A sink gets one call at a time, with records of one partition in order."""

    def batching(self) -> Batching:
        """Return the limits on how much to buffer for one write. By default, records are written as they
        arrive. This is called before each poll, so the limits can change."""
        return Batching()


class Sink(BaseSink):
    """A connector that writes records from topics to an external system, at least once."""

    @abstractmethod
    async def write(self, records: Sequence[Record]) -> None:
        """Write the records, and return only when they are durable in the external system."""


class PlannedSink(BaseSink, Generic[EncodedT]):
    """The base class of exactly-once sinks for systems in which a write can safely be repeated under the same
    name, such as a file system.

    For each range of offsets, the runtime calls `encode`, commits its intent to write that range (the plan),
    calls `store`, and commits the range's end offset. After a crash it encodes and stores the same range
    again.

    Compaction or retention may have removed some of the range's records by then. Therefore derive file names
    from the range, never from its first record, and keep a file that already exists.
    """

    layout_settings: ClassVar[Sequence[str]] = ()
    """The settings that determine the names and contents of the files that this sink writes. When a write is
    repeated after a crash, these settings and the transforms have the values that they had in the first
    attempt. Other settings, such as credentials, always have their current values."""
    layout_version: ClassVar[int] = 0
    """Raise it when new code names files differently. When a write is repeated, `self.layout_version` is
    that of the first attempt."""

    async def check_start(self, starts: Mapping[Partition, int], *, is_moved: bool = False) -> None:
        """Raise Refused if the sink must not begin these partitions at these offsets. They are new to it,
        its offsets have been reset, or, with `is_moved`, a tool has moved its group."""

    @abstractmethod
    async def encode(self, span: Range, records: Sequence[Record]) -> EncodedT:
        """Convert a non-empty list of records into the data that will be passed to `store`. The conversion
        must be deterministic and free of side effects. This is the only method that may raise Rejected.
        """

    @abstractmethod
    async def store(self, span: Range, encoded: EncodedT) -> None:
        """Durably write `encoded`, which `encode` made from the records in the offset range `span`. If the
        sink writes files, each must appear whole or not at all."""

    async def without_stored(self, span: Range, encoded: EncodedT) -> EncodedT:
        """Return `encoded` without those of the records in `span` that the external system already has.

        This is called before `store` for records that a mirror copied from another cluster. After a failover
        the sink resumes at the restore point, but it may have stored later records from that cluster, in
        other ranges. By default, those records are stored again.
        """
        return encoded


class TransactionalSink(BaseSink):
    """A sink that writes exactly once to a system with transactions, by storing its offsets in that
    system."""

    @abstractmethod
    async def stored_offset(self, partition: Partition) -> int:
        """Return this connector's offset for `partition` as stored in the external system, or 0 if there is
        none.
        """

    @abstractmethod
    async def write_range(self, span: Range, records: Sequence[Record]) -> None:
        """Write the records and change the stored offset from `span.start` to `span.end`, in one transaction.
        `records` may be empty. Raise Unavailable if the stored offset is not `span.start`, and roll back on
        any error.
        """
