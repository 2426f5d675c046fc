"""Reports how long the flushes of each log directory take, and remembers how fast they have been."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterator
from functools import partial

from streamkeep_broker.log.directories.flush_note import note_flush
from streamkeep_broker.log.directories.flush_times import SLOW_S
from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.manager import LogManager
from streamkeep_common.seams import Clock, Disk
from streamkeep_common.server.echoes import as_uint32
from streamkeep_proto.v1.vitals_pb2 import DiskVitals

MAX_PATH = 200
CHECK_S = 1.0
SETTLED_S = 60.0
"""The best time falls quickly after a start, so it is stored after this long, or once the disk is slow."""

_logger = logging.getLogger(__name__)


def disk_vitals(logs: LogManager) -> Iterator[DiskVitals]:
    """Yield the flush times of the directories that are online and have flushed recently."""
    for log_dir in logs.open_directories:
        directory, recent = log_dir.directory, log_dir.volume.recent_flushes()
        if recent is not None and not directory.is_offline:
            # Heartbeats stay small, so that they pass where large packets do not.
            path = str(directory.path) if recent.median_s >= SLOW_S else ""
            yield DiskVitals(
                directory_id=directory.id,
                path=path.encode(errors="replace").decode()[:MAX_PATH],
                flush_us=as_uint32(1e6 * recent.median_s),
                latest_flush_us=as_uint32(1e6 * recent.latest_s),
                usual_flush_us=as_uint32(1e6 * log_dir.volume.flush_times.usual_s),
                idle_ms=as_uint32(1e3 * recent.idle_s),
            )


async def remember_best_flushes(logs: LogManager, clock: Clock, *, may_store: Callable[[], bool]) -> None:
    """Keep each directory's best flush time in a file, so that a restart does not hide a degraded disk."""
    await asyncio.gather(*(_remember(each, logs.disk, clock, may_store) for each in logs.open_directories))


async def _remember(log_dir: OpenDirectory, disk: Disk, clock: Clock, may_store: Callable[[], bool]) -> None:
    volume, settled_at, stored_s = log_dir.volume, clock.monotonic() + SETTLED_S, math.inf
    while not log_dir.directory.is_offline:
        recent, times = volume.recent_flushes(), volume.flush_times
        is_due = clock.monotonic() >= settled_at or (recent is not None and recent.median_s >= SLOW_S)
        if is_due and times.usual_s < stored_s / 2 and may_store():
            try:
                stored_s = await volume.run_blocking(partial(note_flush, disk, log_dir.path, times.usual_s))
            except OSError as error:  # the flushes themselves decide whether the disk is full or has failed
                _logger.warning("cannot keep the best flush time of %s: %s", log_dir.path, error)
                return
            times.usual_s = min(times.usual_s, stored_s)
        await clock.sleep(CHECK_S)
