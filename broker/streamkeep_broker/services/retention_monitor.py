"""Measures how close the groups that this broker hosts are to losing unread records to retention."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from functools import cache
from typing import NamedTuple

from streamkeep_broker.groups.group import Partition
from streamkeep_broker.groups.host import GROUPS_AT_ONCE, GroupHost
from streamkeep_broker.groups.lag import GroupPositions, OffsetRange
from streamkeep_common.holds import settings_in_force, stops_compaction
from streamkeep_common.unread_ages import AgeSearch, LookUp, find_ages
from streamkeep_common.waiting import WAIT_MS

REFRESH_MS = 60_000
"""How long a measurement serves a group that moves. That of a group that stands still only grows older."""

_Key = tuple[str, bytes]
"""A group's name and a topic's id."""


class _Limit(NamedTuple):
    """The age at which a topic may drop a record or a tombstone that only the `named` groups can keep."""

    age_ms: int
    named: tuple[str, ...]


class _Measured(NamedTuple):
    search: AgeSearch[Partition]
    time_ms: int

    def serves(self, wanted: AgeSearch[Partition], now_ms: int) -> bool:
        is_fresh = now_ms - self.time_ms < min(REFRESH_MS, wanted.limit_ms // 20)
        is_still = wanted.positions == self.search.positions
        return wanted.limit_ms == self.search.limit_ms and (is_fresh or is_still)


class RetentionMonitor:
    """Follows the lag monitor's rounds in a task of its own, because a lookup may wait for a bucket."""

    def __init__(self, host: GroupHost, look_up: LookUp[Partition]) -> None:
        self._host = host
        self._look_up = look_up
        self._wanted: dict[_Key, AgeSearch[Partition]] = {}
        self._measured: dict[_Key, _Measured] = {}
        self._is_due = asyncio.Event()

    def used_ratio(self, group: str, topic_id: bytes) -> float | None:
        """Return the share of its retention that the oldest unread record has used, or None if unknown."""
        if (group, topic_id) not in self._wanted:
            return 0.0
        if (measured := self._measured.get((group, topic_id))) is None:
            return None
        age_ms = measured.search.age_ms + max(0, self._host.clock.now_ms() - measured.time_ms)
        return min(1.0, age_ms / max(1, measured.search.limit_ms))

    async def follow(self, groups: Iterable[GroupPositions], ranges: Mapping[Partition, OffsetRange]) -> None:
        """Take the groups' current positions, and have those measured that retention does not wait for."""
        limit_of, wanted = cache(self._limit), {}
        for number, group in enumerate(groups, start=1):
            for topic_id, positions in group.unread(self._host.topics.image, ranges).items():
                if (limit := limit_of(topic_id)) and group.name not in limit.named:
                    wanted[group.name, topic_id] = AgeSearch(positions, limit.age_ms)
            if number % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)
        self._wanted = wanted
        self._is_due.set()

    async def run(self) -> None:
        """Measure until cancelled. If a lookup fails, the last measurement stays."""
        while await self._is_due.wait():
            self._is_due.clear()
            now_ms = self._host.clock.now_ms()
            known = self._measured = {key: it for key, it in self._measured.items() if key in self._wanted}
            due = {
                key: search
                for key, search in self._wanted.items()
                if key not in known or not known[key].serves(search, now_ms)
            }
            await find_ages(due.values(), self._look_up, now_ms)
            known.update((key, _Measured(it, now_ms)) for key, it in due.items() if not it.has_failed)

    def _limit(self, topic_id: bytes) -> _Limit | None:
        topic = self._host.topics.image.topics.get(topic_id)
        if topic is None or topic.internal:
            return None
        settings, ages_ms = settings_in_force(topic), []
        if settings.deletes and settings.retention_ms >= 0:
            ages_ms.append(settings.retention_ms + (WAIT_MS if settings.records_wait else 0))
        if settings.compacts and not stops_compaction(topic.hold):
            ages_ms.append(settings.delete_retention_ms + (WAIT_MS if settings.tombstones_wait else 0))
        return _Limit(min(ages_ms), settings.retain_for) if ages_ms else None
