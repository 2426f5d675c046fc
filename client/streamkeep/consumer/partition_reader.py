"""One assigned partition: where it is read, what was fetched ahead, and the credit that bounds that.

Pure. `position` is the next offset to hand out, `fetch_offset` the next to ask for; between them lies what is
buffered. The broker may send `window_bytes` more than was handed out, and the batch that crosses that.
"""

from __future__ import annotations

from collections import deque

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.offsets import Isolation, isolation_level
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    CorruptBatchError,
    CorruptDataError,
    StreamkeepError,
    UnsupportedFeatureError,
)
from streamkeep_common.limits import MAX_RECORDS_PER_BATCH
from streamkeep_common.records import FRAME_HEADER_BYTES, decode_batch, verify_batch
from streamkeep_common.records.markers import AbortedBatches
from streamkeep_proto.v1.broker_pb2 import READ_COMMITTED, FetchedPartition, FetchStart
from streamkeep_proto.v1.records_pb2 import RecordBatch

BEGINNING = -2
"""In the place of an offset: wherever the log begins."""

NOT_SUBSCRIBED = 0
UNKNOWN = -1


class _Fetched:
    """A verified batch of the log, from which offset on it was asked for, and the bytes that it took from the
    credit. It is hidden if it has no records, or only aborted ones."""

    __slots__ = ("batch", "from_offset", "is_hidden", "size_bytes")

    def __init__(self, batch: RecordBatch, from_offset: int, size_bytes: int, *, is_hidden: bool) -> None:
        self.batch = batch
        self.from_offset = from_offset
        self.size_bytes = size_bytes
        self.is_hidden = is_hidden


class PartitionReader:
    """What a consumer knows of one partition."""

    def __init__(
        self,
        topic_partition: TopicPartition,
        topic_id: bytes,
        offset: int,
        window_bytes: int,
        *,
        null_headers: bool = False,
        last_read_epoch: int = 0,
        isolation: Isolation = "read_committed",
    ) -> None:
        self.topic_partition = topic_partition
        self.topic_id = topic_id
        self.mark = object()
        """Of the batches that come from here: what another reader has taken is not put back."""
        self.position = self.fetch_offset = max(offset, 0)
        self.begins_anywhere = offset == BEGINNING
        """It reads from the log start, which is not known yet."""
        self.high_watermark = self.log_start_offset = UNKNOWN
        self.end_offset = UNKNOWN
        """How far its isolation level lets it read, as last heard."""
        self.subscription = NOT_SUBSCRIBED
        self.failure: StreamkeepError | None = None
        """Raised when all that was fetched before it has been handed out; only a seek takes it away."""
        self.damages = 0
        """How often in a row what came next was damaged, or was said to be."""
        self.paused = False
        """By the application, until it resumes."""
        self.held = False
        """By who reads up to a given end, and has reached it here."""
        self.withheld = False
        """By its group: it is to go to another member, or the program has not heard yet that it came."""
        self.position_epoch = 0
        """Leader epoch of the last record before the position; 0 = not known."""
        self._window_bytes = window_bytes
        self._null_headers = null_headers
        self._isolation = isolation_level(isolation)
        self._last_read_epoch = last_read_epoch
        self._buffer: deque[_Fetched | ConsumedBatch] = deque()
        self.buffered_bytes = self._handed_out_bytes = 0

    def has_outcome(self) -> bool:
        """`take` would give a batch or raise."""
        return not self._is_stopped and (bool(self._buffer) or self.failure is not None)

    @property
    def _is_stopped(self) -> bool:
        return self.paused or self.held or self.withheld

    def seek(self, offset: int) -> None:
        """Read on from `offset`; what was fetched is dropped."""
        self.position = self.fetch_offset = max(offset, 0)
        self.begins_anywhere = offset == BEGINNING
        self.subscription = NOT_SUBSCRIBED
        self.failure = None
        self.damages = 0
        self._last_read_epoch = self.position_epoch = 0
        self._buffer.clear()
        self.buffered_bytes = self._handed_out_bytes = 0

    def reset(self, offset: int) -> None:
        """The log has no `fetch_offset` any more: go on from `offset` after what is buffered."""
        self.fetch_offset = offset
        self._last_read_epoch = 0
        if not self._buffer:
            self.position = offset

    def subscribe(
        self, subscription: int, *, leader_epoch: int, rack: str = "", from_follower: bool = False
    ) -> FetchStart:
        """Ask for what follows under a new subscription; data for an earlier one is not for this reader."""
        self.subscription = subscription
        self._handed_out_bytes = 0
        return FetchStart(
            subscription=subscription,
            topic_id=self.topic_id,
            partition=self.topic_partition.partition,
            offset=self.fetch_offset,
            leader_epoch=leader_epoch,
            rack=rack,
            isolation=self._isolation,
            from_follower=from_follower,
            last_read_epoch=self._last_read_epoch,
            credit_bytes=max(0, self._window_bytes - self.buffered_bytes),
        )

    def receive(self, fetched: FetchedPartition) -> None:
        """Take in what the broker sent. Damage becomes `failure`, and nothing behind it is taken.

        Offsets have no gaps between batches: where one seems to be, a bit has made a batch something that no
        parser finds.
        """
        self.high_watermark = fetched.high_watermark
        self.log_start_offset = fetched.log_start_offset
        is_committed = self._isolation == READ_COMMITTED
        self.end_offset = fetched.last_stable_offset if is_committed else fetched.high_watermark
        aborted = _aborted_batches(fetched)
        for batch in fetched.data.batches:
            payload = batch.records
            next_offset = batch.base_offset + batch.last_offset_delta + 1
            try:
                verify_batch(batch, payload)
            except CorruptBatchError as error:
                self.fail(self._damage(error, self.fetch_offset, batch.base_offset, next_offset))
                return
            except UnsupportedFeatureError as error:
                self.fail(error)
                return
            if batch.base_offset > self.fetch_offset:
                self._miss_up_to(batch.base_offset)
                return
            if next_offset > self.fetch_offset:
                size_bytes = FRAME_HEADER_BYTES + len(payload)
                is_hidden = not batch.record_count or batch in aborted
                self._buffer.append(_Fetched(batch, self.fetch_offset, size_bytes, is_hidden=is_hidden))
                self.buffered_bytes += size_bytes
                self.fetch_offset = next_offset
                self.begins_anywhere = False
                self.damages = 0
                self._last_read_epoch = batch.leader_epoch
        if fetched.next_offset > self.fetch_offset:
            self._miss_up_to(fetched.next_offset)

    def _miss_up_to(self, offset: int) -> None:
        """What was sent has nothing from `fetch_offset` up to there."""
        error = CorruptBatchError(f"the records before offset {offset} are missing in what the broker sent")
        self.fail(self._damage(error, self.fetch_offset, self.fetch_offset, offset))

    def fail(self, error: StreamkeepError) -> None:
        """Reading cannot go on; the application hears of it after what is buffered."""
        self.failure = error
        self.subscription = NOT_SUBSCRIBED

    def forgive(self) -> None:
        """The failure may be over: reading may go on from where it came."""
        self.failure = None

    def take(self) -> ConsumedBatch | None:
        """The next records, or None if there are none yet. Raises `failure` when it is its turn."""
        if self._is_stopped:
            return None
        self._skip_hidden()
        while self._buffer:
            item = self._buffer.popleft()
            batch = item if isinstance(item, ConsumedBatch) else self._open(item)
            self._advance(batch.next_offset, batch.leader_epoch, batch.size_bytes)
            self._skip_hidden()  # so that a commit after the last record of a transaction leaves no lag
            if len(batch):
                return batch
        if self.failure is not None:
            raise self.failure.with_traceback(None)
        return None

    def _skip_hidden(self) -> None:
        while self._buffer and isinstance(item := self._buffer[0], _Fetched) and item.is_hidden:
            self._buffer.popleft()
            batch = item.batch
            self._advance(
                batch.base_offset + batch.last_offset_delta + 1, batch.leader_epoch, item.size_bytes
            )

    def _advance(self, next_offset: int, leader_epoch: int, size_bytes: int) -> None:
        """Move the position past a batch that has just left the buffer."""
        self.buffered_bytes -= size_bytes
        self._handed_out_bytes += size_bytes
        self.position = next_offset if self._buffer else self.fetch_offset  # there may be a reset
        self.position_epoch = leader_epoch

    def put_back(self, batch: ConsumedBatch) -> None:
        """The records were not handed out after all."""
        self._buffer.appendleft(batch)
        self.buffered_bytes += batch.size_bytes
        self._handed_out_bytes -= batch.size_bytes
        if len(batch):
            self.position = batch.offsets[0]
            self.position_epoch = 0

    def resize(self, window_bytes: int) -> bool:
        """Another window from now on. True if there may be credit to give."""
        self._handed_out_bytes += window_bytes - self._window_bytes
        self._window_bytes = window_bytes
        return self._handed_out_bytes > 0

    def take_credit(self) -> int:
        """Bytes to grant the broker now; 0 until half of the window was handed out, to spare messages."""
        if self.subscription == NOT_SUBSCRIBED or self._handed_out_bytes * 2 < self._window_bytes:
            return 0
        credit, self._handed_out_bytes = self._handed_out_bytes, 0
        return credit

    def _open(self, fetched: _Fetched) -> ConsumedBatch:
        """The records from where it was asked for on: a batch may begin below that."""
        batch = fetched.batch
        next_offset = batch.base_offset + batch.last_offset_delta + 1
        try:
            columns = decode_batch(batch, check=False, null_headers=self._null_headers)
            opened = ConsumedBatch.of(
                self.topic_partition,
                columns,
                next_offset=next_offset,
                size_bytes=fetched.size_bytes,
                source=self.mark,
            )
        except CorruptDataError as error:
            damage = self._damage(error, fetched.from_offset, batch.base_offset, next_offset)
            self._buffer.clear()
            self.buffered_bytes = 0
            self.fail(damage)
            raise damage from None
        if batch.base_offset < fetched.from_offset:
            opened = opened.split(fetched.from_offset)[1]
        return opened

    def _damage(
        self, error: StreamkeepError, offset: int, base_offset: int, next_offset: int
    ) -> CorruptDataError:
        """Names what cannot be read. What a damaged header says of its end is believed if it is plausible."""
        plausible = base_offset <= offset < next_offset <= base_offset + MAX_RECORDS_PER_BATCH
        return CorruptDataError(
            f"{self.topic_partition} at offset {offset}: {error.message}",
            topic=self.topic_partition.topic,
            partition=self.topic_partition.partition,
            offset=offset,
            next_offset=next_offset if plausible else UNKNOWN,
        )


def _aborted_batches(fetched: FetchedPartition) -> AbortedBatches | tuple[RecordBatch, ...]:
    if not fetched.aborted:
        return ()
    return AbortedBatches(
        [(each.producer_id, each.first_offset, each.marker_offset) for each in fetched.aborted]
    )
