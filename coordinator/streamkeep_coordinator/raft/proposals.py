"""Appends a leader's entries: its initial no-op, proposals and quorum changes (Raft thesis 3.5, 4.1 and 6.4).

The total size of uncommitted proposals is limited.
"""

from __future__ import annotations

from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.errors import (
    NotLeaderError,
    QuorumChangeError,
    TooMuchUncommittedError,
    TransferInProgressError,
)
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_coordinator.raft.log import ENTRY_OVERHEAD_BYTES
from streamkeep_coordinator.raft.majority import majority
from streamkeep_coordinator.raft.membership import check_change
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry


def append_no_op(core: Core) -> None:
    """Append the empty entry with which a new leader starts its term.

    Committing it also commits the entries of earlier terms (Raft thesis 3.6.2), and enables reads (6.4).
    """
    index = core.log.last_index + 1
    core.log.append(RaftEntry(index=index, term=core.term, data=core.make_no_op(index, core.term)))


def propose(core: Core, data: bytes, quorum: QuorumRecord | None) -> RaftEntry:
    leadership = core.leadership
    if leadership is None:
        raise NotLeaderError(f"coordinator {core.id} is not the leader")
    if leadership.transfer_target:
        raise TransferInProgressError(
            f"leadership is being transferred to coordinator {leadership.transfer_target}"
        )
    if quorum is not None:
        _check_quorum_change(core, quorum)
    _reserve_uncommitted(core, leadership, len(data) + ENTRY_OVERHEAD_BYTES)
    entry = RaftEntry(index=core.log.last_index + 1, term=core.term, data=data, quorum=quorum)
    core.log.append(entry)
    if quorum is not None:
        core.refresh_members()
    return entry


def release_uncommitted(core: Core, leadership: Leadership, first: int, last: int) -> None:
    """Subtract the newly committed entries from `first` to `last` from the size of uncommitted proposals."""
    for index in range(max(first, leadership.no_op_index + 1), last + 1):
        leadership.uncommitted_bytes -= core.log.size(index)
    assert leadership.uncommitted_bytes >= 0


def _reserve_uncommitted(core: Core, leadership: Leadership, size: int) -> None:
    """Count a proposal of `size` bytes against the limit on uncommitted data, or raise if it does not fit.

    If nothing is uncommitted, a proposal of any size is accepted.
    """
    waiting = leadership.uncommitted_bytes
    if waiting and waiting + size > core.config.max_uncommitted_bytes:
        raise TooMuchUncommittedError(f"{waiting} bytes are already waiting to be committed")
    leadership.uncommitted_bytes += size


def _check_quorum_change(core: Core, quorum: QuorumRecord) -> None:
    """Raise QuorumChangeError unless the leader may change the membership to `quorum` now (Raft thesis 4.1).

    As in Ongaro's 2015 correction to the thesis, the leader must first have committed an entry in its term.
    """
    if not core.is_active:
        raise QuorumChangeError(
            "cannot change the quorum until the new leader has committed an entry in its term: try again "
            "shortly"
        )
    if core.log.quorum_index > core.log.committed_index:
        raise QuorumChangeError(f"the quorum change at index {core.log.quorum_index} is not committed yet")
    check_change(core.log.quorum, quorum)
    voters = [each for each in quorum.members if each.voter]
    if sum(_answers(core, each) for each in voters) < majority(len(voters)):
        raise QuorumChangeError(
            "a majority of the new quorum is not responding, so it could not commit anything"
        )


def _answers(core: Core, member: QuorumMember) -> bool:
    is_known = core.members.lists(member.coordinator_id, member.directory_id)
    return is_known and core.is_recently_active(member.coordinator_id)
