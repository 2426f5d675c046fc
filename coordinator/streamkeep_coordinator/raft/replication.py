"""The leader's side of Raft replication: appends, heartbeats, the commit index and check-quorum.

See Raft thesis 3.5, 3.6.2, 6.2 and 10.2.1. Messages are derived from each follower's progress when
`RaftNode.ready` is called. While an append is in flight, another is sent only if it has the maximum size. New
entries would have to wait for the follower's disk anyway, so they are collected to share one message and one
flush, as in Nagle's algorithm (RFC 896).
"""

from __future__ import annotations

from streamkeep_coordinator.raft import reads, transfer
from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_coordinator.raft.majority import majority, reached_by_majority
from streamkeep_coordinator.raft.progress import Progress, ProgressState
from streamkeep_coordinator.raft.proposals import release_uncommitted
from streamkeep_coordinator.raft.roles import Event
from streamkeep_proto.v1.raft_pb2 import AppendRequest, Heartbeat, RaftMessage

MAX_EXCUSED_TIMEOUTS = 16
"""Limits the extra time, in election timeouts, that a leader with a slow disk may wait for a write."""


def tick(core: Core, leadership: Leadership) -> None:
    leadership.tick += 1
    if not _has_active_quorum(core):
        _step_down(core, Event.QUORUM_LOST)
        return
    transfer.tick(core, leadership)
    if core.write_ticks and transfer.has_transfer_target(core) and not _may_await_write(core, leadership):
        _step_down(core, Event.DISK_HANGS)
        return
    if leadership.tick % core.config.heartbeat_ticks == 0:
        heartbeat(core, leadership)


def heartbeat(core: Core, leadership: Leadership) -> None:
    """Send a heartbeat to every follower (Raft thesis 6.4)."""
    leadership.round_number += 1
    for peer, progress in leadership.progress.items():
        # Cap the commit index, because a heartbeat has no check that the follower's log matches.
        committed = min(progress.match_index, core.log.committed_index)
        body = Heartbeat(committed_index=committed, round=leadership.round_number)
        core.send(peer, progress.directory_id, heartbeat=body)


def replicate(core: Core, leadership: Leadership) -> None:
    """Send each follower its pending entries, without waiting for the leader's own disk write.

    See Raft thesis 10.2.1.
    """
    reads.answer_confirmed(core, leadership)
    if reads.is_round_due(core, leadership):
        heartbeat(core, leadership)
        reads.begin_round(core, leadership)
    for peer, progress in leadership.progress.items():
        while progress.may_send(core.config.max_inflight_appends) and _is_due(core, progress):
            _send_next(core, peer, progress)


def on_append_response(core: Core, message: RaftMessage) -> None:
    leadership = core.leadership
    if leadership is None:
        return
    response = message.append_response
    progress = leadership.progress[message.sender]
    progress.alive(leadership.tick)
    if response.rejected:
        agreed, _ = core.log.last_not_after(response.hint_index, response.hint_term)
        progress.rejected(response.index, min(agreed, response.hint_index))
    elif progress.accepted(response.index, core.log.base_index):
        assert response.index <= core.log.last_index, "a follower acknowledged entries that were never sent"
        commit(core, leadership)
        transfer.send_timeout_now(core)


def on_heartbeat_response(core: Core, message: RaftMessage) -> None:
    leadership = core.leadership
    if leadership is None:
        return
    progress = leadership.progress[message.sender]
    progress.alive(leadership.tick, round_number=message.heartbeat_response.round)
    progress.heartbeat_answered()
    reads.answer_confirmed(core, leadership)


def commit(core: Core, leadership: Leadership) -> None:
    """Commit the highest entry that is durable on a majority of voters, if it belongs to this term.

    Entries from earlier terms are committed only indirectly, never by counting replicas (Raft thesis 3.6.2).
    """
    before = core.log.committed_index
    index = reached_by_majority(_durable_index(core, leadership, voter) for voter in core.members.voters)
    if index <= before or core.log.term_at(index) != core.term:
        return
    core.log.commit_to(index)
    release_uncommitted(core, leadership, before + 1, index)
    if not core.is_voter and core.log.quorum_index <= index:
        transfer.hand_over_on_removal(core, leadership)
        _step_down(core, Event.LEFT_QUORUM)


def _durable_index(core: Core, leadership: Leadership, voter: int) -> int:
    """Return the index up to which a voter's log is durable.

    The leader's own log counts only once it is flushed (Raft thesis 10.2.1), and only while the leader is a
    voter.
    """
    if voter == core.id:
        return core.log.stable_index if core.is_voter else 0
    return leadership.progress[voter].match_index


def _has_active_quorum(core: Core) -> bool:
    """Return whether a majority of voters has responded within an election timeout (check-quorum, 6.2)."""
    active = sum(core.is_recently_active(voter) for voter in core.members.voters)
    return active >= majority(len(core.members.voters))


def _may_await_write(core: Core, leadership: Leadership) -> bool:
    """Return whether this node may stay leader while its disk write is pending.

    Once the write is overdue, this starts a leadership transfer. One election timeout later, it returns
    False.
    """
    others = (leadership.progress[voter] for voter in core.members.voters if voter != core.id)
    if all(progress.match_index <= core.log.stable_index for progress in others):
        core.usual_write_ticks = max(core.usual_write_ticks, core.write_ticks)
    # A hung disk gives no error, so a write counts as overdue after an election timeout. More time is allowed
    # if writes are usually slow, because transferring leadership does not help when all disks are slow.
    timeout_ticks = core.config.election_ticks
    excused_ticks = min(3 * core.usual_write_ticks, MAX_EXCUSED_TIMEOUTS * timeout_ticks)
    overdue_ticks = core.write_ticks - timeout_ticks - excused_ticks
    if overdue_ticks == 0:
        transfer.begin(core, 0)
    return overdue_ticks < timeout_ticks


def _step_down(core: Core, event: Event) -> None:
    core.lose_leader()
    core.change_role(event)


def _is_due(core: Core, progress: Progress) -> bool:
    if progress.state is ProgressState.PROBE or progress.is_stalled:
        return True
    if progress.inflight:
        return core.log.exceeds(progress.next_index, core.config.max_append_bytes)
    return progress.next_index <= core.log.last_index or progress.committed_sent < core.log.committed_index


def _send_next(core: Core, peer: int, progress: Progress) -> None:
    previous_index = progress.next_index - 1
    previous_term = core.log.term_at(previous_index)
    if previous_term is None:
        _send_snapshot(core, peer, progress)
        return
    last_index = previous_index if progress.is_stalled else core.log.last_index
    entries = core.log.slice(progress.next_index, last_index, core.config.max_append_bytes)
    request = AppendRequest(
        previous_index=previous_index,
        previous_term=previous_term,
        entries=entries,
        committed_index=core.log.committed_index,
    )
    core.send(peer, progress.directory_id, append_request=request)
    progress.sent(previous_index + len(entries), core.log.committed_index)


def _send_snapshot(core: Core, peer: int, progress: Progress) -> None:
    """Have a snapshot sent to the follower, if it has responded recently (Raft thesis chapter 5)."""
    if core.is_recently_active(peer):
        progress.snapshot()
        core.snapshots.append(peer)
    else:
        progress.probe()
        progress.is_waiting = True
