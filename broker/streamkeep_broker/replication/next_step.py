"""Decides whether a replica may lead or follow, or what must be done to its log first.

A replica is always in one of six states, which `next_step` derives from its facts alone:

    state      the replica                                      lasts until
    RESET      moves its damaged files aside and starts empty   the attempt ends
    CUT        truncates a mirror as the metadata requires      the attempt ends
    TAKE_OVER  makes its log continue the records in the bucket the attempt ends
    WAIT       neither leads nor follows                        a fact changes
    LEAD       serves clients and followers                     a fact changes
    FOLLOW     copies the leader's log, and may truncate it     a fact changes

The first three are *repairs*. Nothing interrupts a repair, and the replica has no role during it. Any state
may follow any other, but a replica that needs several repairs gets them in the order above, and none of them
begins, nor does LEAD, before a follower's truncation has ended:

    RESET ──► CUT ──┬─ elected ──► TAKE_OVER ──► LEAD
                    └─ not elected ────────────► FOLLOW

The step is decided again when the metadata changes, a repair or a follower's truncation ends, the coordinator
accepts a report on the replica, or the time for which an incomplete log is kept is over.

This module performs no I/O.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple


class Step(Enum):
    """What a replica does next."""

    RESET = "reset"
    CUT = "cut"
    TAKE_OVER = "take over"
    WAIT = "wait"
    LEAD = "lead"
    FOLLOW = "follow"


class ReplicaFacts(NamedTuple):
    """Everything that decides a replica's next step."""

    has_leader: bool = False
    is_elected: bool = False
    """Whether the metadata names this replica as the leader."""
    is_leading: bool = False
    """Whether it already leads in the metadata's leader epoch."""
    is_changing: bool = False
    """Whether a follower's truncation is running, or a change of the log's files has failed halfway."""
    is_offline: bool = False
    has_defects: bool = False
    must_not_lead: bool = False
    must_not_follow: bool = False
    may_be_reset: bool = False
    """These three are those of `ReplicaTrouble`."""
    is_kept: bool = False
    """Whether the log is damaged but must not be discarded yet, because it may be the longest one left."""
    needs_cut: bool = False
    needs_takeover: bool = False


def next_step(facts: ReplicaFacts) -> Step:
    """Return what a replica with these facts does next."""
    if facts.may_be_reset and facts.has_leader and not (facts.is_kept or facts.is_offline):
        return Step.WAIT if facts.is_changing else Step.RESET
    if facts.is_elected and facts.must_not_lead:
        return Step.WAIT  # even a cut could make the lost log look like one that has records
    if facts.needs_cut:
        return _if_repairable(facts, Step.CUT)
    if not facts.is_elected:
        return Step.FOLLOW if facts.has_leader and not facts.must_not_follow else Step.WAIT
    if facts.needs_takeover and not facts.is_leading:
        return _if_repairable(facts, Step.TAKE_OVER)
    return Step.WAIT if facts.is_changing and not facts.is_leading else Step.LEAD


def _if_repairable(facts: ReplicaFacts, repair: Step) -> Step:
    return Step.WAIT if facts.is_changing or facts.is_offline or facts.has_defects else repair
