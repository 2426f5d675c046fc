"""Receives a metadata snapshot from the Raft leader, and offers it to the Raft core.

Each chunk is written to a file and added to an in-memory image as it arrives. Only one snapshot is received
at a time. A new transfer cancels the previous one, which its sender has abandoned.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from streamkeep_common.errors import InvalidRequestError, StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage, SnapshotBuilder
from streamkeep_common.seams import Disk, ServerStream, Worker
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.quorum.admission import check_snapshot
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.raft import RaftLog
from streamkeep_coordinator.storage.snapshots import ReceivedSnapshot, SnapshotId
from streamkeep_proto.v1.raft_pb2 import (
    RaftHello,
    RaftMessage,
    SnapshotChunk,
    SnapshotHeader,
    SnapshotInstalled,
    SnapshotReceived,
)

CHUNK_TIMEOUT_S = 10.0

_logger = logging.getLogger(__name__)

Stream = ServerStream[SnapshotChunk, SnapshotInstalled]


class Arrived(NamedTuple):
    """A snapshot received from the leader: its durable but not yet installed file, and the metadata in it."""

    id: SnapshotId
    file: ReceivedSnapshot
    image: ClusterImage


class SnapshotReceiver:
    """Receives the snapshots that the Raft leader sends with InstallSnapshot.

    `accept_hello` checks the sender's identity, and `step` passes a message to the Raft core.
    """

    def __init__(
        self,
        disk: Disk,
        directory: Path,
        worker: Worker,
        local: LocalCoordinator,
        *,
        image: Callable[[], ClusterImage],
        log: Callable[[], RaftLog],
        accept_hello: Callable[[RaftHello], Awaitable[None]],
        step: Callable[[RaftMessage], None],
    ) -> None:
        self._disk = disk
        self._directory = directory
        self._worker = worker
        self._local = local
        self._image = image
        self._log = log
        self._accept_hello = accept_hello
        self._step = step
        self._receiving: asyncio.Task[None] | None = None
        self._arrived: Arrived | None = None

    async def install(self, stream: Stream) -> None:
        """Handle an InstallSnapshot stream."""
        try:
            first = await self._next(stream)
            if not first.HasField("header"):
                raise InvalidRequestError("a snapshot must begin with its header")
            check_snapshot(first.header)
            await self._accept_hello(first.header.hello)
            await self._alone(partial(self._receive, stream, first))
        except (StreamkeepError, TimeoutError) as error:
            reason = (
                error
                if isinstance(error, StreamkeepError)
                else InvalidRequestError("timed out waiting for a snapshot chunk")
            )
            _logger.warning("rejected a snapshot: %s", reason)
            await stream.send(SnapshotInstalled(error=to_proto(reason)))
            return
        await stream.send(SnapshotInstalled())

    def take(self, snapshot: SnapshotReceived) -> Arrived:
        """Return the received snapshot that the Raft core has asked to install. The caller now owns it."""
        arrived, self._arrived = self._arrived, None
        assert arrived is not None, "no snapshot has arrived"
        assert (arrived.id.index, arrived.id.term) == (snapshot.index, snapshot.last_term), "wrong snapshot"
        return arrived

    async def close(self) -> None:
        await cancel_and_wait(self._receiving)

    async def _alone(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        while self._receiving is not None and not self._receiving.done():
            await self.close()  # check again afterwards: another waiting transfer may have started
        task = self._receiving = asyncio.create_task(work())
        try:
            await task
        except asyncio.CancelledError:
            if not task.cancelled() or (current := asyncio.current_task()) is None or current.cancelling():
                raise
            raise InvalidRequestError("the snapshot was superseded by a newer one") from None

    async def _receive(self, stream: Stream, first: SnapshotChunk) -> None:
        header = first.header
        if header.index <= self._log().base_index:
            return  # already installed, or being installed
        snapshot_id = SnapshotId(header.index, header.last_term)
        file = ReceivedSnapshot(self._disk, self._directory, snapshot_id)
        try:
            builder = SnapshotBuilder(self._image())
            chunk = first
            await self._add(file, builder, chunk)
            while not chunk.is_last:
                chunk = await self._next(stream)
                await self._add(file, builder, chunk)
            await self._worker.run(file.finish)
        except BaseException:
            self._discard(file)
            raise
        arrived = Arrived(snapshot_id, file, builder.finish(snapshot_id.index))
        self._offer(arrived, header)
        if self._arrived is not arrived:
            self._discard(file)

    def _discard(self, file: ReceivedSnapshot) -> None:
        """Discard a received snapshot's file in the background, before any disk work that is queued later."""
        self._worker.run(file.discard).add_done_callback(_note_failure)

    async def _add(self, file: ReceivedSnapshot, builder: SnapshotBuilder, chunk: SnapshotChunk) -> None:
        await self._worker.run(partial(file.add, chunk.snapshot.SerializeToString()))
        builder.add_terms(chunk.snapshot)
        builder.add(chunk.snapshot.records)

    def _offer(self, arrived: Arrived, header: SnapshotHeader) -> None:
        """Pass a received snapshot to the Raft core, and keep it if the core decides to replace its log."""
        self._step(
            RaftMessage(
                sender=header.hello.coordinator_id,
                sender_directory_id=header.hello.directory_id,
                receiver=self._local.id,
                receiver_directory_id=self._local.directory_id,
                term=header.term,
                snapshot_received=SnapshotReceived(
                    index=header.index,
                    last_term=header.last_term,
                    quorum=header.quorum if header.HasField("quorum") else None,
                ),
            )
        )
        restored = self._log().restored
        if restored is not None and restored.index == arrived.id.index:
            self._arrived = arrived

    async def _next(self, stream: Stream) -> SnapshotChunk:
        async with RunningTimeout(CHUNK_TIMEOUT_S):
            chunk = await stream.receive()
        if chunk is None:
            raise InvalidRequestError("the stream ended before the snapshot was complete")
        return chunk


def _note_failure(discarded: asyncio.Future[None]) -> None:
    if not discarded.cancelled() and (error := discarded.exception()) is not None:
        _logger.warning("could not delete a partial snapshot; the next restart will remove it: %s", error)
