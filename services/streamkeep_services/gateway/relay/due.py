"""Gives the records of a request their due times, by the SDK's rules, before any of them is sent."""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.producer.due import DueTimes, check_distance
from streamkeep.producer.retentions import Retentions
from streamkeep_services.gateway.relay.sending import NewRecords

_EARLIEST_MS = 10**10
"""A smaller time is a mistake, such as a date that a library has turned into 0."""


class DueTimeWriter:
    """Remembers the retentions of one client's topics."""

    def __init__(self, client: Client) -> None:
        self._clock, self._retentions = client.clock, Retentions(client)

    async def write(self, topic: str, records: NewRecords) -> None:
        """Put the due times into the records' headers. Raises ValueError if a queue could not keep one."""
        now_ms, times_ms = self._clock.now_ms(), []
        for index, (due_ms, after_ms) in enumerate(zip_longest(records.due_ms, records.due_after_ms)):
            try:
                times_ms.append(_due_ms(due_ms, after_ms, now_ms))
            except ValueError as error:
                raise ValueError(f"record {index}: {error}") from None
        stamps_ms = [now_ms if each is None else each for each in records.timestamps_ms]
        times = DueTimes(times_ms, stamps_ms or now_ms, now_ms)
        times.check(topic, await self._retentions.confirmed(topic, times.fit))
        headers: list[Any] = times.added_to(records.headers)
        records.headers = [each or () for each in headers]


def _due_ms(due_ms: int | None, after_ms: int | None, now_ms: int) -> int | None:
    if after_ms is not None:
        if due_ms is not None:
            raise ValueError("give either due_ms or due_after_ms, not both")
        due_ms = now_ms + max(0, after_ms)
    if due_ms is not None:
        check_distance(due_ms - now_ms)
        if due_ms < _EARLIEST_MS:
            raise ValueError(f"due_ms is {due_ms}, but must be in ms since 1970, not in seconds or a delay")
    return due_ms
