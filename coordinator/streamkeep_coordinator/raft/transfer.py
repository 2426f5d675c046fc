"""Leadership transfer (Raft thesis 3.10).

The leader stops accepting proposals, brings the target up to date and tells it to campaign. The transfer is
abandoned after an election timeout.
"""

from __future__ import annotations

from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.errors import NotLeaderError, QuorumChangeError
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_proto.v1.raft_pb2 import TimeoutNow


def begin(core: Core, to: int) -> None:
    """Start transferring leadership to voter `to`, or to the most up-to-date voter if `to` is 0.

    Calling this again with the same target has no effect.
    """
    leadership = core.leadership
    if leadership is None:
        raise NotLeaderError(f"coordinator {core.id} is not the leader")
    target = to or _most_advanced(core, leadership)
    if target == core.id or target not in core.members.voters:
        raise QuorumChangeError(
            f"coordinator {target} is not one of the other voters" if target else "there is no other voter"
        )
    if target != leadership.transfer_target:
        leadership.transfer_target = target
        leadership.transfer_tick = leadership.tick
        leadership.timeout_now_sent = False
        send_timeout_now(core)


def has_transfer_target(core: Core) -> bool:
    """Return whether there is another voter to which leadership could be transferred."""
    return any(voter != core.id for voter in core.members.voters)


def tick(core: Core, leadership: Leadership) -> None:
    """Abandon the transfer after an election timeout, or if the target is no longer a voter."""
    late = leadership.tick - leadership.transfer_tick >= core.config.election_ticks
    if late or leadership.transfer_target not in core.members.voters:
        leadership.transfer_target = 0


def send_timeout_now(core: Core) -> None:
    """Tell the target of a leadership transfer to start an election, once it has the whole log.

    This TimeoutNow message is sent only once per transfer.
    """
    leadership = core.leadership
    if leadership is None or not leadership.transfer_target or leadership.timeout_now_sent:
        return
    progress = leadership.progress[leadership.transfer_target]
    if progress.match_index == core.log.last_index:
        leadership.timeout_now_sent = True
        core.send(leadership.transfer_target, progress.directory_id, timeout_now=TimeoutNow())


def hand_over_on_removal(core: Core, leadership: Leadership) -> None:
    """Tell an up-to-date voter to campaign now, because this leader has been removed from the quorum.

    See Raft thesis 4.2.2.
    """
    target = _most_advanced(core, leadership)
    if target and leadership.progress[target].match_index == core.log.last_index:
        core.send(target, leadership.progress[target].directory_id, timeout_now=TimeoutNow())


def _most_advanced(core: Core, leadership: Leadership) -> int:
    """Return the other voter with the longest log, or 0 if there is none.

    Ties go to the voter that responded most recently, and then to the lowest id.
    """
    others = [voter for voter in core.members.voters if voter != core.id]

    def progress_of(voter: int) -> tuple[int, int]:
        progress = leadership.progress[voter]
        return progress.match_index, progress.heard_tick

    return max(others, key=progress_of, default=0)
