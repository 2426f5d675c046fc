"""Formats the state of the coordinators' quorum as tables and JSON fields. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable

from streamctl.reports.table import Cell, Table
from streamkeep_proto.v1.raft_pb2 import (
    MEMBER_ACTIVE,
    MEMBER_CATCHING_UP,
    MEMBER_FOLLOWING,
    MEMBER_UNREACHABLE,
    DescribeQuorumResponse,
    MemberStatus,
)

UNKNOWN = "unknown"
_STATES = {
    MEMBER_ACTIVE: "active",
    MEMBER_FOLLOWING: "following",
    MEMBER_CATCHING_UP: "catching-up",
    MEMBER_UNREACHABLE: "unreachable",
}


def quorum_fields(quorum: DescribeQuorumResponse) -> dict[str, object]:
    """Return the JSON fields of the quorum."""
    return {
        "active": quorum.active_id or None,
        "term": quorum.term,
        "voters": [member_fields(member) for member in quorum.members if member.voter],
        "learners": [member_fields(member) for member in quorum.members if not member.voter],
        "committed_index": quorum.committed_index,
        "cluster_id": quorum.cluster_id,
        "cluster_epoch": quorum.cluster_epoch,
        "stale": quorum.stale,
    }


def member_fields(member: MemberStatus) -> dict[str, Cell]:
    """Return the JSON fields of a member. Only the active coordinator knows the lag of the others."""
    state = member_state(member)
    return {
        "id": member.coordinator_id,
        "address": member.address,
        "state": state,
        "last_index": member.last_index or None,
        "lag": None if state == UNKNOWN else member.lag,
        "directory_id": member.directory_id.hex(),
        "trouble": member.trouble or None,
        "version": member.version or None,
    }


def quorum_table(quorum: DescribeQuorumResponse) -> Table:
    """Return a one-row summary of the quorum."""
    columns = ("CLUSTER", "EPOCH", "ACTIVE", "TERM", "COMMITTED")
    cells = (quorum.cluster_epoch, quorum.active_id or None, quorum.term, quorum.committed_index)
    return Table(columns, [(quorum.cluster_id, *cells)])


def members_table(members: Iterable[MemberStatus]) -> Table:
    """Return one row per member, with a PROBLEM column only if it is needed."""
    members = list(members)
    columns = ["COORDINATOR", "ADDRESS", "VOTE", "STATE", "LAST INDEX", "LAG", "VERSION"]
    rows = [_row(member) for member in members]
    if any(member.trouble for member in members):
        columns.append("PROBLEM")
        rows = [[*row, member.trouble or None] for row, member in zip(rows, members, strict=True)]
    return Table(columns, rows)


def _row(member: MemberStatus) -> list[Cell]:
    fields = member_fields(member)
    vote = "voter" if member.voter else "learner"
    rest = (fields[name] for name in ("state", "last_index", "lag", "version"))
    return [fields["id"], fields["address"], vote, *rest]


def member_state(member: MemberStatus) -> str:
    """Return the name of the member's state, or "unknown" for a state added by a newer version."""
    return _STATES.get(member.state, UNKNOWN)


def stale_warning(quorum: DescribeQuorumResponse) -> str:
    """Return the warning that the quorum's description may be stale, because no coordinator is active."""
    voters = sum(member.voter for member in quorum.members)
    return (
        "There is no quorum, so this is one coordinator's view and may be stale. Start the "
        f"coordinators that are down: {voters // 2 + 1} of the {voters} voters must reach each "
        "other."
    )
