"""Majority calculations for votes and indexes, independent of logs and terms."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum


class VoteResult(Enum):
    OPEN = "open"
    WON = "won"
    LOST = "lost"


def majority(voters: int) -> int:
    return voters // 2 + 1


def reached_by_majority(values: Iterable[int]) -> int:
    """Return the highest value that a majority of voters has reached, or 0 if there are no voters.

    `values` has one value per voter. For example, match indexes of 5, 7 and 9 give 7.
    """
    ordered = sorted(values)
    return ordered[(len(ordered) - 1) // 2] if ordered else 0


def vote_result(voters: Sequence[int], ballots: Mapping[int, bool]) -> VoteResult:
    """Return the result of an election, counting only the ballots of voters."""
    granted = sum(ballots.get(voter, False) for voter in voters)
    if voters and granted >= majority(len(voters)):
        return VoteResult.WON
    refused = sum(not ballots.get(voter, True) for voter in voters)
    return VoteResult.LOST if len(voters) - refused < majority(len(voters)) else VoteResult.OPEN
