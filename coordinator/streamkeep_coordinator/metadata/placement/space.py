"""What the brokers' descriptions of their log directories say about room for more replicas. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.room import Room
from streamkeep_proto.v1.broker_pb2 import LogDir

LogDirs = Mapping[int, Sequence[LogDir]]
"""The log directories of the live brokers that have answered, by broker id."""


class Space:
    """The `room` on the brokers, and the sizes of the partitions that they lead."""

    def __init__(self, image: ClusterImage, dirs: LogDirs) -> None:
        # A broker hides its space from a caller that it does not know as a coordinator.
        known = {
            number: listed for number, listed in dirs.items() if any(each.total_bytes for each in listed)
        }
        minimums = {int(each.settings.get("min_free_bytes", -1)) for each in image.topics.values()}
        self.room = Room(list(image.brokers.values()), known, minimums)
        self._sizes = {
            (number, each.topic_id, each.partition): each.size_bytes
            for number, listed in known.items()
            for log_dir in listed
            for each in log_dir.replicas
        }

    def size_bytes(self, partition: PartitionImage) -> int | None:
        """Return the size of the leader's replica, if it is known."""
        return self._sizes.get((partition.leader, partition.topic_id, partition.partition))
