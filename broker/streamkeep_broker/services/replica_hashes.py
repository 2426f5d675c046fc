"""HashReplicas: hashes this broker's replicas, so that they can be compared without transferring data."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import HashedFrames, PartitionLog
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.read_failures import read_failure
from streamkeep_common.errors import (
    CorruptLogError,
    InvalidRequestError,
    StorageFailedError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.progress import OnProgress
from streamkeep_common.seams import CallInfo, RpcError, Status
from streamkeep_proto.v1.replication_pb2 import (
    HashProgress,
    HashReplica,
    HashReplicasRequest,
    HashReplicasResponse,
    ReplicaHash,
)

MAX_REPLICAS_PER_REQUEST = 1_000


class ReplicaHashesService:
    """Hashes this broker's replicas, whether they lead or follow.

    Hashing a large log takes long, so a caller can ask for its progress in further requests.
    """

    def __init__(self, *, partitions: Partitions, logs: LogManager) -> None:
        self._partitions = partitions
        self._logs = logs
        self._running: dict[tuple[bytes, int, int], HashProgress] = {}

    async def hash_replicas(self, request: HashReplicasRequest, _call: CallInfo) -> HashReplicasResponse:
        """Return one hash for each requested replica, in request order."""
        if len(request.replicas) > MAX_REPLICAS_PER_REQUEST:
            raise RpcError(
                Status.INVALID_ARGUMENT, f"a request may name at most {MAX_REPLICAS_PER_REQUEST} replicas"
            )
        response = HashReplicasResponse()
        for item in request.replicas:
            response.replicas.append(await self._hash(item))
            await asyncio.sleep(0)  # hashing a short or cached range never yields to other tasks
        return response

    async def _hash(self, item: HashReplica) -> ReplicaHash:
        progress = self._running.get((item.topic_id, item.partition, item.progress_of))
        answer = ReplicaHash(topic_id=item.topic_id, partition=item.partition, progress=progress)
        try:
            partition = self._partitions.find(item.topic_id, item.partition)
            log = partition.log
            with self._tracked(item) as on_progress:
                hash_range = self._hash_values if item.last_values else _hashed
                hashed = await hash_range(partition, item, on_progress)
        except StreamkeepError as error:
            answer.error.CopyFrom(to_proto(error))
            return answer
        answer.from_offset = hashed.from_offset
        answer.to_offset = hashed.to_offset
        answer.sha256 = hashed.sha256
        answer.size_bytes = hashed.size_bytes
        answer.log_start_offset = log.log_start_offset
        answer.high_watermark = log.high_watermark
        answer.log_end_offset = log.log_end_offset
        answer.compacted_end = log.compacted.compacted_end
        return answer

    @contextmanager
    def _tracked(self, item: HashReplica) -> Iterator[OnProgress]:
        key, progress = (
            (item.topic_id, item.partition, item.hash_id),
            HashProgress(is_queued=item.last_values),
        )

        def on_progress(read_bytes: int, total_bytes: int) -> None:
            progress.read_bytes, progress.total_bytes, progress.is_queued = read_bytes, total_bytes, False

        if item.hash_id:
            self._running[key] = progress
        try:
            yield on_progress
        finally:
            self._running.pop(key, None)

    async def _hash_values(
        self, partition: Partition, item: HashReplica, on_progress: OnProgress
    ) -> HashedFrames:
        log = partition.log
        from_offset, to_offset = _range(log, item)
        try:
            hashed = await self._logs.hash_last_values(log, from_offset, to_offset, on_progress)
        except (CorruptLogError, OSError) as error:
            raise read_failure(partition, error) from error
        return HashedFrames(hashed.sha256, from_offset, to_offset, hashed.keys)


async def _hashed(partition: Partition, item: HashReplica, on_progress: OnProgress) -> HashedFrames:
    """Hash the requested range of a replica's log.

    A read error marks the replica as damaged, unless the log was suspended or its segments changed during
    the read.
    """
    log = partition.log
    segments = log.segments
    from_offset, to_offset = _range(log, item)
    try:
        return await log.hash_frames(from_offset, to_offset, on_progress)
    except (CorruptLogError, OSError) as error:
        if log.is_suspended or log.segments is not segments:
            raise StorageFailedError(f"{partition.name} was changed while it was read") from error
        raise read_failure(partition, error) from error


def _range(log: PartitionLog, item: HashReplica) -> tuple[int, int]:
    """Return the start and end of the offset range to hash.

    By default, the range ends at the high watermark, because every in-sync replica has the records up to
    there.
    """
    if item.from_offset < -1 or item.to_offset < -1:
        raise InvalidRequestError("an offset must be at least 0, or -1 for the default")
    from_offset = log.log_start_offset if item.from_offset == -1 else item.from_offset
    to_offset = log.high_watermark if item.to_offset == -1 else item.to_offset
    return from_offset, min(to_offset, log.log_end_offset)
