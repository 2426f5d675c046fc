"""The interface through which a mirror link reads its source cluster, whether that is Streamkeep or Apache
Kafka.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from typing import NamedTuple, Protocol

from streamkeep.admin.users import ExportedUsers
from streamkeep.mirror.companions import Selection
from streamkeep.mirror.durability import Durability
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.image.access import Acl
from streamkeep_proto.v1.metadata_pb2 import DeletionHold, GapHistory
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


class SourceTopic(NamedTuple):
    """A topic of the source cluster."""

    name: str
    topic_id: bytes
    """The topic's 16-byte id, or empty if the source has no topic ids (Kafka before 2.8)."""
    origin_id: bytes
    partitions: int
    settings: Mapping[str, str]
    """The settings that differ from the built-in defaults, under Streamkeep's names."""
    unmapped_settings: Sequence[str] = ()
    """Kafka settings that have no counterpart in Streamkeep, as NAME=VALUE."""
    is_writable: bool = True
    problem: str = ""
    """Why the topic cannot be read now, or "". Restore points leave it out, so that the others continue."""
    mirror_of: str = ""
    """The id of the cluster from which this topic is copied, if it is a mirror itself."""
    generation: int = 0
    """How many times a failover or a switchover has moved the topic's writers to another cluster."""
    is_rebuilt: bool = False
    """Whether it has only the settings that a rebuild of the cluster's metadata has given it."""
    durability: Durability = Durability()
    hold: DeletionHold = DeletionHold()
    gaps: GapHistory | None = None
    refuses_uploads: bool = False
    """Whether the topic itself, and not a default of its cluster, says `tier=off`."""

    @property
    def is_frozen(self) -> bool:
        """Whether a switchover or a failback has closed the topic to writes."""
        return not self.is_writable and not self.mirror_of


class SourceCluster(NamedTuple):
    """The source's cluster id, and the topics that a link selects, by name."""

    cluster_id: str
    topics: Mapping[str, SourceTopic]
    hides_schemas: bool = False
    """Whether the source has a schema registry whose topic ACLs hide, as a rule for the topic `*` does."""


class SourcePartition(NamedTuple):
    """One partition of a source topic, with the expected ids of its topic and cluster. They reveal that the
    topic was recreated or that the address now leads to another cluster.
    """

    topic_partition: TopicPartition
    topic_id: bytes
    cluster_id: str


class Reader(Protocol):
    """Reads one source partition in the background."""

    leader_epoch: int
    """The epoch of the source's leader from which the reader fetches."""

    def take(self) -> list[Chunk]:
        """Return the chunks that have arrived, in order, which may be none.

        If the read has failed and no chunks remain, raise its error. OffsetOutOfRangeError means that the
        source does not have the requested offset, or has a different leader epoch there.
        """
        ...

    def release(self, size_bytes: int) -> None:
        """Report that the caller no longer holds this many bytes of frames, so that more can be fetched."""
        ...

    def close(self) -> None:
        """Stop reading, and release all frames."""
        ...


class Source(Protocol):
    """The cluster from which a mirror link copies. Every method raises StreamkeepError if it fails."""

    async def describe(self) -> SourceCluster:
        """Return the cluster id, and the topics that the link selects."""
        ...

    async def take_point(self, topics: Collection[SourceTopic]) -> RestorePoint:
        """Take a restore point: a consistent snapshot of these topics' end offsets and of the committed
        offsets of the groups that the link copies.
        """
        ...

    async def selection(self, topics: Set[str], staying: Set[str], groups: Collection[str], /) -> Selection:
        """Describe a move of `topics` and `groups`, which leaves out the link's topics in `staying`, and all
        that the link did not select at the last `describe`.
        """
        ...

    async def active_groups(self, groups: Collection[str]) -> list[str]:
        """Return those of the groups that have members."""
        ...

    async def list_acls(self) -> list[Acl]:
        """Return all ACLs."""

    async def wide_stars(self) -> frozenset[Acl]:
        """Return the ACLs for the topic `*` that also allow something on the source's own topics."""
        ...

    async def password_ids(self) -> dict[str, bytes]:
        """Return the users that have passwords, each with the id of its password, or b"" if unknown."""
        ...

    async def export_users(self) -> ExportedUsers:
        """Return the users with their verifiers, except for super users."""
        ...

    async def read(
        self, partition: SourcePartition, offset: int, *, last_epoch: int, wake: Callable[[], None]
    ) -> Reader:
        """Start reading at `offset`. `last_epoch` is the epoch of the record before it, or 0 if unknown.
        `wake` is called whenever the reader has chunks or has failed."""
        ...

    async def log_start(self, partition: SourcePartition) -> int:
        """Return the partition's log start offset."""
        ...

    async def offset_at(self, partition: SourcePartition, time_ms: int) -> int | None:
        """Return the offset of the first record whose timestamp is at least `time_ms`, if there is one."""
        ...

    async def epoch_end(self, partition: SourcePartition, epoch: int) -> tuple[int, int]:
        """Return the partition's greatest leader epoch up to `epoch`, and the offset at which it ends."""
        ...

    async def compacted_end(self, partition: SourcePartition) -> tuple[int, int]:
        """Return the partition's current leader epoch, and the offset up to which that leader has compacted
        its log.
        """
        ...

    async def aclose(self) -> None:
        """Stop all readers, and release what the source has opened."""
        ...
