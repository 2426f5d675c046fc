"""Finds how old a group's oldest unread records are, by looking up offsets by time.

Retention deletes a log from its start, so a record counts as no older than the youngest one before it. A
lookup by time tests exactly that, and needs no right to read records. The caller makes the lookups.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import Generic, TypeVar

from streamkeep_proto.v1.broker_pb2 import ListedOffset

P = TypeVar("P")

RECENT_MS = 60_000
"""The age that is tested first, so that a group that keeps up causes no lookup in a bucket."""
_SHARE_OF_TIME_LEFT = 16
_SHARE_OF_LIMIT = 4_096

LookUp = Callable[[Collection[tuple[P, int]]], Awaitable[Mapping[tuple[P, int], ListedOffset]]]
"""Finds the first record of each partition at or after a time in ms. It leaves out the lookups that fail."""


class AgeSearch(Generic[P]):
    """A binary search for the age of the oldest of the records at `positions`, up to `limit_ms`.

    `age_ms` is never too low, and too high by at most a sixteenth of the time that is left, or a 4,096th of
    the limit. The search ends early once the age is known to be under a minute, or under `floor_ms`.
    """

    def __init__(self, positions: Mapping[P, int], limit_ms: int, *, floor_ms: int = 0) -> None:
        self.positions = self.candidates = positions
        self.limit_ms = self.age_ms = limit_ms
        self.next_test_ms = min(RECENT_MS, limit_ms // 4) if positions else None
        self.overdue_ends: dict[P, int] = {}
        """Where the unread records that are older than the limit end. -1 is the end of the partition."""
        self.has_failed = False
        self._floor_ms = floor_ms
        self._lower_ms, self._upper_ms = 0, 2 * limit_ms
        if not positions:
            self.age_ms = 0

    def learn(self, found: Mapping[P, ListedOffset], now_ms: int) -> None:
        """Take each candidate's first record that is at most `next_test_ms` old."""
        tested_ms, self.next_test_ms = self.next_test_ms or 0, None
        if len(found) < len(self.candidates):
            self.has_failed = True
            return
        older = {each: at for each, at in self.candidates.items() if not 0 <= found[each].offset <= at}
        if older:
            self.candidates, self._lower_ms = older, tested_ms
            if tested_ms == self.limit_ms:
                self.overdue_ends = {each: found[each].offset for each in older}
                return
        else:
            self._upper_ms = tested_ms
            self.age_ms = max(0, now_ms - min(each.timestamp_ms for each in found.values()))
        self.next_test_ms = self._choose_test_ms()

    def _choose_test_ms(self) -> int | None:
        """Halve the tested bounds instead of `age_ms`, so that the groups of a topic share their lookups."""
        if self._upper_ms > self.limit_ms:
            return self.limit_ms
        precision_ms = max(
            (self.limit_ms - self.age_ms) // _SHARE_OF_TIME_LEFT, self.limit_ms // _SHARE_OF_LIMIT, 1
        )
        if not self._lower_ms or self.age_ms < self._floor_ms or self.age_ms - self._lower_ms <= precision_ms:
            return None
        return (self._lower_ms + self._upper_ms) // 2


async def find_ages(searches: Iterable[AgeSearch[P]], look_up: LookUp[P], now_ms: int) -> None:
    """Run the searches together, with one call of `look_up` for each of their steps."""
    searches = list(searches)
    while steps := {it: max(0, now_ms - it.next_test_ms) for it in searches if it.next_test_ms is not None}:
        found = await look_up({(each, at_ms): None for it, at_ms in steps.items() for each in it.candidates})
        for search, at_ms in steps.items():
            search.learn({it: found[it, at_ms] for it in search.candidates if (it, at_ms) in found}, now_ms)
