"""Keeps the states of work queues in restore points whole, and counts the jobs at risk if one is not.
This module performs no I/O.

A large state is *packed*: it consists of compressed pieces, which successive points share. A link stores each
piece once, under a key of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from streamkeep_common.packed_queues import pieces_in
from streamkeep_proto.v1.mirror_state_pb2 import StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, QueuePiece, RestorePoint

Pieces = Mapping[bytes, bytes]
"""The data of pieces, by digest."""


def needed_level(point: RestorePoint) -> int:
    """Return the feature level at which a cluster can load all the states in `point`."""
    return max((each.packed_queue.feature_level for each in point.groups), default=0)


def limit_to_level(point: RestorePoint, level: int) -> None:
    """Remove the packed states that a cluster at this feature level cannot load. The plain ones remain."""
    for group in (each for each in point.groups if each.packed_queue.feature_level > level):
        group.ClearField("packed_queue")


def partial_queues(point: RestorePoint, pieces: Pieces) -> Iterator[tuple[str, int]]:
    """Yield the name of each queue whose whole state `point` lacks, and its `jobs_at_risk`."""
    for group in (each for each in point.groups if each.HasField("queue") and not each.is_queue_whole):
        packed = group.packed_queue.pieces
        if not packed or not all(each.data or each.digest in pieces for each in packed):
            yield group.group, jobs_at_risk(group, point)


def jobs_at_risk(group: GroupPoint, point: RestorePoint) -> int:
    """Return at most how many finished jobs run again if a queue resumes at its lowest unfinished offsets."""
    if group.HasField("finished_jobs"):
        return group.finished_jobs
    # Some stored points lack the count, so every later record counts, up to the queue's total.
    ends = {
        (topic.topic, number): each.end_offset
        for topic in point.topics
        for number, each in enumerate(topic.partitions)
    }
    later = sum(
        max(0, ends.get((topic.topic, each.partition), 0) - each.offset)
        for topic in group.topics
        for each in topic.partitions
    )
    state = group.queue_state
    return min(later, state.acknowledged + state.discarded + state.letters or later)


class StoredPieces:
    """Tracks which pieces a link's state topic has, and which of its points need them."""

    def __init__(self, points: Mapping[str, StoredPoint], pieces: Pieces) -> None:
        self._needed = {topic: _digests(each) for topic, each in points.items()}
        self._stored = set(pieces)

    def update(self, points: Mapping[str, StoredPoint]) -> tuple[list[QueuePiece], list[bytes]]:
        """Take the data out of the pieces of `points`, which are about to be stored for these topics.

        Returns the pieces to store with them, and the digests of those to delete.
        """
        new = []
        for topic, stored in points.items():
            self._needed[topic] = _digests(stored)
            for piece in pieces_in(stored.point.groups):
                if piece.digest not in self._stored:
                    self._stored.add(piece.digest)
                    new.append(QueuePiece(digest=piece.digest, data=piece.data))
                piece.ClearField("data")
        unused = self._stored.difference(*self._needed.values())
        self._stored -= unused
        return new, sorted(unused)


def _digests(stored: StoredPoint) -> set[bytes]:
    return {each.digest for each in pieces_in(stored.point.groups)}
