"""Checks a Raft message's receiver, sender and term before it is handled (Raft thesis 3.3).

This node adopts a newer term from a message, with two exceptions: pre-votes never change the term, and a
candidate is ignored while the current leader is alive (4.2.3).

A message with an older term gets a response that carries this node's term, which makes an outdated leader
step down. Without that response, this node could neither follow that leader nor win an election against it.
"""

from __future__ import annotations

from streamkeep_coordinator.raft import election
from streamkeep_coordinator.raft.core import Core
from streamkeep_proto.v1.raft_pb2 import HeartbeatResponse, RaftMessage, VoteResponse

FROM_MEMBERS = frozenset({"vote_response", "append_response", "heartbeat_response", "read_request"})
"""The message types that only quorum members may send, because they count toward a majority or give the
leader work to do.
"""

FROM_LEADERS = frozenset({"append_request", "heartbeat", "snapshot_received", "timeout_now"})


def admit(core: Core, message: RaftMessage, kind: str) -> bool:
    """Return whether to handle the Raft message.

    This node may also adopt a newer term from the message, or reply to a message with an older term.
    """
    if message.receiver != core.id or message.receiver_directory_id != core.config.directory_id:
        return False
    if message.sender == core.id:
        return False
    if kind in FROM_MEMBERS and not core.members.lists(message.sender, message.sender_directory_id):
        return False
    if kind in FROM_LEADERS and _is_impostor(core, message):
        return False
    if message.term > core.term:
        return _admit_newer(core, message, kind)
    if message.term < core.term:
        _answer_older(core, message, kind)
    return message.term == core.term


def _is_impostor(core: Core, message: RaftMessage) -> bool:
    """Return whether the message comes from a non-member that falsely claims to be the leader."""
    if core.members.lists(message.sender, message.sender_directory_id):
        return False
    # A non-member may be a real leader whose addition has not reached this node yet, but a real leader never
    # contradicts this node's state. (If a member contradicts it, that is a bug, and the process stops.)
    log = core.log
    is_rival = message.term == core.term and core.leader not in (0, message.sender)
    drops_committed = any(
        log.term_at(entry.index) not in (None, entry.term)
        for entry in message.append_request.entries
        if entry.index <= log.committed_index
    )
    return is_rival or drops_committed or message.heartbeat.committed_index > log.last_index


def _admit_newer(core: Core, message: RaftMessage, kind: str) -> bool:
    if kind == "vote_request":
        if message.vote_request.pre_vote:
            return True
        if election.has_live_leader(core) and not message.vote_request.is_transfer:
            return False
    elif kind == "vote_response" and message.vote_response.pre_vote and message.vote_response.granted:
        return True
    core.begin_term(message.term)
    return True


def _answer_older(core: Core, message: RaftMessage, kind: str) -> None:
    if kind in FROM_LEADERS:
        core.answer(message, heartbeat_response=HeartbeatResponse())
    elif kind == "vote_request":
        refusal = VoteResponse(pre_vote=message.vote_request.pre_vote, granted=False)
        core.answer(message, vote_response=refusal)
