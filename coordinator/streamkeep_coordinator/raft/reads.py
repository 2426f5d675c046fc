"""ReadIndex: linearizable reads without a log entry (Raft thesis 6.4).

Any node can ask the leader for a read index, and serves the read once it has applied the log up to that
index. The read index is the leader's commit index at the time when it next sends a heartbeat to every
follower (a *round*). The index becomes valid once a majority has acknowledged that round or a later one. All
reads that arrived before the round share it.

A new leader does not know the commit index until it has committed an entry in its own term, so reads wait
until then. Responses from earlier terms are filtered out before they reach this module. A reader retries if
it gets no response in time.
"""

from __future__ import annotations

from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.errors import NotLeaderError
from streamkeep_coordinator.raft.leadership import Leadership, ReadBatch, Reader
from streamkeep_coordinator.raft.majority import reached_by_majority
from streamkeep_proto.v1.raft_pb2 import RaftMessage, ReadRequest, ReadResponse


def read(core: Core, context: int) -> None:
    if core.leadership is not None:
        core.leadership.waiting_reads.append(Reader(core.id, core.config.directory_id, context))
    elif core.leader:
        core.forwarded_reads[context] = 0
        core.send(core.leader, core.leader_directory_id, read_request=ReadRequest(context=context))
    else:
        raise NotLeaderError("no leader is known")


def tick(core: Core) -> None:
    """Forget the reads forwarded to the leader that have had no response for two election timeouts."""
    if core.forwarded_reads:
        limit = 2 * core.config.election_ticks
        core.forwarded_reads = {
            context: ticks + 1 for context, ticks in core.forwarded_reads.items() if ticks < limit
        }


def on_read_request(core: Core, message: RaftMessage) -> None:
    """Queue a read that a follower forwarded. If this node no longer leads, the follower must retry."""
    if core.leadership is not None:
        reader = Reader(message.sender, message.sender_directory_id, message.read_request.context)
        core.leadership.waiting_reads.append(reader)


def on_read_response(core: Core, message: RaftMessage) -> None:
    """Accept a read index, but only from the current leader and only once for each read request."""
    response = message.read_response
    if message.sender == core.leader and core.forwarded_reads.pop(response.context, None) is not None:
        core.reads.append((response.context, response.index))


def is_round_due(core: Core, leadership: Leadership) -> bool:
    """Return whether the leader should send heartbeats now, to confirm its leadership for waiting reads.

    Only one such round of heartbeats is in flight at a time.
    """
    return bool(leadership.waiting_reads) and core.is_active and not leadership.read_batches


def begin_round(core: Core, leadership: Leadership) -> None:
    """Assign the waiting reads to the heartbeats that are being sent now.

    The reads are confirmed once a majority has acknowledged those heartbeats.
    """
    batch = ReadBatch(leadership.round_number, core.log.committed_index, leadership.waiting_reads)
    leadership.waiting_reads = []
    leadership.read_batches.append(batch)
    answer_confirmed(core, leadership)


def answer_confirmed(core: Core, leadership: Leadership) -> None:
    """Answer the linearizable reads for which a majority has acknowledged a later heartbeat."""
    if not leadership.read_batches:
        return
    confirmed = reached_by_majority(_acked_round(core, leadership, voter) for voter in core.members.voters)
    while leadership.read_batches and leadership.read_batches[0].round_number <= confirmed:
        batch = leadership.read_batches.popleft()
        for reader in batch.readers:
            _answer(core, reader, batch.read_index)


def _acked_round(core: Core, leadership: Leadership, voter: int) -> int:
    if voter == core.id:
        return leadership.round_number if core.is_voter else 0
    return leadership.progress[voter].acked_round


def _answer(core: Core, reader: Reader, index: int) -> None:
    if reader.coordinator_id == core.id:
        core.reads.append((reader.context, index))
    else:
        body = ReadResponse(context=reader.context, index=index)
        core.send(reader.coordinator_id, reader.directory_id, read_response=body)
