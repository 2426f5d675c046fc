"""The follower's side of replication: appends, heartbeats and snapshots (Raft thesis 3.5 and chapter 5).

An append is acknowledged only once its entries are durable. Committed entries are never dropped.
"""

from __future__ import annotations

from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.errors import RaftInvariantError
from streamkeep_proto.v1.raft_pb2 import (
    AppendRequest,
    AppendResponse,
    HeartbeatResponse,
    RaftMessage,
)


def on_append_request(core: Core, message: RaftMessage) -> None:
    core.follow(message)
    request = message.append_request
    if not _has_previous(core, request):
        core.answer(message, append_response=_rejection(core, request))
        return
    _append(core, request)
    end = request.previous_index + len(request.entries)
    core.log.commit_to(min(request.committed_index, max(end, core.log.committed_index)))
    _accept(core, message, max(end, core.log.committed_index))


def on_heartbeat(core: Core, message: RaftMessage) -> None:
    """Respond to the leader's heartbeat immediately, without waiting for pending disk writes."""
    # Forgetting this term in a crash is safe: the majority that elected the leader has it on disk.
    core.follow(message)
    core.log.commit_to(message.heartbeat.committed_index)
    core.answer(message, heartbeat_response=HeartbeatResponse(round=message.heartbeat.round))


def on_snapshot_received(core: Core, message: RaftMessage) -> None:
    """Replace the log with a snapshot, unless the log already has its last entry (Raft thesis chapter 5)."""
    core.follow(message)
    snapshot = message.snapshot_received
    if core.log.term_at(snapshot.index) == snapshot.last_term:
        core.log.commit_to(snapshot.index)
    elif snapshot.index > core.log.committed_index:
        core.log.restore(snapshot)
        core.refresh_members()
    _accept(core, message, core.log.committed_index)


def _has_previous(core: Core, request: AppendRequest) -> bool:
    """Return whether this log has the entry that precedes the request's entries, with the same term.

    A compacted entry is committed, so it always matches.
    """
    if request.previous_index < core.log.base_index:
        return True
    return core.log.term_at(request.previous_index) == request.previous_term


def _append(core: Core, request: AppendRequest) -> None:
    """Append the leader's entries to the log, first truncating it at any conflict (Raft thesis 3.5)."""
    before = core.log.quorum
    is_new = False
    for index, entry in enumerate(request.entries, start=request.previous_index + 1):
        if entry.index != index:
            raise RaftInvariantError(f"expected entry {index}, but got entry {entry.index}")
        if not is_new and index > core.log.base_index:
            term = core.log.term_at(index)
            is_new = term != entry.term
            if is_new and term is not None:
                core.log.truncate(index)
        if is_new:
            core.log.append(entry)
    if core.log.quorum is not before:
        core.refresh_members()


def _rejection(core: Core, request: AppendRequest) -> AppendResponse:
    """Return a rejection with a hint: the last local entry that could match the leader's log.

    The hint lets the leader find the match point in one round trip per term instead of one per entry.
    """
    hint_index, hint_term = core.log.last_not_after(request.previous_index, request.previous_term)
    return AppendResponse(
        rejected=True, index=request.previous_index, hint_index=hint_index, hint_term=hint_term
    )


def _accept(core: Core, message: RaftMessage, index: int) -> None:
    core.answer_when_durable(message, append_response=AppendResponse(index=index))
