"""Describes changes to the quorum's membership, and waits for them to complete."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from streamctl.cluster import Cluster
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.quorum import member_state
from streamctl.text import counted
from streamkeep_common.errors import InvalidQuorumChangeError
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse, MemberStatus

POLL_S = 0.1
"""The interval between polls of a learner's progress."""


def describe_removal(quorum: DescribeQuorumResponse, number: int) -> str:
    """Describe the effect of removing a member. Raises CommandError if it is unknown or the only voter."""
    member = _member(quorum, number)
    if member is None:
        ids = ", ".join(str(member.coordinator_id) for member in quorum.members)
        raise CommandError(
            f"coordinator {number} is not in the quorum; its members are {ids}", ExitCode.NOT_FOUND
        )
    left = sum(other.voter for other in quorum.members if other.coordinator_id != number)
    if not left:
        raise CommandError(f"coordinator {number} is the only voter and cannot be removed")
    stay = f"{counted(left, 'voter')} {'stays' if left == 1 else 'stay'}"
    words = f"coordinator {number} ({member_state(member)}) at {member.address}"
    if not member.voter:
        return f"{words}, a learner; {stay}"
    spare = left - (left // 2 + 1)
    return f"{words}, a voter; {stay}, of which {spare} may fail"


async def add_member(cluster: Cluster, number: int, address: str) -> None:
    def is_added(quorum: DescribeQuorumResponse) -> bool:
        return any((each.coordinator_id, each.address) == (number, address) for each in quorum.members)

    was_added = is_added(await cluster.quorum())
    await _change(
        cluster, cluster.admin.add_coordinator(number, address), lambda it: is_added(it) and not was_added
    )


async def remove_member(cluster: Cluster, number: int) -> None:
    """Remove a coordinator that the caller has seen among the members."""
    await _change(cluster, cluster.admin.remove_coordinator(number), lambda it: _member(it, number) is None)


async def _change(
    cluster: Cluster, request: Awaitable[object], is_made: Callable[[DescribeQuorumResponse], bool]
) -> None:
    """A coordinator that hands over its leadership may commit a change without answering. The SDK then asks
    its successor, which refuses to make the change twice.
    """
    try:
        await request
    except InvalidQuorumChangeError:
        quorum = await cluster.quorum()
        if quorum.stale or not is_made(quorum):
            raise


async def wait_until_voter(
    cluster: Cluster, number: int, *, stall_timeout_s: float
) -> DescribeQuorumResponse:
    """Wait until coordinator `number` is a voter, and return the quorum's description.

    Raises CommandError if it makes no progress for `stall_timeout_s`.
    """
    deadline = ProgressDeadline(stall_timeout_s, RealClock())
    while True:
        quorum = await cluster.quorum()
        member = _member(quorum, number)
        if member is not None and member.voter:
            return quorum
        if member is not None:
            deadline.observe(number, member.last_index)
        if deadline.has_passed:
            raise CommandError(_not_yet(number, member, stall_timeout_s), ExitCode.UNAVAILABLE)
        await asyncio.sleep(POLL_S)


def _not_yet(number: int, member: MemberStatus | None, stall_timeout_s: float) -> str:
    if member is None:
        return f"coordinator {number} has been removed from the quorum"
    trouble = f", {member.trouble}" if member.trouble else ""
    return (
        f"coordinator {number} is {member_state(member)} at {member.address}{trouble}, and has made "
        f"no progress for {stall_timeout_s:.0f} s; it remains a learner and becomes a voter once "
        "it has caught up"
    )


def _member(quorum: DescribeQuorumResponse, number: int) -> MemberStatus | None:
    return next((member for member in quorum.members if member.coordinator_id == number), None)
