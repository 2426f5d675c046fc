"""Decides which automatic change the active coordinator should make next to the quorum's members.

Changes are made one at a time, the most urgent first, because Raft rejects a second change until the first is
committed. If a coordinator's disk was wiped, one change replaces the old member with a learner (a non-voting
member) that has the new data directory (Raft thesis 4.2.1). A later change promotes that learner once it has
caught up.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from streamkeep_common.errors import InvalidQuorumChangeError
from streamkeep_coordinator.raft import MemberProgress, ProgressState, RaftStatus
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftHello

PROMOTION_LAG = 100
"""How many log entries a learner may lag and still be promoted to voter. This allows for entries in flight.
"""

REPLACE_AFTER_TIMEOUTS = 2
"""How many election timeouts a member's old data directory must be silent before a new one may replace it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The active coordinator's view of the quorum, from which it decides on automatic changes.

    `own` is this coordinator's member record, whose voter flag is ignored. `hellos` holds the identity that
    each peer last reported. `unlisted_directories` holds the new data directory ids of members whose disk was
    replaced or wiped.
    """

    quorum: QuorumRecord
    status: RaftStatus
    own: QuorumMember
    hellos: Mapping[int, RaftHello]
    unlisted_directories: Mapping[int, bytes]
    feature_level: int
    election_ticks: int


def next_change(view: View) -> QuorumRecord | None:
    """Return the quorum after the most urgent automatic membership change, or None if none is needed."""
    progress = {member.coordinator_id: member for member in view.status.members}
    return _with_updated_member(view) or _replaced(view, progress) or _promoted(view, progress)


def with_learner(quorum: QuorumRecord, member: QuorumMember) -> QuorumRecord:
    """Return the quorum with `member`, a learner (non-voting member), added.

    Raises InvalidQuorumChangeError if a member with the same coordinator id exists.
    """
    if any(each.coordinator_id == member.coordinator_id for each in quorum.members):
        raise InvalidQuorumChangeError(f"coordinator {member.coordinator_id} is already a member")
    return _quorum(quorum, [*quorum.members, member])


def without(quorum: QuorumRecord, coordinator_id: int) -> QuorumRecord:
    """Return the quorum without this member.

    Raises InvalidQuorumChangeError if the coordinator is not a member, or is the last voter.
    """
    staying = [each for each in quorum.members if each.coordinator_id != coordinator_id]
    if len(staying) == len(quorum.members):
        raise InvalidQuorumChangeError(f"coordinator {coordinator_id} is not a member")
    if not any(each.voter for each in staying):
        raise InvalidQuorumChangeError(
            f"coordinator {coordinator_id} is the last voter and cannot be removed"
        )
    return _quorum(quorum, staying)


def _with_updated_member(view: View) -> QuorumRecord | None:
    """Return the quorum with the first outdated member's entry updated, or None if all are up to date.

    An entry is outdated if the member's address, listeners or feature levels have changed.
    """
    for member in view.quorum.members:
        updated = _updated_member(member, view)
        if updated != member:
            return _with_replaced_member(view.quorum, updated)
    return None


def _updated_member(member: QuorumMember, view: View) -> QuorumMember:
    reported: QuorumMember | RaftHello | None = view.hellos.get(member.coordinator_id)
    if member.coordinator_id == view.own.coordinator_id:
        reported = view.own
    if reported is None or reported.directory_id != member.directory_id:
        return member
    return QuorumMember(
        coordinator_id=member.coordinator_id,
        directory_id=member.directory_id,
        address=reported.address or member.address,
        voter=member.voter,
        min_feature_level=reported.min_feature_level,
        max_feature_level=reported.max_feature_level,
        listeners=reported.listeners,
    )


def _replaced(view: View, progress: Mapping[int, MemberProgress]) -> QuorumRecord | None:
    for member in view.quorum.members:
        directory_id = view.unlisted_directories.get(member.coordinator_id, member.directory_id)
        seen = progress.get(member.coordinator_id)
        if directory_id == member.directory_id or seen is None:
            continue
        silent = seen.silent_ticks >= REPLACE_AFTER_TIMEOUTS * view.election_ticks
        if silent and _has_majority_without(member, progress.values()):
            learner = QuorumMember()
            learner.CopyFrom(member)
            learner.directory_id, learner.voter = directory_id, False
            return _with_replaced_member(view.quorum, learner)
    return None


def _has_majority_without(member: QuorumMember, progress: Iterable[MemberProgress]) -> bool:
    """Return whether a majority of the voters other than `member` is responding."""
    staying = [each for each in progress if each.voter and each.coordinator_id != member.coordinator_id]
    return sum(each.recently_active for each in staying) > len(staying) // 2


def _promoted(view: View, progress: Mapping[int, MemberProgress]) -> QuorumRecord | None:
    for member in view.quorum.members:
        seen = progress.get(member.coordinator_id)
        if member.voter or seen is None or not _has_caught_up(seen):
            continue
        if member.min_feature_level <= view.feature_level <= member.max_feature_level:
            voter = QuorumMember()
            voter.CopyFrom(member)
            voter.voter = True
            return _with_replaced_member(view.quorum, voter)
    return None


def _has_caught_up(seen: MemberProgress) -> bool:
    return seen.recently_active and seen.state is ProgressState.REPLICATE and seen.lag <= PROMOTION_LAG


def _with_replaced_member(quorum: QuorumRecord, member: QuorumMember) -> QuorumRecord:
    others = [each for each in quorum.members if each.coordinator_id != member.coordinator_id]
    return _quorum(quorum, [*others, member])


def _quorum(before: QuorumRecord, members: Iterable[QuorumMember]) -> QuorumRecord:
    in_order = sorted(members, key=lambda member: member.coordinator_id)
    return QuorumRecord(cluster_epoch=before.cluster_epoch, members=in_order)
