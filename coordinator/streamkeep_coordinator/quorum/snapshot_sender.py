"""Sends a metadata snapshot to a quorum member that needs log entries which the leader no longer has.

A snapshot is built from the in-memory metadata, which is immutable and at least as new as any snapshot file.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

from streamkeep_common.errors import StreamkeepError, raise_if_error
from streamkeep_common.image import ClusterImage
from streamkeep_common.methods import INSTALL_SNAPSHOT
from streamkeep_common.seams import ClientStream, Network, RpcError
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.snapshotter import snapshot_chunks
from streamkeep_proto.v1.metadata_pb2 import QuorumMember
from streamkeep_proto.v1.raft_pb2 import RaftHello, SnapshotChunk, SnapshotHeader, SnapshotInstalled

CHUNK_TIMEOUT_S = 5.0
INSTALL_TIMEOUT_S = 30.0

_logger = logging.getLogger(__name__)

Stream = ClientStream[SnapshotChunk, SnapshotInstalled]


class SnapshotSender:
    """Sends snapshots to quorum members.

    `image` returns the committed metadata and its last term. `report` receives the outcome of each transfer.
    """

    def __init__(
        self,
        network: Network,
        *,
        hello_to: Callable[[QuorumMember], RaftHello],
        image: Callable[[], tuple[ClusterImage, int]],
        report: Callable[[int, bool], None],
    ) -> None:
        self._network = network
        self._hello_to = hello_to
        self._image = image
        self._report = report
        self._tasks: dict[int, asyncio.Task[None]] = {}

    def send(self, member: QuorumMember, term: int) -> None:
        """Start sending a snapshot as the leader of `term`, unless the member is receiving one."""
        if member.coordinator_id not in self._tasks:
            task = asyncio.create_task(self._send(member, term), name="raft-snapshot")
            self._tasks[member.coordinator_id] = task

    async def close(self) -> None:
        await cancel_and_wait(*self._tasks.values())

    async def _send(self, member: QuorumMember, term: int) -> None:
        channel = self._network.dial(member.address)
        stream = channel.open(INSTALL_SNAPSHOT)
        succeeded = False
        try:
            await self._transfer(stream, self._hello_to(member), term)
            succeeded = True
        except (RpcError, StreamkeepError, TimeoutError) as error:
            reason = str(error) or "timed out"
            _logger.warning("could not send a snapshot to coordinator %d: %s", member.coordinator_id, reason)
        finally:
            stream.cancel()
            await channel.close()
            del self._tasks[member.coordinator_id]  # the report may immediately request another snapshot
            self._report(member.coordinator_id, succeeded)

    async def _transfer(self, stream: Stream, hello: RaftHello, term: int) -> None:
        image, last_term = self._image()
        for chunk in _chunks(image, last_term, hello, term):
            async with RunningTimeout(CHUNK_TIMEOUT_S):
                await stream.send(chunk)
        async with RunningTimeout(INSTALL_TIMEOUT_S):
            answer = await stream.receive()
        if answer is None:
            raise StreamkeepError("the receiver closed the stream without a response")
        raise_if_error(answer.error)


def _chunks(image: ClusterImage, last_term: int, hello: RaftHello, term: int) -> Iterator[SnapshotChunk]:
    """Split the metadata image into snapshot chunks to send to a follower.

    There is always at least one chunk. The first has the header, and the last has `is_last` set.
    """
    header = SnapshotHeader(
        hello=hello, term=term, index=image.index, last_term=last_term, quorum=image.quorum
    )
    chunk = SnapshotChunk(header=header)
    for snapshot in snapshot_chunks(image, last_term):
        if chunk.HasField("snapshot"):
            yield chunk
            chunk = SnapshotChunk()
        chunk.snapshot.CopyFrom(snapshot)
    chunk.is_last = True
    yield chunk
