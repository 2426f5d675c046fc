"""Keeps each log directory's record of how far this broker has seen the metadata log up to date.

The record lets a coordinator notice that its log has gone back in time. It is written in the background, so
that a slow disk delays no change of leader. Only new producer ids wait for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.manager import LogManager
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.history import position_of, recency
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_watched
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

RETRY_S = 1.0
PRODUCER_IDS_WAIT_S = 1.0
"""How long new producer ids wait for the disks. A disk that takes longer must not stop all producers."""


class Remembering:
    """Writes the position of the broker's latest image to all of its log directories."""

    def __init__(self, logs: LogManager, *, clock: Clock, on_failure: Callable[[Exception], None]) -> None:
        self._logs = logs
        self._clock = clock
        self._on_failure = on_failure
        self._image = ClusterImage()
        self._writers: dict[OpenDirectory, asyncio.Task[None]] = {}
        self._moved = AutoResetEvent()

    @property
    def seen(self) -> MetadataPosition:
        """The latest position that the broker has acted on, in this run or an earlier one."""
        stored = (each.position for each in self._logs.open_directories)
        return max([position_of(self._image), *stored], key=recency)

    def acted_on(self, image: ClusterImage) -> None:
        """Start storing the image's position. Call this after the replicas have been given the image."""
        self._image = image
        for log_dir in self._logs.open_directories:
            if log_dir not in self._writers and self._is_behind(log_dir):
                self._writers[log_dir] = run_watched(self._write(log_dir), self._on_failure)

    async def wait_for_ids(self, block: range) -> None:
        """Wait until the directories record the allocation of these producer ids. One caller at a time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(PRODUCER_IDS_WAIT_S):
                while self._image.next_producer_id < block.stop:
                    await self._moved.wait()
                wanted = recency(position_of(self._image))
                while not any(recency(each.position) >= wanted for each in self._logs.open_directories):
                    await self._moved.wait()

    async def stop(self) -> None:
        """Stop writing. The log manager waits for a write that has begun."""
        await cancel_and_wait(*self._writers.values())

    def _is_behind(self, log_dir: OpenDirectory) -> bool:
        is_older = recency(log_dir.position) < (self._image.cluster_epoch, self._image.index)
        return is_older and not log_dir.directory.is_offline

    async def _write(self, log_dir: OpenDirectory) -> None:
        while self._is_behind(log_dir):
            is_stored = await log_dir.remember(position_of(self._image))
            self._moved.set()
            if not is_stored:
                await self._clock.sleep(RETRY_S)
        del self._writers[log_dir]
