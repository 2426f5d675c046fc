"""Remembers what the cluster has said about access, briefly as a rule and for longer during an outage."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Hashable
from http import HTTPStatus
from typing import Generic, TypeVar

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_services.web.refusals import RefusalError

OUTAGE_GRACE_S = 3_600.0
"""For how long the last answer can stand in while the cluster gives none."""
_ASK_TIMEOUT_S = 10.0
_OUTAGE_AFTER_S = 4.0
"""How long a caller for whom the last answer will do waits for a new one."""
_OUTAGE_MEMORY_S = 15.0
"""For how long after an unanswered question such callers do not wait at all."""
_MAX_CACHED = 10_000

T = TypeVar("T")


class Answers(Generic[T]):
    """The cluster's answers by key. Concurrent callers share one question."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._known: dict[Hashable, tuple[float, T]] = {}
        self._asking: dict[Hashable, asyncio.Task[T | RefusalError]] = {}
        self._unanswered_s = -math.inf

    async def get(
        self, key: Hashable, ask: Callable[[], Awaitable[T]], *, max_age_s: float, in_outage: bool
    ) -> T:
        """With `in_outage`, an older answer will do if the cluster gives no other. Raises RefusalError."""
        known, now_s = self._known.get(key), self._clock.monotonic()
        if known and now_s - known[0] < max_age_s:
            return known[1]
        if key not in self._asking:
            self._asking[key] = start_task(self._ask(key, ask))
        asking = self._asking[key]
        if known and in_outage and now_s - known[0] < OUTAGE_GRACE_S and await self._is_outage(asking):
            return known[1]
        if isinstance(answer := await asyncio.shield(asking), RefusalError):
            raise RefusalError(answer.status, str(answer))
        return answer

    def last(self, key: Hashable) -> T | None:
        """Return the last answer, however old."""
        return self._known[key][1] if key in self._known else None

    async def close(self) -> None:
        await cancel_and_wait(*self._asking.values())

    async def _is_outage(self, asking: asyncio.Task[T | RefusalError]) -> bool:
        if self._clock.monotonic() - self._unanswered_s < _OUTAGE_MEMORY_S:
            return True
        await asyncio.wait([asking], timeout=_OUTAGE_AFTER_S)
        if not asking.done():
            self._unanswered_s = self._clock.monotonic()
            return True
        answer = asking.result()
        return isinstance(answer, RefusalError) and answer.status == HTTPStatus.SERVICE_UNAVAILABLE

    async def _ask(self, key: Hashable, ask: Callable[[], Awaitable[T]]) -> T | RefusalError:
        asked_s = self._clock.monotonic()
        try:
            async with asyncio.timeout(_ASK_TIMEOUT_S):
                answer = await ask()
        except RefusalError as error:
            self._known.pop(key, None)
            return error
        except (TimeoutError, StreamkeepError) as error:
            if key in self._known:  # A stranger's question must not be able to feign an outage.
                self._unanswered_s = self._clock.monotonic()
            reason = error.message if isinstance(error, StreamkeepError) else "it does not answer"
            return RefusalError(
                HTTPStatus.SERVICE_UNAVAILABLE, f"Cannot ask the cluster for access: {reason}"
            )
        finally:
            del self._asking[key]
        self._unanswered_s = -math.inf
        self._known.pop(key, None)
        self._known[key] = asked_s, answer
        if len(self._known) > _MAX_CACHED:
            del self._known[next(iter(self._known))]
        return answer
