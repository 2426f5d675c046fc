"""The client of MirrorAppend, which stores frames in mirror partitions under their original offsets."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from streamkeep.client import Client
from streamkeep.mirror.streams import SharedStream, StreamPool, Subscription
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import from_proto
from streamkeep_common.methods import MIRROR_APPEND
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorAppendResponse, MirrorResult

MAX_SKIP = 2**32
"""The most offsets that one push may skip."""

_Stream = SharedStream[MirrorAppendRequest, MirrorAppendResponse]


class MirrorAppends:
    """Opens appenders to a cluster's mirror partitions. They share one stream to each broker."""

    def __init__(self, client: Client) -> None:
        self._pool = StreamPool(client, MIRROR_APPEND, self._on_response, streams_per_broker=1)

    async def open(
        self,
        topic_partition: TopicPartition,
        topic_id: bytes,
        mirror_version: int,
        *,
        wake: Callable[[], None] = lambda: None,
    ) -> Appender:
        """Become the partition's only writer, and return once its log end is known. `wake` is called after
        every result and after a failure. The call is not retried."""
        appender = Appender(topic_partition, wake)
        stream = await self._pool.subscribe(appender, topic_id)
        stream.request().start.add(
            subscription=appender.number,
            topic_id=topic_id,
            partition=topic_partition.partition,
            leader_epoch=appender.leader_epoch,
            mirror_version=mirror_version,
        )
        try:
            appender.end_offset = (await appender.flush()).end_offset
        except BaseException:
            appender.close()
            raise
        return appender

    async def aclose(self) -> None:
        """End all appenders. The client stays open."""
        await self._pool.close()

    def _on_response(self, stream: _Stream, response: MirrorAppendResponse) -> None:
        for result in response.results:
            appender = stream.subscriptions.get(result.subscription)
            if not isinstance(appender, Appender):
                continue
            if result.error.code:
                appender.fail(from_proto(result.error))
                self._pool.client.metadata.refresh_soon()
            else:
                appender.receive(result)


class Appender(Subscription[MirrorAppendRequest, MirrorAppendResponse]):
    """Pushes to one mirror partition without waiting for the results of earlier pushes. Close it after use.

    After any error, the appender is useless: open a new one, and continue at its `end_offset`.
    """

    def __init__(self, topic_partition: TopicPartition, wake: Callable[[], None]) -> None:
        self._news = AutoResetEvent()

        def wake_both() -> None:
            self._news.set()
            wake()

        super().__init__(topic_partition, wake_both)
        self.end_offset = 0
        """The log end offset after all pushes so far."""
        self.stored = MirrorResult()
        """The latest result."""
        self._unanswered: deque[Callable[[], None] | None] = deque([None])  # The start has a result too.

    @property
    def is_idle(self) -> bool:
        """Whether every push has been stored."""
        return not self._unanswered

    def append(self, frames: bytes, next_offset: int, on_stored: Callable[[], None] | None = None) -> None:
        """Push frames that cover the offsets from `end_offset` to `next_offset` - 1."""
        self._push(on_stored, len(frames), frames=frames)
        self.end_offset = next_offset

    def skip_to(self, offset: int, *, abort_open_transactions: bool = False) -> None:
        """Fill the log with empty frames up to `offset`, if it ends earlier. Abort markers for the open
        transactions, if they are asked for, take the first of those offsets."""
        while self.end_offset < offset:
            step = min(offset, self.end_offset + MAX_SKIP)
            self._push(skip_to_offset=step, abort_open_transactions=abort_open_transactions)
            self.end_offset = step

    def set_limits(
        self,
        *,
        log_start_offset: int,
        compaction_limit: int,
        lag_ms: int | None,
        on_stored: Callable[[], None],
    ) -> None:
        """Tell the leader below which offsets it may delete and compact records, and the link's lag."""
        self._push(
            on_stored, log_start_offset=log_start_offset, compaction_limit=compaction_limit, lag_ms=lag_ms
        )

    async def abort_open_transactions(self) -> None:
        """Append an abort marker for each open transaction of a topic that is being promoted."""
        self._push(abort_open_transactions=True)
        self.end_offset = (await self.flush()).end_offset

    async def flush(self) -> MirrorResult:
        """Wait until every push has been stored, and return the latest result."""
        while self._unanswered:
            self.check()
            await self._news.wait()
        return self.stored

    def receive(self, result: MirrorResult) -> None:
        """Handle the successful result of the oldest unanswered push."""
        self.stored.CopyFrom(result)
        if self._unanswered and (on_stored := self._unanswered.popleft()) is not None:
            on_stored()
        self.wake()

    def _push(
        self, on_stored: Callable[[], None] | None = None, size_bytes: int = 0, **fields: object
    ) -> None:
        self.check()
        assert self.stream is not None, "the appender is closed"
        self._unanswered.append(on_stored)
        pushes = self.stream.request(size_bytes + 100).pushes
        pushes.add(subscription=self.number, previous_end_offset=self.end_offset, **fields)
