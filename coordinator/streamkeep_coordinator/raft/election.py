"""Leader election: the timeout, the pre-vote and the vote (Raft thesis 3.4, 3.6.1, 4.2.3, 9.6).

A voter rejects candidates while it is in contact with a leader, so that a partitioned or removed node cannot
disrupt the cluster (4.2.3). A node increments its term only after a majority has granted its pre-vote (9.6).
"""

from __future__ import annotations

from streamkeep_coordinator.raft.core import Core
from streamkeep_coordinator.raft.leadership import Leadership
from streamkeep_coordinator.raft.majority import VoteResult, vote_result
from streamkeep_coordinator.raft.proposals import append_no_op
from streamkeep_coordinator.raft.roles import Event, Role
from streamkeep_proto.v1.raft_pb2 import RaftMessage, VoteRequest, VoteResponse


def tick(core: Core) -> None:
    """Advance the election timer of a node that is not the leader."""
    core.election_elapsed_ticks += 1
    if not core.may_campaign:
        return
    is_alone = core.members.voters == (core.id,) and core.role is Role.FOLLOWER
    if is_alone or core.election_elapsed_ticks >= core.election_timeout_ticks * core.backoff:
        _begin_pre_vote(core)


def has_live_leader(core: Core) -> bool:
    """Return whether a leader has been in contact within the minimum election timeout.

    This is always true on the leader, which steps down if a majority stops responding.
    """
    return core.leader != 0 and (
        core.role is Role.LEADER or core.election_elapsed_ticks < core.config.election_ticks
    )


def campaign(core: Core, event: Event, *, is_transfer: bool = False) -> None:
    """Start an election (Raft thesis 3.4).

    The vote requests are sent once this node's vote for itself is durable.
    """
    core.change_role(event)
    core.campaign_term()
    for voter in core.members.voters:
        if voter != core.id:
            core.send_when_durable(
                voter, core.members.directory_id(voter), vote_request=_request(core, is_transfer=is_transfer)
            )


def own_vote_is_durable(core: Core) -> None:
    core.ballots[core.id] = True
    _count(core)


def on_timeout_now(core: Core, message: RaftMessage) -> None:
    """Start an election immediately, because the leader is transferring leadership here (Raft thesis 3.10).

    The pre-vote is skipped: it would fail, because the old leader is alive.
    """
    core.follow(message)
    if core.may_campaign:
        campaign(core, Event.TIMEOUT_NOW, is_transfer=True)


def on_vote_request(core: Core, message: RaftMessage) -> None:
    request = message.vote_request
    if not _would_vote(core, message):
        response = VoteResponse(pre_vote=request.pre_vote, granted=False)
        core.answer(message, vote_response=response)
    elif request.pre_vote:
        core.answer(message, term=message.term, vote_response=VoteResponse(pre_vote=True, granted=True))
    else:
        core.vote = message.sender
        core.election_elapsed_ticks = 0
        core.answer_when_durable(message, vote_response=VoteResponse(granted=True))


def on_vote_response(core: Core, message: RaftMessage) -> None:
    """Count a vote, unless it is a late response to an earlier campaign."""
    response = message.vote_response
    asked = Role.PRE_CANDIDATE if response.pre_vote else Role.CANDIDATE
    # A granted pre-vote repeats the term that was asked for, which is one ahead of this node's.
    is_late = response.pre_vote and response.granted and message.term != core.term + 1
    if core.role is asked and not is_late:
        core.ballots.setdefault(message.sender, response.granted)
        _count(core)


def _begin_pre_vote(core: Core) -> None:
    """Ask the voters whether they would elect this node, without starting a new term (Raft thesis 9.6)."""
    core.change_role(Event.ELECTION_TIMEOUT)
    core.lose_leader()
    core.ballots[core.id] = True
    request = _request(core, pre_vote=True)
    for voter in core.members.voters:
        if voter != core.id:
            core.send(voter, core.members.directory_id(voter), term=core.term + 1, vote_request=request)
    _count(core)


def _request(core: Core, *, pre_vote: bool = False, is_transfer: bool = False) -> VoteRequest:
    return VoteRequest(
        pre_vote=pre_vote,
        last_index=core.log.last_index,
        last_term=core.log.last_term,
        is_transfer=is_transfer,
    )


def _would_vote(core: Core, message: RaftMessage) -> bool:
    request = message.vote_request
    is_free = core.vote == message.sender or (core.vote == 0 and core.leader == 0)
    is_free = is_free or (request.pre_vote and message.term > core.term)
    may_replace_leader = request.is_transfer or not has_live_leader(core)
    return is_free and may_replace_leader and core.log.is_up_to_date(request.last_index, request.last_term)


def _count(core: Core) -> None:
    outcome = vote_result(core.members.voters, core.ballots)
    if outcome is VoteResult.LOST:
        core.change_role(Event.VOTES_LOST)
    elif outcome is VoteResult.WON and core.role is Role.PRE_CANDIDATE:
        campaign(core, Event.PRE_VOTES_WON)
    elif outcome is VoteResult.WON:
        _lead(core)


def _lead(core: Core) -> None:
    """Become the leader and start the term with a no-op entry (Raft thesis 3.4 and 6.4)."""
    core.change_role(Event.VOTES_WON)
    core.leader, core.leader_directory_id = core.id, core.config.directory_id
    core.leadership = Leadership(no_op_index=core.log.last_index + 1)
    core.refresh_members()
    append_no_op(core)
