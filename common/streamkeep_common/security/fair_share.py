"""Shares a limit among principals, so that one of them cannot lock the others out. This performs no I/O."""

from __future__ import annotations

from collections import Counter
from typing import Final

MIN_RESERVE: Final = 16
SERVERS: Final = ""
"""The cluster's own servers. What they hold counts toward the limit, but they are never refused."""


class FairShare:
    """Counts what each principal holds of something, such as connections, and decides who may have more.

    Below `limit`, everyone may. At the limit, the principal with the most may not, and the others draw on
    `reserve`, which lies beyond the limit. Each gets about half of what is left of it, so that a second
    greedy principal does not lock out a third.
    """

    def __init__(self, limit: int, reserve: int | None = None) -> None:
        self.limit = limit
        self.reserve = max(MIN_RESERVE, limit // 16) if reserve is None else reserve
        self.total = 0
        self._held: Counter[str] = Counter()
        self._borrowed: Counter[str] = Counter()
        """What each principal has taken from the reserve since the limit was reached."""

    def held_by(self, principal: str) -> int:
        return self._held[principal]

    def largest(self) -> str:
        """Return the principal that holds the most, or "" if only servers hold anything."""
        return max((each for each in self._held if each != SERVERS), key=self.held_by, default="")

    def admits(self, principal: str, amount: int = 1) -> bool:
        if self.total < self.limit or principal == SERVERS:
            return True
        left = self.reserve - min(self._borrowed.total(), self.total - self.limit)
        has_most = 0 < self._held[principal] == self._held[self.largest()]
        return not has_most and amount <= left and self._borrowed[principal] < left

    def take(self, principal: str, amount: int = 1) -> None:
        if self.total >= self.limit and principal != SERVERS:
            self._borrowed[principal] += amount
        self._held[principal] += amount
        self.total += amount

    def release(self, principal: str, amount: int = 1) -> None:
        self.total -= amount
        for counts in (self._held, self._borrowed):
            counts[principal] -= amount
            if counts[principal] <= 0:
                del counts[principal]
        if self.total < self.limit:
            self._borrowed.clear()
