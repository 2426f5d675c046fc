"""The client of the MirrorAppend stream, which stores frames (batches in their on-disk form) in mirror
partitions under their original offsets.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from streamkeep._cluster.client import Client
from streamkeep.mirror.logs.streams import DEAD_S, StreamPool, Subscription
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import from_proto
from streamkeep_common.fetch_stream import SubscriptionStream
from streamkeep_common.methods import MIRROR_APPEND
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorAppendResponse, MirrorResult

MAX_SKIP = 2**32
"""The most offsets by which one request may advance a mirror partition's log end without appending records.
"""


class _Stream(SubscriptionStream[MirrorAppendRequest, MirrorAppendResponse, "Appender"]):
    def __init__(self, address: str, pool: StreamPool[_Stream]) -> None:
        super().__init__(address, MirrorAppendRequest, pool.check_leaders, dead_s=DEAD_S)
        self._client = pool.client

    def on_message(self, message: MirrorAppendResponse) -> None:
        self.silence.end()
        for result in message.results:
            if (appender := self.subscriptions.get(result.subscription)) is None:
                continue
            if result.error.code:
                appender.fail(from_proto(result.error))
                self._client.metadata.refresh_soon()
            else:
                appender.receive(result)
        if message.HasField("closing"):
            raise from_proto(message.closing.error)


class MirrorAppends:
    """Opens an `Appender` for each mirror partition to be written in a cluster. The appenders share one
    stream to each broker.
    """

    def __init__(self, client: Client) -> None:
        self._pool: StreamPool[_Stream] = StreamPool(
            client, MIRROR_APPEND, lambda address: _Stream(address, self._pool), streams_per_broker=1
        )

    async def open(
        self,
        topic_partition: TopicPartition,
        topic_id: bytes,
        mirror_version: int,
        *,
        wake: Callable[[], None] = lambda: None,
    ) -> Appender:
        """Open the partition for appending, and fence any previous writer. `wake` is called after every
        response from the broker and after a failure. A failure to open is raised without a retry.
        """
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


class Appender(Subscription[_Stream]):
    """Sends appends and other changes ("pushes") to one mirror partition's leader, without waiting for the
    responses to earlier ones. Close it after use.

    After any error, the appender cannot be used again: open a new one, and continue at its `end_offset`.
    """

    def __init__(self, topic_partition: TopicPartition, wake: Callable[[], None]) -> None:
        self._news = AutoResetEvent()

        def wake_both() -> None:
            self._news.set()
            wake()

        super().__init__(topic_partition, wake_both)
        self.end_offset = 0
        """The log end offset that the partition will have once everything sent so far is stored."""
        self.stored = MirrorResult()
        """The leader's latest response, which has the partition's offsets and leader epoch."""
        # The first entry stands for the request that opens the partition, which also gets a response.
        self._unanswered: deque[Callable[[], None] | None] = deque([None])

    @property
    def is_idle(self) -> bool:
        """Whether the partition's leader has acknowledged every append that was sent."""
        return not self._unanswered

    def append(self, frames: bytes, next_offset: int, on_stored: Callable[[], None] | None = None) -> None:
        """Send encoded batches to be appended to the log. `next_offset` is the log end offset after them."""
        self._push(on_stored, len(frames), frames=frames)
        self.end_offset = next_offset

    def skip_to(self, offset: int, *, abort_open_transactions: bool = False) -> None:
        """Advance the log end to `offset` by appending empty batches. With `abort_open_transactions`, an
        abort marker for each open transaction is written first.
        """
        while self.end_offset < offset:
            step = min(offset, self.end_offset + MAX_SKIP)
            self._push(skip_to_offset=step, abort_open_transactions=abort_open_transactions)
            self.end_offset = step

    def set_limits(
        self,
        *,
        log_start_offset: int,
        compaction_limit: int = 0,
        lag_ms: int | None = None,
        on_stored: Callable[[], None] | None = None,
    ) -> None:
        """Send the partition's leader the mirroring lag and two limits. The leader may delete records below
        `log_start_offset`, and compact records below `compaction_limit`. `on_stored` is called when it has
        responded.
        """
        self._push(
            on_stored, log_start_offset=log_start_offset, compaction_limit=compaction_limit, lag_ms=lag_ms
        )

    async def abort_open_transactions(self) -> None:
        """Append an abort marker for each open transaction in the partition. This is a step in making a
        mirror topic writable.
        """
        self._push(abort_open_transactions=True)
        self.end_offset = (await self.flush()).end_offset

    async def flush(self) -> MirrorResult:
        """Wait until the leader has stored everything that was sent, and return its latest response."""
        while self._unanswered:
            self.check()
            await self._news.wait()
        return self.stored

    def receive(self, result: MirrorResult) -> None:
        """Handle the leader's successful response to the oldest unanswered request."""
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
