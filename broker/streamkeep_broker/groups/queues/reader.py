"""Fetches the committed records of a work queue's partitions from their leaders, over ordinary Fetch streams.

Each partition has a fetch subscription that prefetches from the queue's read position. Short-lived
subscriptions fetch records that are needed and no longer cached. All batches are kept in the broker's
`FrameCache`, which bounds their memory however many queues and partitions there are.

Queues without members only watch their partitions, so they share their streams. Longer reads use the queue's
own streams, where they delay no other queue.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import NamedTuple, Protocol

from streamkeep_broker.groups.queues.frames import CachedFrames, DecodedFrames, Frame, FrameCache
from streamkeep_broker.groups.queues.leader_streams import (
    LeaderStream,
    LeaderStreams,
    Subscriber,
    Subscription,
)
from streamkeep_broker.groups.queues.state import Cursor
from streamkeep_broker.groups.store import GroupEnvironment
from streamkeep_common import methods
from streamkeep_common.errors import (
    CorruptDataError,
    CorruptLogError,
    OffsetOutOfRangeError,
    StreamkeepError,
    from_proto,
    raise_if_error,
)
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.records import verify_batch
from streamkeep_common.records.markers import AbortedBatches
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_proto.v1.broker_pb2 import (
    EARLIEST,
    EPOCH_END,
    LATEST,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    FetchedPartition,
    FetchStart,
    ListOffsetsPartition,
    ListOffsetsRequest,
)

READ_AHEAD_BYTES = 2 * MIB
"""How many bytes a queue prefetches in total. Each partition gets at least MIN_READ_AHEAD_BYTES."""
MIN_READ_AHEAD_BYTES = 32 * KIB
REFETCH_BYTES = 512 * KIB
MAX_SKIPPED_BYTES = 32 * KIB
"""Fetching this much that nobody needs costs about as much as another round trip."""
MAX_REFETCHES = 8
"""How many partitions of a queue fetch uncached batches at once, so that these do not evict each other."""
MAX_SPAN_FETCHES = 2
"""How many partitions of a queue fetch batches for its schedule at once, in addition.

Both limits apply to the leaders' disks and to the bucket separately, so that neither waits for the other.
"""
BUCKET_PATIENCE_S = 5.0
"""After this long, a fetch from the bucket is reported as stalled, and one that has failed is repeated."""
FORGET_S = 60.0
"""A failed fetch from the bucket that nothing repeats for this long is no longer reported."""
MAX_UNCONVERTED_RECORDS = 500
"""A share group's queue takes batches of Kafka's rows up to this size as they are, to pass them on whole.

Larger ones exceed the clients' default `max.poll.records`. They must be split, so their leaders convert them.
"""
RETRY_S = 0.05
UNKNOWN = -1
_DAMAGE = (CorruptDataError, CorruptLogError)

_logger = logging.getLogger(__name__)


class Listener(Protocol):
    """The callbacks through which a `TopicReader` notifies the work queue that it fetches records for."""

    def cursor(self, partition: int) -> Cursor: ...

    def fetched(self) -> None:
        """Called when new batches have been fetched."""
        ...

    def log_start_moved(self, partition: int, offset: int) -> None: ...

    def local_start_moved(self, partition: int, offset: int) -> None:
        """Called with the offset before which the partition's records are only in the bucket."""
        ...

    def truncated(self, partition: int, end: Cursor) -> None:
        """Called when the partition's log was truncated to `end`, below the queue's read position."""
        ...


class Source:
    """The fetch state of one partition that a queue reads.

    `partition` is the partition number, or the negative constant DEAD_LETTERS for the queue's dead-letter
    topic.
    """

    def __init__(self, partition: int, topic_id: bytes, cache: FrameCache) -> None:
        self.partition = partition
        self.topic_id = topic_id
        self.number = max(partition, 0)
        self.log_start_offset = self.high_watermark = self.end_offset = UNKNOWN
        """`end_offset` is the last stable offset."""
        self.is_end_known = False
        """False until a leader has answered, and while a new one may report a lower end than the real one."""
        self.problem = ""
        self.local_start_offset = UNKNOWN
        self.bucket_problem = ""
        """Why the last fetch from the bucket has failed, which stops no other fetch."""
        self.bucket_retry_s = 0.0
        self.cached = CachedFrames(cache)
        self.ahead: deque[tuple[int, int]] = deque()
        """The end offset and the size of each prefetched batch that the queue has not passed yet."""
        self.ahead_bytes = self.credit_bytes = 0
        self.fetch_from = Cursor(0)
        self.subscription: Subscription | None = None
        self.bytes_per_offset = 1.0
        """The average in the batches that were fetched last."""
        self.is_verified = False
        """Whether the current leader has accepted the queue's fetch offset.

        If it has, the log was not truncated below that offset.
        """
        self.is_locating = False
        self.silent_leader = 0
        """The broker whose stream has gone silent since the partition's last response, or 0.

        The cause may be one partition's stuck disk, so each queue tries that broker again on its own stream.
        """


class Refetch(NamedTuple):
    """A running fetch of batches that are no longer cached."""

    source: Source
    offset: int
    is_for_span: bool
    began_s: float

    @property
    def is_in_bucket(self) -> bool:
        return self.offset < self.source.local_start_offset


class TopicReader:
    """Fetches and caches the records of one queue from the partition leaders. Its tasks run in `tasks`."""

    def __init__(
        self,
        listener: Listener,
        environment: GroupEnvironment,
        cache: FrameCache,
        tasks: BackgroundTasks,
        *,
        shared_streams: LeaderStreams,
        is_for_share_group: bool = False,
    ) -> None:
        self.sources: dict[int, Source] = {}
        self.reads_ahead = False
        """Whether to prefetch up to READ_AHEAD_BYTES of records.

        If false, as for a queue without members, only each partition's next batch is fetched.
        """
        self._is_for_share_group = is_for_share_group
        self._listener = listener
        self._environment = environment
        self._cache = cache
        self._tasks = tasks
        self._own_streams = LeaderStreams(environment, tasks)
        self._shared_streams = shared_streams
        self._with_new_frames: dict[int, None] = {}
        self._refetches: dict[Subscription, Refetch] = {}
        self._is_retrying = False

    # --- Records ---

    def with_new_frames(self) -> Iterable[int]:
        partitions = list(self._with_new_frames)
        # Taking turns for each lease would evict every decoded batch before its next use.
        if partitions and not self._cache.decoded.is_crowded:
            self._send_to_back(partitions[0])
        return partitions

    def _send_to_back(self, partition: int) -> None:
        self._with_new_frames.pop(partition, None)
        self._with_new_frames[partition] = None

    def new_frame(self, partition: int, offset: int) -> Frame | None:
        source = self.sources[partition]
        while source.ahead and source.ahead[0][0] <= offset:
            source.ahead_bytes -= source.ahead.popleft()[1]
            if self._cache.decoded.is_crowded:
                self._send_to_back(partition)
        self._grant_credit(source)
        if not source.ahead:
            self._with_new_frames.pop(partition, None)
        return self.old_frame(partition, offset) if source.ahead else None

    def old_frame(
        self,
        partition: int,
        offset: int,
        wanted: Iterable[tuple[int, int]] | None = None,
        *,
        allows_stale: bool = False,
    ) -> Frame | None:
        if (source := self.sources.get(partition)) is None:
            return None
        if self._is_for_share_group and offset < source.log_start_offset:
            return None  # Retries have no delay, so they would get deleted records before those expire.
        if (found := source.cached.find(offset)) is not None and (allows_stale or not found.is_stale):
            return found
        self._refetch(source, offset, wanted, is_for_span=False)
        return None

    def span_frame(self, partition: int, start: int, end: int) -> Frame | None:
        if (source := self.sources.get(partition)) is None:
            return None
        if (found := source.cached.find(start)) is None:
            self._refetch(source, start, [(start, end)], is_for_span=True)
        return found

    def _refetch(
        self, source: Source, offset: int, wanted: Iterable[tuple[int, int]] | None, *, is_for_span: bool
    ) -> None:
        is_fetchable = source.is_verified and source.log_start_offset <= offset < source.end_offset
        fetch = Refetch(source, offset, is_for_span, self._environment.clock.monotonic())
        if is_fetchable and not self._is_retrying and self._has_room_for(fetch):
            size_bytes = (
                REFETCH_BYTES if wanted is None else fetch_bytes(offset, wanted, source.bytes_per_offset)
            )
            if (subscription := self._subscribe(source, Cursor(offset), size_bytes)) is not None:
                self._refetches[subscription] = fetch

    def _has_room_for(self, fetch: Refetch) -> bool:
        if fetch.is_in_bucket and fetch.began_s < fetch.source.bucket_retry_s:
            return False
        kind = fetch.is_for_span, fetch.is_in_bucket
        running = [it.source for it in self._refetches.values() if (it.is_for_span, it.is_in_bucket) == kind]
        limit = MAX_SPAN_FETCHES if fetch.is_for_span else MAX_REFETCHES
        return fetch.source not in running and len(running) < limit

    def stalled_before(self) -> dict[int, int]:
        """Return the first offset on disk of each partition whose records in the bucket do not arrive."""
        long_ago_s = self._environment.clock.monotonic() - BUCKET_PATIENCE_S
        is_slow = any(each.is_in_bucket and each.began_s <= long_ago_s for each in self._refetches.values())
        return {
            at: each.local_start_offset for at, each in self.sources.items() if is_slow or each.bucket_problem
        }

    def end_offset(self, partition: int) -> int:
        return self.sources[partition].end_offset if partition in self.sources else UNKNOWN

    # --- subscriptions ---

    def follow(self, topic_ids: Mapping[int, bytes]) -> None:
        """Set the partitions to fetch from their leaders.

        `topic_ids` maps each partition number, or DEAD_LETTERS for the dead-letter topic, to its topic id.
        """
        for partition, source in list(self.sources.items()):
            if topic_ids.get(partition) != source.topic_id:
                self.restart(partition)
                del self.sources[partition]
        for partition, topic_id in topic_ids.items():
            if partition not in self.sources:
                self.sources[partition] = Source(partition, topic_id, self._cache)
        self._subscribe_all()

    def restart(self, partition: int) -> None:
        """Discard the partition's cached batches, and fetch it again from the queue's read position."""
        if (source := self.sources.get(partition)) is not None:
            self._unsubscribe(source)
            source.cached.clear()
            source.ahead.clear()
            source.ahead_bytes, source.local_start_offset, source.bucket_problem = 0, UNKNOWN, ""
            self._with_new_frames.pop(partition, None)
            self._retry_soon()

    def close(self) -> None:
        for source in self.sources.values():
            self._unsubscribe(source)
            source.cached.clear()

    def _subscribe_all(self) -> None:
        for source in self.sources.values():
            if (
                source.bucket_problem
                and self._environment.clock.monotonic() > source.bucket_retry_s + FORGET_S
            ):
                source.bucket_problem = ""
            leader, _ = self._leader_of(source)
            is_apart = self.reads_ahead or source.silent_leader == leader
            streams = self._own_streams if is_apart else self._shared_streams
            if source.subscription and source.subscription.link.broker_id != leader:
                self._unsubscribe(source)
            elif source.subscription and source.subscription.link.owner is not streams:
                source.subscription.link.remove(source.subscription.id)
                source.subscription = None
            if source.subscription is None and not source.is_locating:
                if not source.ahead:
                    source.fetch_from = self._listener.cursor(source.partition)
                source.credit_bytes = max(0, self._window_bytes - source.ahead_bytes)
                source.subscription = self._subscribe(source, source.fetch_from, source.credit_bytes, streams)
            self._grant_credit(source)

    def _subscribe(
        self, source: Source, position: Cursor, credit_bytes: int, streams: LeaderStreams | None = None
    ) -> Subscription | None:
        broker_id, leader_epoch = self._leader_of(source)
        if not broker_id:
            source.problem = "it has no leader"
            return None
        start = FetchStart(
            topic_id=source.topic_id,
            partition=source.number,
            offset=position.offset,
            leader_epoch=leader_epoch,
            last_read_epoch=position.leader_epoch,
            credit_bytes=credit_bytes,
            isolation=READ_COMMITTED,
            max_unconverted_records=MAX_UNCONVERTED_RECORDS if self._is_for_share_group else 0,
        )
        subscriber = Subscriber(partial(self._handle, source, position.offset), partial(self._broken, source))
        return (streams or self._own_streams).subscribe(broker_id, start, subscriber)

    def _unsubscribe(self, source: Source) -> None:
        for subscription in [each for each, fetch in self._refetches.items() if fetch.source is source]:
            self._end_refetch(subscription)
        if source.subscription is not None:
            source.subscription.link.remove(source.subscription.id)
        source.subscription = None
        source.is_verified = False

    def _end_refetch(self, subscription: Subscription) -> Refetch:
        subscription.link.remove(subscription.id)
        return self._refetches.pop(subscription)

    def _leader_of(self, source: Source) -> tuple[int, int]:
        found = self._environment.topics.image.partition(source.topic_id, source.number)
        return (0, 0) if found is None else (found.leader, found.leader_epoch)

    @property
    def _window_bytes(self) -> int:
        return max(MIN_READ_AHEAD_BYTES, READ_AHEAD_BYTES // len(self.sources)) if self.reads_ahead else 1

    def _grant_credit(self, source: Source) -> None:
        window_bytes = self._window_bytes
        missing_bytes = window_bytes - source.ahead_bytes - source.credit_bytes
        if source.subscription is not None and missing_bytes * 2 >= window_bytes:
            source.subscription.link.grant(source.subscription.id, missing_bytes)
            source.credit_bytes += missing_bytes

    def _retry_soon(self) -> None:
        async def retry() -> None:
            await self._environment.clock.sleep(RETRY_S)
            self._is_retrying = False
            self._subscribe_all()
            self._listener.fetched()

        if not self._is_retrying:
            self._is_retrying = True
            self._tasks.spawn(retry)

    def _failed(self, source: Source, error: StreamkeepError) -> None:
        source.problem = error.message
        self._unsubscribe(source)
        self._retry_soon()

    # --- responses ---

    def _broken(self, source: Source, stream: LeaderStream, error: StreamkeepError) -> None:
        if stream.silence.calls:
            source.silent_leader = stream.broker_id
        self._failed(source, error)

    def _handle(
        self, source: Source, first_offset: int, subscription: Subscription, fetched: FetchedPartition
    ) -> None:
        decoded, source.silent_leader = self._cache.decoded, 0
        is_refetch = subscription != source.subscription
        try:
            if fetched.HasField("error"):
                raise from_proto(fetched.error)
            if is_refetch:
                self._take_refetched(source, subscription, list(_frames(fetched, first_offset, decoded)))
            else:
                self._take_ahead(source, list(_frames(fetched, source.fetch_from.offset, decoded)))
        except StreamkeepError as error:
            if is_refetch and self._refetches[subscription].is_in_bucket and isinstance(error, _DAMAGE):
                self._end_refetch(subscription)
                source.bucket_problem = error.message
                source.bucket_retry_s = self._environment.clock.monotonic() + BUCKET_PATIENCE_S
                return
            must_locate = isinstance(error, OffsetOutOfRangeError) and not is_refetch
            earlier_problem = source.problem
            self._failed(source, error)
            if must_locate:  # This is normal after retention, and a problem only if locating does not help.
                source.problem = earlier_problem
                self._relocate(source)
            return
        source.problem, source.is_verified, source.end_offset = "", True, fetched.last_stable_offset
        source.high_watermark, source.is_end_known = fetched.high_watermark, not fetched.is_watermark_stale
        if fetched.local_start_offset != source.local_start_offset:
            source.local_start_offset = fetched.local_start_offset
            self._listener.local_start_moved(source.partition, fetched.local_start_offset)
        self._note_log_start(source, fetched.log_start_offset)
        self._listener.fetched()

    def _take_ahead(self, source: Source, frames: list[Frame]) -> None:
        if frames:
            self._cache.trim()
            source.bytes_per_offset = _bytes_per_offset(frames)
        for frame in frames:
            source.cached.add(frame)
            source.ahead.append((frame.next_offset, frame.size_bytes))
            source.ahead_bytes += frame.size_bytes
            source.credit_bytes -= frame.size_bytes
            source.fetch_from = Cursor(frame.next_offset, frame.leader_epoch)
            self._with_new_frames[source.partition] = None

    def _take_refetched(self, source: Source, subscription: Subscription, frames: list[Frame]) -> None:
        if frames:
            if self._end_refetch(subscription).is_in_bucket:
                source.bucket_problem = ""
            source.bytes_per_offset = _bytes_per_offset(frames)
        for frame in frames:
            source.cached.add(frame)

    def _note_log_start(self, source: Source, offset: int) -> None:
        if offset != source.log_start_offset:
            source.log_start_offset = offset
            self._listener.log_start_moved(source.partition, offset)
            if source.fetch_from.offset < offset:
                self.restart(source.partition)

    # --- positions that are out of range ---

    def _relocate(self, source: Source) -> None:
        """Handle an offset-out-of-range error by fetching again from the queue's read position.

        If the failed fetch was already at that position, ask the leader for the partition's valid offsets
        first.
        """
        was_ahead = source.fetch_from != self._listener.cursor(source.partition)
        self.restart(source.partition)
        if not was_ahead:
            source.is_locating = True
            self._tasks.spawn(partial(self._locate, source, source.fetch_from))

    async def _locate(self, source: Source, cursor: Cursor) -> None:
        try:
            start, end = await self._look_up_bounds(source, cursor.leader_epoch)
        except StreamkeepError as error:
            _logger.debug("could not look up the offsets of a queue's partition, will retry: %s", error)
            source.problem = error.message
        else:
            is_current = self.sources.get(source.partition) is source
            if is_current and self._listener.cursor(source.partition) == cursor:
                if cursor.offset < start:
                    self._listener.log_start_moved(source.partition, start)
                elif end.offset < cursor.offset or end.leader_epoch < cursor.leader_epoch:
                    self._listener.truncated(source.partition, Cursor(min(end[0], cursor[0]), end[1]))
                else:
                    source.problem = f"its leader refuses offset {cursor.offset}"
        source.is_locating = False
        self._retry_soon()

    async def _look_up_bounds(self, source: Source, last_read_epoch: int) -> tuple[int, Cursor]:
        """Ask the partition's leader for the log start offset and the end offset of a leader epoch.

        A `last_read_epoch` of 0 asks for the partition's latest offset as the end.
        """
        broker_id, leader_epoch = self._leader_of(source)
        ask = partial(
            ListOffsetsPartition, topic_id=source.topic_id, partition=source.number, leader_epoch=leader_epoch
        )
        ending = ask(position=EPOCH_END, epoch=last_read_epoch) if last_read_epoch else ask(position=LATEST)
        request = ListOffsetsRequest(partitions=[ask(position=EARLIEST), ending], isolation=READ_UNCOMMITTED)
        start, end = (await self._environment.peers.call(broker_id, methods.LIST_OFFSETS, request)).offsets
        raise_if_error(start.error)
        raise_if_error(end.error)
        return start.offset, Cursor(end.offset, end.leader_epoch)


def fetch_bytes(offset: int, wanted: Iterable[tuple[int, int]], bytes_per_offset: float) -> int:
    """Return the credit that brings the batch at `offset`, and the `wanted` offsets that follow closely."""
    last = offset
    for start, end in wanted:
        if (start - last - 1) * bytes_per_offset > MAX_SKIPPED_BYTES:
            break
        last = end - 1
    return min(REFETCH_BYTES, 1 + int((last - offset) * bytes_per_offset))


def _bytes_per_offset(frames: list[Frame]) -> float:
    return sum(each.size_bytes for each in frames) / (frames[-1].next_offset - frames[0].base_offset)


def _frames(fetched: FetchedPartition, offset: int, decoded: DecodedFrames) -> Iterator[Frame]:
    """Yield the fetched batches. Raises CorruptDataError if one is corrupt or offsets are missing."""
    aborted = AbortedBatches(
        [(each.producer_id, each.first_offset, each.marker_offset) for each in fetched.aborted]
    )
    for batch in fetched.data.batches:
        verify_batch(batch, batch.records)
        if batch.base_offset > offset:
            break
        frame = Frame(batch, decoded, is_hidden=batch in aborted)
        offset = frame.next_offset
        yield frame
    if fetched.next_offset > offset:
        raise CorruptDataError(f"the records at offset {offset} are missing from the fetch response")
