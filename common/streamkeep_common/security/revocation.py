"""Ends open streams whose credentials have expired or were revoked."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass
from typing import Final, TypeVar

from streamkeep_common.seams import Clock
from streamkeep_common.security.identity import Identity, RefusedError

T = TypeVar("T")

CHECK_INTERVAL_S: Final = 0.5


@dataclass(slots=True, eq=False)
class _Watched:
    identity: Identity
    deadline: asyncio.Timeout
    lapse: str = ""


class Revocations:
    """One timer looks at all streams, so a message costs nothing and an idle stream ends as well."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._streams: set[_Watched] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, handler: Awaitable[T], identity: Identity) -> T:
        """Cancels the handler and raises RefusedError when the identity lapses."""
        watched = _Watched(identity, asyncio.timeout(None))
        try:
            async with watched.deadline:
                self._streams.add(watched)
                self._schedule()
                return await handler
        except TimeoutError:
            if not watched.lapse:
                raise
            raise RefusedError(watched.lapse) from None
        finally:
            self._streams.discard(watched)

    def _schedule(self) -> None:
        if self._timer is None and self._streams:
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)

    def _check(self) -> None:
        self._timer = None
        self._schedule()
        now_ms = self._clock.now_ms()
        for watched in tuple(self._streams):
            watched.lapse = watched.identity.lapse(now_ms)
            if watched.lapse:
                self._streams.remove(watched)
                watched.deadline.reschedule(0)
