"""Appends a backup's objects to mirror partitions, continuing at each partition's log end."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing
from itertools import chain

from streamkeep._cluster.client import Client
from streamkeep.backup.archive import Backup, Meter
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import BackupError, UnreadableObjectError
from streamkeep.mirror.catalog import long_work_deadline
from streamkeep.mirror.logs.appending import Appender, MirrorAppends
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint

_logger = get_logger(__name__)


class Loading:
    """Loads the partitions of one restore. An unreadable object is an error, unless `missing` can list it."""

    def __init__(
        self,
        client: Client,
        backup: Backup,
        appends: MirrorAppends,
        meter: Meter,
        missing: dict[str, Piece] | None,
    ) -> None:
        self.ends: dict[TopicPartition, int] = {}
        """The end offset of each partition that has been loaded."""
        self._client = client
        self._backup = backup
        self._appends = appends
        self._meter = meter
        self._missing = missing

    async def run(
        self, partition: TopicPartition, topic: TopicInfo, source: TopicPartition, pieces: Sequence[Piece]
    ) -> None:
        """Load one partition."""
        point = self._backup.partitions[source]
        for piece in pieces:
            await self._load(partition, topic, point, piece)
            self._meter.add(piece.size_bytes)
        self.ends[partition] = pieces[-1].stop_offset if pieces else point.end_offset

    async def _load(
        self, partition: TopicPartition, topic: TopicInfo, point: PartitionPoint, piece: Piece
    ) -> None:
        """Append what the log lacks of one object. Retries download nothing, and last while they advance."""
        deadline = long_work_deadline(self._client)
        downloaded: list[list[Chunk] | None] = []

        async def attempt() -> None:
            with closing(
                await self._appends.open(partition, topic.topic_id, topic.mirror.version)
            ) as appender:
                deadline.observe(partition, appender.end_offset)
                if appender.end_offset < piece.start_offset:
                    raise BackupError(
                        f"{partition} has lost restored records", advice="Run the restore again."
                    )
                if appender.end_offset < piece.stop_offset:
                    if not downloaded:
                        downloaded.append(await self._read(piece))
                    if (chunks := downloaded[0]) is None:
                        # Otherwise a producer's later commit would also commit what a lost marker aborted.
                        appender.skip_to(piece.stop_offset, abort_open_transactions=True)
                    for chunk in chain.from_iterable(map(Chunk.as_columns, chunks or ())):
                        _append(appender, chunk, point.log_start_offset)
                        await asyncio.sleep(0)  # Converting a whole object may take seconds.
                # The limit lets a tiered topic upload, so that a restore need not fit on the disks.
                await appender.flush()
                appender.set_limits(
                    log_start_offset=point.log_start_offset, compaction_limit=point.stable_offset
                )
                await appender.flush()

        await deadline.retry(attempt, self._client.rng)

    async def _read(self, piece: Piece) -> list[Chunk] | None:
        try:
            return (await self._backup.read(piece)).chunks
        except UnreadableObjectError as error:
            if self._missing is None:
                error.advice = (
                    "The topics still cannot be used. Put the object back and run the restore again, or add "
                    "--skip-missing to leave its records out."
                )
                raise
            if error.message not in self._missing:
                _logger.warning("skipping: %s", error.message)
                self._missing[error.message] = piece
            return None


def _append(appender: Appender, chunk: Chunk, log_start_offset: int) -> None:
    """Append what the log lacks of `chunk`, without the batches that had been deleted."""
    end = appender.end_offset
    if chunk.next_offset <= (first := max(end, log_start_offset)):
        return
    if chunk.base_offset < first:
        frames = [(header, frame) for header, frame in chunk.split() if header.next_offset > first]
        chunk = chunk._replace(base_offset=frames[0][0].base_offset, frames=b"".join(it for _, it in frames))
    appender.skip_to(chunk.base_offset)
    appender.append((chunk.starting_at(end) if chunk.base_offset < end else chunk).frames, chunk.next_offset)
