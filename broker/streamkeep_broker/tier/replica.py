"""What tiered storage needs from replication, which is the layer above it."""

from __future__ import annotations

from typing import Protocol

from streamkeep_broker.log.partition_log import PartitionLog


class Leadership(Protocol):
    """What a leader knows of its followers' logs."""

    @property
    def latest_follower_start(self) -> int: ...

    @property
    def expects_followers(self) -> bool: ...


class Replica(Protocol):
    """The parts of a `Partition` that tiered storage uses."""

    log: PartitionLog
    leader_epoch: int
    is_truncating: bool

    @property
    def leads(self) -> bool: ...

    @property
    def leadership(self) -> Leadership | None: ...

    def start_moved(self) -> None:
        """Tell the followers and readers that the partition's start has moved."""
        ...

    def wake_readers(self) -> None: ...
