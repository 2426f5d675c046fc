"""Times the slow heartbeats of all idle fetch streams with one timer.

Waking up costs a broker more than a heartbeat does, so those that are due soon are sent together.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable

from streamkeep_broker.streaming.limits import SLOW_HEARTBEAT_S

EARLY_S = 0.05
"""How much too early a heartbeat may be sent."""
BEATS_AT_ONCE = 100
"""How many heartbeats are sent before other work gets its turn."""

Beat = Callable[[], None]


class IdleHeartbeats:
    """Calls each function every SLOW_HEARTBEAT_S, from `add` until `remove`."""

    def __init__(self) -> None:
        self._due_s: OrderedDict[Beat, float] = OrderedDict()
        """In the order of the times, since all have the same interval."""
        self._timer: asyncio.TimerHandle | None = None

    def add(self, beat: Beat) -> None:
        loop = asyncio.get_running_loop()
        self._due_s[beat] = loop.time() + SLOW_HEARTBEAT_S
        if self._timer is None:
            self._timer = loop.call_later(SLOW_HEARTBEAT_S, self._beat)

    def remove(self, beat: Beat) -> None:
        del self._due_s[beat]
        if not self._due_s and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _beat(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        due: list[Beat] = []
        for beat, due_s in self._due_s.items():
            if due_s > now_s + EARLY_S or len(due) == BEATS_AT_ONCE:
                break
            due.append(beat)
        for beat in due:
            self._due_s[beat] = now_s + SLOW_HEARTBEAT_S
            self._due_s.move_to_end(beat)
        self._timer = loop.call_at(next(iter(self._due_s.values())), self._beat)
        for beat in due:
            beat()
