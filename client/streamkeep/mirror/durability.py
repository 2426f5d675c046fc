"""Compares how many disks protect a topic and its mirror or restored copy. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

FEWER_REPLICAS: Final = Kind(
    "fewer-replicas",
    Severity.WARNING,
    "the copies of {topics} have fewer replicas than the originals: {ours} instead of {theirs}; unless that "
    "is intended, run `streamctl topic alter TOPIC --replication-factor {theirs}` in the destination",
)
"""A mirror has fewer replicas than its source.

Unless that is intended, run the message's `topic alter` in the destination.
"""

FEWER_INSYNC_REPLICAS: Final = Kind(
    "fewer-insync-replicas",
    Severity.WARNING,
    "the copies of {topics} need fewer in-sync replicas for a write than the originals: {ours} instead of "
    "{theirs}; unless that is intended, run `streamctl topic alter TOPIC --set min_insync_replicas={theirs}` "
    "in the destination, with at least as many replicas",
)
"""A mirror has a lower `min_insync_replicas` than its source.

Unless that is intended, run the message's `topic alter` in the destination.
"""

KINDS: Final = (FEWER_REPLICAS, FEWER_INSYNC_REPLICAS)


class Durability(NamedTuple):
    """A topic's replication factor and its `min_insync_replicas`. 0 means that a backup did not record it."""

    replicas: int = 0
    min_insync_replicas: int = 0

    @property
    def required(self) -> int:
        """How many replicas have every acknowledged record."""
        return min(self.min_insync_replicas, self.replicas or self.min_insync_replicas)


def durability_of(topic: TopicInfo) -> Durability:
    """Return that of the topic's weakest partition, as it will be when its replicas have finished moving."""
    return Durability(
        min((len(each.replicas) - len(each.removing_replicas) for each in topic.partitions), default=0),
        next((int(each.value) for each in topic.settings if each.name == "min_insync_replicas"), 0),
    )


def weakenings(topic: str, original: Durability, copy: Durability) -> Iterator[Finding]:
    """Yield a warning for each number that is lower in the copy. A standby may be smaller on purpose."""
    if copy.replicas < original.replicas:
        yield FEWER_REPLICAS(topic=topic, theirs=original.replicas, ours=copy.replicas)
    if copy.required < original.required:
        yield FEWER_INSYNC_REPLICAS(topic=topic, theirs=original.required, ours=copy.required)
