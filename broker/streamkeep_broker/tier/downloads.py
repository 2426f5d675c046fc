"""Downloads from the bucket that all of a broker's readers share, within one memory budget.

A reader never waits here. It is told that its data is not ready, and is woken to ask again. A download that
fails wakes its readers after a pause, so it is repeated only while a reader still wants it.

What is downloaded for a consumer is *held* until it has been read, however slowly, unless its room is needed.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_common.tier.sealing import DamagedObjectError

KEPT_S = 10.0
"""How long a download is kept after its last use, and keeps its room for its first reader."""
HELD_S = 900.0
"""How long a held download is kept after its last use."""
IN_USE_S = 1.0
"""How long a partly read download keeps its room against others that are waiting."""
DAMAGE_KEPT_S = 5.0
"""How long damage is reported without asking the bucket again. Work queues retry every 50 ms."""
RETRY_S = 0.5
OUTAGE_S = 35.0
"""How long a failure is reported unless a download succeeds. The next attempt ends within this time."""
TIDY_S = 0.25
AT_ONCE = 16

Wake = Callable[[], None]

_logger = logging.getLogger(__name__)


class NotReadyError(Exception):
    """The data is being downloaded. The reader will be woken."""


class Wanted(NamedTuple):
    """Something to download. `load` raises BucketError or DamagedObjectError."""

    key: Hashable
    size_bytes: int
    load: Callable[[], Awaitable[Any]]
    is_held: bool = False
    """Whether the reader will come back for it until it calls `finished_with`."""


@dataclass(slots=True)
class _Download:
    wanted: Wanted
    is_held: bool
    waiting: dict[Wake, None] = field(default_factory=dict)
    value: Any = None
    damage: str = ""
    reserved_bytes: int = 0
    needed_until_s: float = math.inf
    kept_until_s: float = math.inf

    @property
    def kept_s(self) -> float:
        return HELD_S if self.is_held else KEPT_S


class Downloads:
    """Starts downloads in order of arrival, as the budget has room for them, and keeps their results."""

    def __init__(self, clock: Clock, *, limit_bytes: int, on_failure: Callable[[Exception], None]) -> None:
        self.clock = clock
        self._limit_bytes = limit_bytes
        self._on_failure = on_failure
        self._all: dict[Hashable, _Download] = {}
        self._queue: deque[_Download] = deque()
        self._running: dict[Hashable, asyncio.Task[None]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False
        self.used_bytes = 0
        self._problem = ""
        self._outage_until_s = 0.0

    def __contains__(self, key: Hashable) -> bool:
        return key in self._all

    @property
    def share_bytes(self) -> int:
        """The size at which all current downloads would fit in the budget together."""
        return self._limit_bytes // max(1, len(self._all))

    def has_spare(self, size_bytes: int) -> bool:
        """Return whether this much more can be held, and leave half the budget for what is read at once."""
        held_bytes = sum(each.wanted.size_bytes for each in self._all.values() if each.is_held)
        return held_bytes + size_bytes <= self._limit_bytes // 2

    @property
    def outage(self) -> str:
        """Why the bucket did not serve the last download, if that was recently. Damage is no outage."""
        return self._problem if self.clock.monotonic() < self._outage_until_s else ""

    def end_outage(self) -> None:
        """Stop reporting the last failure, since the bucket works again or has been replaced."""
        self._outage_until_s = 0.0

    async def stop(self) -> None:
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        await cancel_and_wait(*self._running.values())

    def take(self, wanted: Wanted, wake: Wake) -> Any:
        """Return the downloaded value, or raise DamagedObjectError or NotReadyError."""
        download = self._all.get(wanted.key) or self._add(wanted)
        if download.damage:
            raise DamagedObjectError(download.damage)
        download.is_held |= wanted.is_held
        if download.value is None:
            download.waiting[wake] = None
            raise NotReadyError
        now_s = self.clock.monotonic()
        download.needed_until_s, download.kept_until_s = now_s + IN_USE_S, now_s + download.kept_s
        return download.value

    def read_ahead(self, wanted: Wanted, *, is_due_soon: bool = False) -> Any:
        """Return the value if it is there. Otherwise start its download if there is spare room, which for
        one that `is_due_soon` includes the room of idle downloads.
        """
        if (download := self._all.get(wanted.key)) is not None:
            if download.value is not None:
                download.kept_until_s = self.clock.monotonic() + download.kept_s
            return download.value
        may_start = not self._queue and len(self._running) < AT_ONCE
        if (
            may_start
            and (is_due_soon or self.has_spare(wanted.size_bytes))
            and self._make_room(wanted.size_bytes)
        ):
            self._add(wanted)
        return None

    def finished_with(self, key: Hashable, *, kept_s: float = KEPT_S) -> None:
        """Let other downloads have the room of one that a reader has read to its end."""
        if (download := self._all.get(key)) is not None and download.value is not None:
            download.is_held, download.needed_until_s = False, 0.0
            download.kept_until_s = self.clock.monotonic() + kept_s
            self._start_waiting()

    def _add(self, wanted: Wanted) -> _Download:
        download = self._all[wanted.key] = _Download(wanted, wanted.is_held)
        self._queue.append(download)
        self._start_waiting()
        self._tidy_later()
        return download

    def _start_waiting(self) -> None:
        while self._queue and len(self._running) < AT_ONCE and not self._is_stopped:
            wanted = self._queue[0].wanted
            if not self._make_room(wanted.size_bytes):
                return
            download = self._queue.popleft()
            download.reserved_bytes = wanted.size_bytes
            self.used_bytes += wanted.size_bytes
            self._running[wanted.key] = run_watched(self._download(download), self._on_failure)

    def _make_room(self, size_bytes: int) -> bool:
        """Drop idle downloads, the held ones last, until this one fits. Returns whether it does."""
        if self._fits(size_bytes):
            return True
        now_s = self.clock.monotonic()
        idle = (each for each in self._all.values() if each.needed_until_s <= now_s)
        for download in sorted(idle, key=lambda each: (each.is_held, each.kept_until_s)):
            self._drop(download)
            if self._fits(size_bytes):
                return True
        return False

    def _fits(self, size_bytes: int) -> bool:
        return not self.used_bytes or self.used_bytes + size_bytes <= self._limit_bytes

    async def _download(self, download: _Download) -> None:
        problem, kept_s = "", download.kept_s
        try:
            download.value = await download.wanted.load()
        except DamagedObjectError as error:
            problem = download.damage = error.message
            kept_s = DAMAGE_KEPT_S
        except BucketError as error:
            problem, kept_s = str(error), RETRY_S
        del self._running[download.wanted.key]
        if problem and (not self._problem or (download.damage and problem != self._problem)):
            _logger.error("cannot read from the bucket: %s", problem)
        self._problem = problem
        now_s = self.clock.monotonic()
        self._outage_until_s = 0.0 if download.damage else now_s + OUTAGE_S
        download.kept_until_s = now_s + kept_s
        if problem:
            self._release(download)
        else:
            download.needed_until_s = now_s + (KEPT_S if download.waiting else IN_USE_S)
        if download.damage or not problem:
            self._wake(download)
        self._start_waiting()

    def _release(self, download: _Download) -> None:
        self.used_bytes -= download.reserved_bytes
        download.reserved_bytes = 0

    def _drop(self, download: _Download) -> None:
        self._release(download)
        del self._all[download.wanted.key]

    def _wake(self, download: _Download) -> None:
        waiting, download.waiting = download.waiting, {}
        for wake in waiting:
            wake()

    def _tidy_later(self) -> None:
        if self._timer is None and self._all and not self._is_stopped:
            self._timer = asyncio.get_running_loop().call_later(TIDY_S, self._tidy)

    def _tidy(self) -> None:
        self._timer, now_s = None, self.clock.monotonic()
        expired = [each for each in self._all.values() if each.kept_until_s <= now_s]
        for download in expired:
            self._drop(download)
        for download in expired:
            self._wake(download)
        self._start_waiting()
        self._tidy_later()
