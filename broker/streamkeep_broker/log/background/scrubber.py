"""Finds latent corruption by slowly reading all of a broker's logs, one at a time.

Without this scan, corruption in rarely read data might go unnoticed until the other replicas are damaged too.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Iterable
from contextlib import aclosing
from dataclasses import asdict
from itertools import accumulate
from typing import NamedTuple

from streamkeep_broker.log.background.heavy_work import HeavyWork, WorkEndedError
from streamkeep_broker.log.background.scrub import ScrubTask
from streamkeep_broker.log.background.tasks import DAMAGED, SCRUB
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_common.seams import Clock
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.tasks import cancel_and_wait

AT_ONCE_BYTES = 1 << 30
"""The most bytes of segments that one checksum scan (scrubbing task) covers, unless one segment is larger.

A scan's list of files is fixed when it starts, and compaction may replace those files, so scans are kept
short.
"""

BEGINS_AFTER_S = 600.0
"""The delay before the first scan, so that it does not compete with startup."""

_logger = logging.getLogger(__name__)


class FoundDamage(NamedTuple):
    """Corruption that lies in one of `segments`, and affects the records from `offset` on at the earliest."""

    reason: str
    offset: int
    segments: list[Segment]


class Scrubber:
    """Verifies the checksums of all logs in the background, to find corruption in rarely read data.

    It reads everything once per `scrub_interval_ms`, at no more than `scrub_rate_bytes` per second.
    """

    def __init__(
        self,
        logs: Iterable[PartitionLog],
        heavy_work: HeavyWork,
        *,
        clock: Clock,
        rng: random.Random,
        settings: BrokerSettings,
    ) -> None:
        self._logs = logs
        self._heavy_work = heavy_work
        self._clock = clock
        self._rng = rng
        self._interval_s = settings.scrub_interval_ms / 1000
        self._rate_bytes = settings.scrub_rate_bytes
        self._task: asyncio.Task[None] | None = None
        self.read_bytes = 0
        """The number of bytes verified since the broker started."""

    def start(self) -> None:
        if self._interval_s > 0:
            self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        await cancel_and_wait(self._task)
        self._task = None

    async def _run(self) -> None:
        await self._clock.sleep(min(BEGINS_AFTER_S, self._interval_s))
        while True:
            began_s = self._clock.monotonic()
            try:
                await self.scrub_all()
            except Exception:
                _logger.exception(
                    "unexpected error while scanning logs for corruption; the scan will restart"
                )
            rest_s = began_s + self._interval_s - self._clock.monotonic()
            await self._clock.sleep(max(rest_s, 1.0))

    async def scrub_all(self) -> None:
        """Verify the checksums of every log once.

        The order is random, so that a broker that restarts often still covers all logs eventually.
        """
        logs = list(self._logs)
        self._rng.shuffle(logs)
        for log in logs:
            try:
                await self.scrub(log)
            except (OSError, WorkEndedError) as error:  # deletions and disk failures are handled elsewhere
                _logger.info("could not finish scanning %s for corruption: %s", log.name, error)

    async def scrub(self, log: PartitionLog) -> None:
        """Verify the checksums of the log's segments, and mark the replica as damaged if one is wrong."""
        if found := await self.find_damage(log, log.log_start_offset, rate_bytes=self._rate_bytes):
            log.owner.log_damaged(found.reason)

    async def find_damage(self, log: PartitionLog, offset: int, *, rate_bytes: int) -> FoundDamage | None:
        """Verify the checksums from `offset` on, up to the first error. Raises OSError or WorkEndedError."""
        end_offset = log.flushed_end_offset
        while offset < end_offset and (segments := await _next_segments(log, offset)):
            files, first = [file_of(each) for each in segments], max(offset, log.log_start_offset)
            task = ScrubTask(directory=str(log.path), segments=files, start_offset=first)
            offset = segments[-1].next_offset
            fields = {"kind": SCRUB, "task": asdict(task), "rate_bytes": rate_bytes}
            async with aclosing(self._heavy_work.do(fields)) as results:
                result = await anext(results)
            if DAMAGED not in result:
                self.read_bytes += result["bytes"]
            elif log.still_has(segments):
                return FoundDamage(result[DAMAGED], first, segments)
        return None


async def _next_segments(log: PartitionLog, offset: int) -> list[Segment]:
    """Wait for any running compaction, and return the next segments to scan from `offset` on, if any."""
    async with log.cleaning.lock:
        if log.defects or log.is_suspended:
            return []
        left = [segment for segment in log.segments if segment.next_offset > offset]
    sizes = accumulate(segment.size for segment in left)
    return left[: max(1, sum(size <= AT_ONCE_BYTES for size in sizes))]
