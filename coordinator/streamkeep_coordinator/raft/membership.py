"""Quorum membership and the rules for changing it (Raft thesis chapter 4).

Only one voter is added or removed at a time, so that every old majority overlaps every new one (4.1). A
member is identified by both its id and its data directory: a coordinator that returns with an empty disk has
forgotten its votes, and counts as a different member.
"""

from __future__ import annotations

from streamkeep_coordinator.raft.errors import QuorumChangeError
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord


class Members:
    """An index of the members in a quorum record. It is empty if there is no record."""

    def __init__(self, quorum: QuorumRecord | None) -> None:
        members = quorum.members if quorum is not None else ()
        self.by_id: dict[int, QuorumMember] = {each.coordinator_id: each for each in members}
        self.voters: tuple[int, ...] = tuple(sorted(each for each in self.by_id if self.by_id[each].voter))
        self._directories = {each.coordinator_id: each.directory_id for each in members}

    def lists(self, coordinator_id: int, directory_id: bytes) -> bool:
        return self._directories.get(coordinator_id) == directory_id

    def is_voter(self, coordinator_id: int, directory_id: bytes) -> bool:
        return self.lists(coordinator_id, directory_id) and self.by_id[coordinator_id].voter

    def directory_id(self, coordinator_id: int) -> bytes:
        return self._directories[coordinator_id]


def check_change(old: QuorumRecord | None, new: QuorumRecord) -> None:
    """Raise QuorumChangeError unless `new` is a valid successor of `old`."""
    ids = [each.coordinator_id for each in new.members]
    if ids != sorted(set(ids)) or not all(ids):
        raise QuorumChangeError("members must be unique and sorted by id")
    if any(len(each.directory_id) != 16 for each in new.members):
        raise QuorumChangeError("every member needs a data directory id")
    if not _voters(new):
        raise QuorumChangeError("a quorum needs a voter")
    if old is not None and old.cluster_epoch != new.cluster_epoch:
        raise QuorumChangeError(
            "a quorum change must keep the cluster epoch: only forced recovery changes it"
        )
    if old is not None and _voters(old) and len(_voters(old) ^ _voters(new)) > 1:
        raise QuorumChangeError("only one voter can be added or removed at a time")


def _voters(quorum: QuorumRecord) -> set[tuple[int, bytes]]:
    return {(each.coordinator_id, each.directory_id) for each in quorum.members if each.voter}
