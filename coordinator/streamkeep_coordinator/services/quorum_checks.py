"""Rejects quorum changes that are impossible or unsafe given the members' state.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_common.errors import InvalidQuorumChangeError, InvalidRequestError
from streamkeep_coordinator.metadata.limits import MAX_TEXT
from streamkeep_coordinator.quorum.admission import is_address
from streamkeep_proto.v1.raft_pb2 import (
    MEMBER_UNREACHABLE,
    CoordinatorAddress,
    DescribeQuorumResponse,
    MemberStatus,
)

MAX_MEMBERS = 7
"""The maximum number of coordinators in a quorum.

Every metadata change waits for a majority, so more members would add latency and little safety.
"""


def check_members(members: Sequence[CoordinatorAddress]) -> None:
    """Validate a cluster's initial members. Raises InvalidRequestError or InvalidQuorumChangeError."""
    if not 1 <= len(members) <= MAX_MEMBERS:
        raise InvalidQuorumChangeError(
            f"a new cluster must have 1 to {MAX_MEMBERS} members, not {len(members)}"
        )
    for member in members:
        _check_form(member)
    ids = [member.coordinator_id for member in members]
    if len(set(ids)) != len(ids):
        raise InvalidQuorumChangeError("two members have the same id: give each coordinator a unique id")


def check_add(view: DescribeQuorumResponse, coordinator: CoordinatorAddress) -> None:
    """Check that a coordinator may join the quorum.

    Raises InvalidRequestError or InvalidQuorumChangeError if it may not.
    """
    _check_form(coordinator)
    for member in view.members:
        if member.coordinator_id == coordinator.coordinator_id:
            raise InvalidQuorumChangeError(
                f"coordinator {member.coordinator_id} is already a member, at {member.address}: remove it "
                "first, or give the new coordinator a different id"
            )
        if member.address == coordinator.address:
            raise InvalidQuorumChangeError(
                f"{member.address} is the address of coordinator {member.coordinator_id}: use another one"
            )
    if len(view.members) >= MAX_MEMBERS:
        raise InvalidQuorumChangeError(f"a quorum can have at most {MAX_MEMBERS} members: remove one first")


def check_remove(view: DescribeQuorumResponse, coordinator_id: int) -> None:
    """Check that a coordinator may be removed from the quorum.

    Raises InvalidQuorumChangeError if it is not a member, or if no reachable majority of voters would remain.
    """
    member = _member(view, coordinator_id)
    if not member.voter:
        return
    staying = [each for each in view.members if each.voter and each is not member]
    if not staying:
        raise InvalidQuorumChangeError(
            f"coordinator {coordinator_id} is the last voter: add another one before it is removed"
        )
    reachable = sum(_is_reachable(each) for each in staying)
    if reachable <= len(staying) // 2:
        raise InvalidQuorumChangeError(
            f"without coordinator {coordinator_id} only {reachable} of {len(staying)} voters would be "
            "reachable, which is not a majority: first restart or remove the unreachable voters"
        )


def check_transfer(view: DescribeQuorumResponse, coordinator_id: int) -> None:
    """Check that leadership may be transferred to this coordinator (0 selects the most up-to-date voter).

    Raises InvalidQuorumChangeError unless it is a reachable voter.
    """
    if not coordinator_id:
        return
    member = _member(view, coordinator_id)
    if not member.voter:
        raise InvalidQuorumChangeError(
            f"coordinator {coordinator_id} is a learner: it can become active once it has caught up and is "
            "a voter"
        )
    if not _is_reachable(member):
        raise InvalidQuorumChangeError(
            f"coordinator {coordinator_id} cannot be reached at {member.address}: start it, or choose "
            "another one"
        )


def _member(view: DescribeQuorumResponse, coordinator_id: int) -> MemberStatus:
    for member in view.members:
        if member.coordinator_id == coordinator_id:
            return member
    members = ", ".join(str(member.coordinator_id) for member in view.members)
    raise InvalidQuorumChangeError(f"coordinator {coordinator_id} is not a member; the members are {members}")


def _is_reachable(member: MemberStatus) -> bool:
    return member.state != MEMBER_UNREACHABLE


def _check_form(coordinator: CoordinatorAddress) -> None:
    if coordinator.coordinator_id < 1:
        raise InvalidRequestError(f"coordinator ids start at 1, not {coordinator.coordinator_id}")
    if not is_address(coordinator.address):
        raise InvalidRequestError(f"{coordinator.address[:MAX_TEXT]!r} is not an address: give host:port")
