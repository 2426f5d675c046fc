"""Fetches raw batches ("frames") from Streamkeep partitions, including uncommitted batches and transaction
markers.

All readers share one memory budget, and fetching pauses while it is used up. A reader must release each batch
to free its memory and flow-control credit.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from streamkeep._cluster.client import Client
from streamkeep.mirror.logs.frames import Chunk, chunks_of
from streamkeep.mirror.logs.streams import DEAD_S, StreamPool, Subscription
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.broker_streams import Pause
from streamkeep_common.errors import InvalidRequestError, StreamkeepError, from_proto
from streamkeep_common.fetch_stream import FetchStream
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.methods import FETCH
from streamkeep_proto.v1.broker_pb2 import READ_UNCOMMITTED, FetchedPartition, FetchResponse

BUDGET_BYTES = 256 * MIB
MAX_WINDOW_BYTES = 32 * MIB
MIN_WINDOW_BYTES = 64 * KIB
STREAMS_PER_BROKER = 4
"""The most fetch streams to one broker. Several are needed because, over a long distance, the kernel's send
buffer limits the throughput of a single connection.
"""


class FrameFetcher:
    """Opens readers for a cluster's partitions. The readers share one pool of fetch streams and a buffer
    limit of `budget_bytes`. Each stream may exceed that limit by one response.
    """

    def __init__(self, client: Client, *, budget_bytes: int = BUDGET_BYTES) -> None:
        self.held_bytes = 0
        self.reader_count = 0
        self._budget_bytes = budget_bytes
        self._has_room = asyncio.Event()
        self._pool: StreamPool[_Stream] = StreamPool(
            client,
            FETCH,
            lambda address: _Stream(address, self._pool, self._pause),
            streams_per_broker=STREAMS_PER_BROKER,
        )

    @property
    def window_bytes(self) -> int:
        """The number of bytes that one partition may prefetch, which is its share of the memory budget."""
        share_bytes = self._budget_bytes // max(1, self.reader_count)
        return max(MIN_WINDOW_BYTES, min(MAX_WINDOW_BYTES, share_bytes))

    async def read(
        self,
        topic_partition: TopicPartition,
        topic_id: bytes,
        offset: int,
        *,
        last_epoch: int = 0,
        wake: Callable[[], None],
    ) -> FrameReader:
        """Start fetching at `offset`. `last_epoch` is the leader epoch of the record before that offset, or 0
        if unknown. If the source's log has a different epoch there, the reader fails with
        OffsetOutOfRangeError.
        """
        reader = FrameReader(self, topic_partition, offset, wake)
        stream = await self._pool.subscribe(reader, topic_id)
        self.reader_count += 1
        reader.credit_bytes = self.window_bytes
        stream.request().start.add(
            subscription=reader.number,
            topic_id=topic_id,
            partition=topic_partition.partition,
            offset=offset,
            leader_epoch=reader.leader_epoch,
            last_read_epoch=last_epoch,
            credit_bytes=reader.credit_bytes,
            isolation=READ_UNCOMMITTED,
        )
        return reader

    def hold(self, size_bytes: int) -> None:
        """Count bytes against the shared memory budget, or free them if `size_bytes` is negative."""
        self.held_bytes += size_bytes
        if self.held_bytes < self._budget_bytes:
            self._has_room.set()

    async def aclose(self) -> None:
        """End all fetches. The client stays open."""
        await self._pool.close()

    def _pause(self) -> Pause | None:
        return self._wait if self.held_bytes >= self._budget_bytes else None

    async def _wait(self) -> None:
        while self.held_bytes >= self._budget_bytes:
            self._has_room.clear()
            await self._has_room.wait()


class _Stream(FetchStream["FrameReader"]):
    def __init__(self, address: str, pool: StreamPool[_Stream], pause: Callable[[], Pause | None]) -> None:
        super().__init__(address, pool.client.clock, pool.check_leaders, dead_s=DEAD_S)
        self._client, self._pause = pool.client, pause

    def on_fetched(self, reader: FrameReader, fetched: FetchedPartition) -> None:
        try:
            reader.receive(fetched)
        except StreamkeepError as error:
            reader.fail(error)
            self._client.metadata.refresh_soon()

    def on_answered(self, _response: FetchResponse, /) -> Pause | None:
        return self._pause()


class FrameReader(Subscription[_Stream]):
    """Buffers the batches fetched from one partition, grouping consecutive ones into `Chunk` objects. Close
    it after use.
    """

    def __init__(
        self, fetcher: FrameFetcher, topic_partition: TopicPartition, offset: int, wake: Callable[[], None]
    ) -> None:
        super().__init__(topic_partition, wake)
        self.credit_bytes = 0
        self._fetcher = fetcher
        self._offset = offset
        self._chunks: deque[Chunk] = deque()
        self._held_bytes = 0
        self._has_frames = self._has_answered = self._is_closed = False

    def take(self) -> list[Chunk]:
        """Return the chunks that have arrived, which may be none. If the fetch has failed and no chunks
        remain, raise its error.
        """
        if not self._chunks:
            self.check()
        chunks = list(self._chunks)
        self._chunks.clear()
        if self.failure is not None:
            self.wake()
        return chunks

    def release(self, size_bytes: int) -> None:
        """Report that the caller no longer holds this many bytes of frames, so that more can be fetched."""
        if self._is_closed:
            return
        self._held_bytes -= size_bytes
        self._fetcher.hold(-size_bytes)
        window_bytes = self._fetcher.window_bytes
        due_bytes = window_bytes - self._held_bytes - self.credit_bytes
        if self.stream is not None and due_bytes >= window_bytes // 8:
            self.credit_bytes += due_bytes
            self.stream.grant(self.number, due_bytes)

    def close(self) -> None:
        super().close()
        if not self._is_closed:
            self._is_closed = True
            self._chunks.clear()
            self._fetcher.reader_count -= 1
            self._fetcher.hold(-self._held_bytes)

    def receive(self, fetched: FetchedPartition) -> None:
        """Verify and buffer the batches in this partition's part of a fetch response. Raises the partition's
        error, if it has one.
        """
        if fetched.error.code:
            raise from_proto(fetched.error)
        if fetched.data.batches and self.credit_bytes <= 0:
            raise InvalidRequestError(
                f"the broker sent batches of {self.topic_partition} without credit (more data than this "
                "client had asked for)"
            )
        chunks = chunks_of(fetched.data.batches, self._offset, is_first=not self._has_frames)
        if chunks:
            size_bytes = sum(len(each.frames) for each in chunks)
            self._offset, self._has_frames = chunks[-1].next_offset, True
            self.credit_bytes -= size_bytes
            self._held_bytes += size_bytes
            self._fetcher.hold(size_bytes)
        elif not self._has_answered and fetched.high_watermark <= self._offset:
            chunks = [Chunk(self._offset, self._offset)]
        else:
            return
        self._has_answered = True
        self._chunks += chunks
        self.wake()
