"""The Raft roles and the events that change them (Raft thesis figure 3.3, plus the pre-vote of 9.6).

Every role change goes through the `TRANSITIONS` table, which is also the source of the state diagram in the
documentation. The behaviour of each role is defined elsewhere.
"""

from __future__ import annotations

from enum import Enum

from streamkeep_coordinator.raft.errors import RaftInvariantError


class Role(Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Event(Enum):
    """An event that can change a node's role. The value is its label in the state diagram."""

    ELECTION_TIMEOUT = "no leader for an election timeout"
    TIMEOUT_NOW = "the leader transfers leadership"
    PRE_VOTES_WON = "a majority would vote for it"
    VOTES_WON = "a majority votes for it"
    VOTES_LOST = "a majority refuses"
    LEADER_SEEN = "hears from the leader of its term"
    NEWER_TERM = "learns of a newer term"
    DISK_HANGS = "its disk hangs, and the transfer has failed"
    QUORUM_LOST = "no majority answers for an election timeout"
    LEFT_QUORUM = "its own removal is committed"


TRANSITIONS: dict[tuple[Role, Event], Role] = {
    (Role.FOLLOWER, Event.ELECTION_TIMEOUT): Role.PRE_CANDIDATE,
    (Role.FOLLOWER, Event.TIMEOUT_NOW): Role.CANDIDATE,
    (Role.FOLLOWER, Event.LEADER_SEEN): Role.FOLLOWER,
    (Role.FOLLOWER, Event.NEWER_TERM): Role.FOLLOWER,
    (Role.PRE_CANDIDATE, Event.ELECTION_TIMEOUT): Role.PRE_CANDIDATE,
    (Role.PRE_CANDIDATE, Event.PRE_VOTES_WON): Role.CANDIDATE,
    (Role.PRE_CANDIDATE, Event.VOTES_LOST): Role.FOLLOWER,
    (Role.PRE_CANDIDATE, Event.LEADER_SEEN): Role.FOLLOWER,
    (Role.PRE_CANDIDATE, Event.NEWER_TERM): Role.FOLLOWER,
    (Role.CANDIDATE, Event.ELECTION_TIMEOUT): Role.PRE_CANDIDATE,
    (Role.CANDIDATE, Event.VOTES_WON): Role.LEADER,
    (Role.CANDIDATE, Event.VOTES_LOST): Role.FOLLOWER,
    (Role.CANDIDATE, Event.LEADER_SEEN): Role.FOLLOWER,
    (Role.CANDIDATE, Event.NEWER_TERM): Role.FOLLOWER,
    (Role.LEADER, Event.NEWER_TERM): Role.FOLLOWER,
    (Role.LEADER, Event.DISK_HANGS): Role.FOLLOWER,
    (Role.LEADER, Event.QUORUM_LOST): Role.FOLLOWER,
    (Role.LEADER, Event.LEFT_QUORUM): Role.FOLLOWER,
}


def next_role(role: Role, event: Event) -> Role:
    """Return the role after `event`.

    Raises RaftInvariantError for an impossible event, such as a leader seeing another leader in its term.
    """
    following = TRANSITIONS.get((role, event))
    if following is None:
        raise RaftInvariantError(f"invalid event for a {role.value}: {event.value}")
    return following
