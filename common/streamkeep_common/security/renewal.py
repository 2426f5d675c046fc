"""Schedules the renewal of a client's credentials, each time half of their remaining lifetime has passed.

The first attempt is early enough to outlast an identity provider that is slow or down. Attempts become more
frequent toward the end, because some providers return their cached token until shortly before it expires.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Final

from streamkeep_common.tasks import start_task

TIMEOUT_S: Final = 10.0
"""How long to wait for a server's response to a login."""
SHORTEST_WAIT_S: Final = 0.2
LONGEST_OVERDUE_WAIT_S: Final = 5.0
GIVE_UP_S: Final = 600.0
"""How long after credentials expire the client stops trying to renew them.

No server accepts them any later, whatever its `oidc_clock_skew_ms`.
"""


def renewal_wait_s(remaining_s: float) -> float:
    """Return the seconds to wait before trying to renew credentials that expire in `remaining_s`.

    Returns infinity if they expired more than GIVE_UP_S ago.
    """
    if remaining_s < -GIVE_UP_S:
        return math.inf
    # Wait for half the remaining lifetime. After expiry, back off as time passes.
    half_s = remaining_s / 2 if remaining_s > 0 else min(-remaining_s / 2, LONGEST_OVERDUE_WAIT_S)
    return max(half_s, SHORTEST_WAIT_S)


class RenewalTimer:
    """Calls `renew` each time half of the credentials' remaining lifetime has passed.

    Between calls it uses only an event loop timer, not an asyncio task.
    """

    def __init__(
        self,
        remaining_s: Callable[[], float],
        renew: Callable[[], Awaitable[None]],
        *,
        longest_wait_s: float = math.inf,
    ) -> None:
        self._remaining_s = remaining_s
        self._renew = renew
        self._longest_wait_s = longest_wait_s
        self._waiting: asyncio.TimerHandle | None = None
        self._renewing: asyncio.Task[None] | None = None
        self._is_closed = False

    def start(self) -> None:
        """Start the timer, unless it is already running."""
        if self._is_closed or self._waiting is not None or self._renewing is not None:
            return
        wait_s = renewal_wait_s(self._remaining_s())
        if math.isfinite(wait_s):
            loop = asyncio.get_running_loop()
            self._waiting = loop.call_later(min(wait_s, self._longest_wait_s), self._begin)

    def restart(self) -> None:
        """Restart the schedule after the credentials have changed."""
        self._stop_waiting()
        self.start()

    def close(self) -> None:
        self._is_closed = True
        self._stop_waiting()
        if self._renewing is not None:
            self._renewing.cancel()

    def _stop_waiting(self) -> None:
        if self._waiting is not None:
            self._waiting.cancel()
            self._waiting = None

    def _begin(self) -> None:
        self._waiting, self._renewing = None, start_task(self._run(), name="streamkeep-renewal")

    async def _run(self) -> None:
        try:
            await self._renew()
        finally:
            self._renewing = None
            self.start()
