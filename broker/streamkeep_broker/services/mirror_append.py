"""The MirrorAppend stream, which stores batches from another cluster at their original offsets.

A *link* is the process that copies topics between clusters. It subscribes to a partition, and then sends its
batches in messages called *pushes*.
"""

# A partition has at most one subscription, which ends with the leader epoch. Making a mirror writable raises
# the leader epoch, which fences the link.

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import partial

from streamkeep_broker.mirroring.frames import abort_markers, empty_frames, restamped
from streamkeep_broker.replication.leading.deletions import PendingDeletion
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.leading.pending_appends import PendingAppend
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.services.budget import Budget
from streamkeep_broker.streaming.limits import (
    CLIENT_HEARTBEAT_S,
    MAX_PARTITIONS_PER_REQUEST,
    MAX_RESULTS_PER_RESPONSE,
    RESULT_BYTES,
)
from streamkeep_broker.streaming.stream_service import ResponseSender, StreamService
from streamkeep_broker.streaming.turns import Turn
from streamkeep_common.access.control import AccessControl
from streamkeep_common.access.throttling import StreamThrottle
from streamkeep_common.authorization.quotas import PRODUCE_BYTES
from streamkeep_common.authorization.terms import ALTER, WRITE
from streamkeep_common.errors import (
    InvalidRequestError,
    NotLeaderError,
    OffsetOutOfRangeError,
    ProducerFencedError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.methods import MIRROR_APPEND, MIRROR_SERVICE
from streamkeep_common.mirroring import check_mirror_version
from streamkeep_common.seams import Clock, RpcError, ServerStream, Service, Status
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.metadata_pb2 import TOPIC_PROMOTING
from streamkeep_proto.v1.mirroring_pb2 import (
    MirrorAppendRequest,
    MirrorAppendResponse,
    MirrorPush,
    MirrorResult,
    MirrorStart,
)

# A gap in the offsets is filled with empty batches, which take 3 MiB at this limit.
MAX_SKIP = 1 << 32
"""The largest gap in the source cluster's offsets that one message may ask a mirror to skip."""

MirrorServerStream = ServerStream[MirrorAppendRequest, MirrorAppendResponse]


@dataclass(eq=False, slots=True)
class Subscription:
    """A mirroring process's registration as the only writer of a partition, for one leader epoch."""

    id: int
    stream: MirrorStream
    partition: Partition
    leadership: Leadership


class MirrorAppendService(StreamService):
    """Appends the batches that are mirrored from another cluster, and tracks each partition's mirror lag."""

    def __init__(
        self, *, partitions: Partitions, budget: Budget, turn: Turn, clock: Clock, access: AccessControl
    ) -> None:
        super().__init__(lambda _count: None)
        self.partitions = partitions
        self.budget = budget
        self.turn = turn
        self.clock = clock
        self.access = access
        self.writers: dict[Partition, Subscription] = {}
        """For each mirror partition, the only subscription that may currently append to it."""
        # Minus infinity while unknown, so that the lag metric does not look small.
        self.restorable_at_s: dict[Partition, float] = {}
        """For each mirror partition led here, the monotonic time to which a failover could restore it."""
        partitions.on_leadership.append(self._leadership_changed)

    def service(self) -> Service:
        return Service(MIRROR_SERVICE, {}, {MIRROR_APPEND: self.handle})

    async def handle(self, stream: MirrorServerStream) -> None:
        """Serve a mirror link's stream until the link half-closes or disconnects, or the broker stops."""
        await self.serve(MirrorStream(self, stream))

    def lag_by_link(self) -> dict[str, float]:
        """Return each link's greatest lag, in seconds, among the mirror partitions that this broker leads."""
        now_s = self.clock.monotonic()
        lags: dict[str, float] = {}
        for partition, since_s in self.restorable_at_s.items():
            assert partition.mirror is not None
            link = partition.mirror.record.link
            lags[link] = max(lags.get(link, 0.0), now_s - since_s)
        return lags

    def _leadership_changed(self, partition: Partition) -> None:
        if partition.leads and partition.log.is_mirror:
            self.restorable_at_s.setdefault(partition, -math.inf)
        else:
            self.restorable_at_s.pop(partition, None)
        if (writer := self.writers.get(partition)) is not None:
            writer.stream.end(writer, NotLeaderError(f"the leader epoch of {partition.name} has ended"))


class PendingResult(PendingAppend):
    """A mirror link's subscription request or append, whose result waits until the log is replicated.

    `charge` is the number of bytes that it counts against the limit on in-flight bytes.
    """

    __slots__ = ("charge", "end_offset", "subscription")

    def __init__(self, subscription: Subscription, charge: int) -> None:
        super().__init__()
        self.subscription = subscription
        self.charge = charge
        self.end_offset = subscription.partition.log.log_end_offset

    def done(self) -> None:
        partition = self.subscription.partition
        if self.error is None and _must_store_start(partition):
            partition.store_log_start()
            self.subscription.leadership.wait_for_log_start(
                PendingStart(self), partition.log.log_start_offset
            )
        else:
            self.subscription.stream.answer(self)


class PendingStart(PendingDeletion):
    """Holds back a result until every in-sync replica has stored the log start offset."""

    def __init__(self, result: PendingResult) -> None:
        self._result = result

    def done(self, error: StreamkeepError | None) -> None:
        self._result.error = error
        self._result.subscription.stream.answer(self._result)


def _must_store_start(partition: Partition) -> bool:
    """Return whether the mirror is being promoted, so that no link would repeat a deletion after a crash.

    The start of a tiered partition is stored by the quorum instead.
    """
    is_promoting = partition.mirror is not None and partition.mirror.record.state == TOPIC_PROMOTING
    return is_promoting and partition.log.tiered is None and partition.log.log_start_offset > 0


class MirrorStream:
    """One MirrorAppend stream. One task reads requests and appends, and another sends the results."""

    def __init__(self, service: MirrorAppendService, stream: MirrorServerStream) -> None:
        self._service = service
        self._stream = stream
        self._sender = ResponseSender(stream)
        self._subscriptions: dict[int, Subscription] = {}
        self._results: list[MirrorResult] = []
        self._waiting = 0
        self._is_reading = self._is_open = True
        self._to_write = AutoResetEvent()
        self._room = AutoResetEvent()
        self._budget = service.budget.open_stream(self._room.set)
        access = service.access
        self._caller = access.caller(stream.info, MIRROR_APPEND.path) if access.is_enforcing else None
        self._throttle = StreamThrottle(access.throttling, stream.info, PRODUCE_BYTES)

    async def run(self) -> None:
        """Serve the stream until it ends, and then remove its subscriptions."""
        try:
            await self._sender.run(self._read(), self._write())
        finally:
            self._is_open = False
            for subscription in list(self._subscriptions.values()):
                self._forget(subscription)
            self._budget.close()
            self._throttle.close()

    def wake(self) -> None:
        """Wake the stream's two tasks, so that they check whether the broker is closing."""
        self._to_write.set()
        self._room.set()

    def end(self, subscription: Subscription, error: StreamkeepError) -> None:
        """End a subscription and send `error` as its last result, unless it has already ended."""
        if self._is_current(subscription):
            self._forget(subscription)
            self._queue(MirrorResult(subscription=subscription.id, error=to_proto(error)))

    def answer(self, pending: PendingResult) -> None:
        """Queue the result of a mirror link's request, once its replication has succeeded or failed."""
        if not self._is_open:
            return
        subscription = pending.subscription
        self._waiting -= 1
        self._budget.release(pending.charge)
        if pending.error is not None:
            self.end(subscription, pending.error)
        elif self._is_current(subscription):
            result = MirrorResult(
                subscription=subscription.id,
                end_offset=pending.end_offset,
                log_start_offset=pending.log_start_offset,
                last_stable_offset=subscription.partition.last_stable_offset,
                leader_epoch=subscription.leadership.leader_epoch,
            )
            self._queue(result)

    def _is_current(self, subscription: Subscription) -> bool:
        return self._subscriptions.get(subscription.id) is subscription

    def _forget(self, subscription: Subscription) -> None:
        del self._subscriptions[subscription.id], self._service.writers[subscription.partition]

    def _queue(self, result: MirrorResult) -> None:
        self._results.append(result)
        self._to_write.set()

    # --- reading ---

    async def _read(self) -> None:
        try:
            while await self._may_read():
                request = await self._stream.receive()
                if request is None or self._service.closing is not None:
                    return
                await self._handle(request)
                del request  # free its memory, since the next request may be long in coming
        finally:
            self._is_reading = False
            self._to_write.set()

    async def _may_read(self) -> bool:
        """Wait until the limits on unanswered bytes and unsent results allow another request.

        Returns False if the broker is closing.
        """
        while self._service.closing is None:
            if len(self._results) < MAX_RESULTS_PER_RESPONSE and self._budget.has_room():
                return True
            await self._room.wait(CLIENT_HEARTBEAT_S)
        return False

    async def _handle(self, request: MirrorAppendRequest) -> None:
        if max(len(request.stop), len(request.start), len(request.pushes)) > MAX_PARTITIONS_PER_REQUEST:
            reason = f"a request may carry at most {MAX_PARTITIONS_PER_REQUEST} items of each kind"
            raise RpcError(Status.INVALID_ARGUMENT, reason)
        self._throttle.charge_request()
        for subscription_id in request.stop:
            if subscription_id in self._subscriptions:
                self._forget(self._subscriptions[subscription_id])
        for start in request.start:
            await self._service.turn.run(partial(self._start_or_refuse, start))
        for push in request.pushes:
            if (subscription := self._subscriptions.get(push.subscription)) is not None:
                try:
                    await self._push(subscription, push)
                except StreamkeepError as error:
                    self.end(subscription, error)

    def _start_or_refuse(self, start: MirrorStart) -> None:
        try:
            self._start(start)
        except StreamkeepError as error:
            self._queue(MirrorResult(subscription=start.subscription, error=to_proto(error)))

    def _authorize(self, topic_id: bytes) -> None:
        """Raise unless the mirror link has both the `write` and the `alter` permission on the topic.

        `write` alone is not enough, because a link can choose producer ids and delete records.
        """
        caller = self._caller
        if caller is not None and (
            refusal := caller.check_topic_id(WRITE, topic_id) or caller.check_topic_id(ALTER, topic_id)
        ):
            raise refusal

    def _start(self, start: MirrorStart) -> None:
        if start.subscription in self._subscriptions:
            raise RpcError(Status.INVALID_ARGUMENT, f"subscription {start.subscription} is already in use")
        self._authorize(start.topic_id)
        partition = self._service.partitions.find(start.topic_id, start.partition)
        version = 0 if partition.mirror is None else partition.mirror.record.version
        check_mirror_version(partition.log.topic, version, start.mirror_version)
        if not partition.log.is_mirror:
            raise InvalidRequestError(f"topic {partition.log.topic} is not a mirror")
        leadership = partition.check_leads(start.leader_epoch)
        if partition.tier is not None:
            partition.tier.check_may_write()
        if (earlier := self._service.writers.get(partition)) is not None:
            replaced = ProducerFencedError(
                f"a newer subscription now appends to {partition.name}",
                advice="Another process has taken over mirroring the partition.",
            )
            earlier.stream.end(earlier, replaced)
        subscription = Subscription(start.subscription, self, partition, leadership)
        self._subscriptions[subscription.id] = self._service.writers[partition] = subscription
        self._answer_when_replicated(subscription, 0)

    async def _push(self, subscription: Subscription, push: MirrorPush) -> None:
        self._authorize(subscription.partition.log.topic_id)
        if self._throttle.delay_s():
            await self._throttle.wait()
        turn, pieces = self._service.turn, []
        checking = restamped(push.frames, subscription.leadership.leader_epoch)
        while (piece := (await turn.run(lambda: next(checking, None)))[0]) is not None:
            pieces.append(piece)
        await turn.run(partial(self._append, subscription, push, pieces))

    def _append(self, subscription: Subscription, push: MirrorPush, pieces: list[bytes]) -> None:
        if not self._is_current(subscription):
            return
        partition, clock = subscription.partition, self._service.clock
        size_bytes = _store(subscription, push, b"".join(pieces), now_ms=clock.now_ms())
        if push.HasField("lag_ms"):
            self._service.restorable_at_s[partition] = clock.monotonic() - push.lag_ms / 1000
        self._throttle.charge_bytes(size_bytes)
        self._answer_when_replicated(subscription, size_bytes)

    def _answer_when_replicated(self, subscription: Subscription, size_bytes: int) -> None:
        pending = PendingResult(subscription, RESULT_BYTES + size_bytes)
        self._waiting += 1
        self._budget.charge(pending.charge)
        subscription.leadership.wait_for_log_end(pending)

    # --- writing ---

    async def _write(self) -> None:
        while True:
            await self._to_write.wait(CLIENT_HEARTBEAT_S)
            results, self._results = (
                self._results[:MAX_RESULTS_PER_RESPONSE],
                self._results[MAX_RESULTS_PER_RESPONSE:],
            )
            closing = self._service.closing
            is_over = not self._is_reading or closing is not None
            is_last = is_over and not self._results and not (self._waiting and self._subscriptions)
            if self._results:
                self._to_write.set()
            response = MirrorAppendResponse(results=results, closing=closing if is_last else None)
            await self._sender.send(response)
            if is_last:
                return
            if len(results) == MAX_RESULTS_PER_RESPONSE:
                self._room.set()


def _store(subscription: Subscription, push: MirrorPush, frames: bytes, *, now_ms: int) -> int:
    """Apply one message (push) from a mirror link to its partition, and return the bytes appended.

    `frames` are the message's batches, already validated and given the local leader epoch. The message may
    also abort open transactions, skip offsets, advance the log start offset, and raise the offset up to which
    the log may be compacted.
    """
    partition, leadership = subscription.partition, subscription.leadership
    log, leader_epoch = partition.log, leadership.leader_epoch
    size_bytes = log.size_bytes
    if push.previous_end_offset != log.log_end_offset:
        raise OffsetOutOfRangeError(
            f"{log.name} ends at offset {log.log_end_offset}, not at {push.previous_end_offset}",
            advice="Subscribe again to learn the log end.",
        )
    if push.skip_to_offset - log.log_end_offset > MAX_SKIP:
        raise InvalidRequestError(
            f"one message from a mirror link may skip at most {MAX_SKIP} offsets beyond the log end offset"
        )
    leadership.append_frames(frames)
    if push.abort_open_transactions:
        _check_may_abort(partition, push)
        leadership.append_frames(
            abort_markers(log.transactions.open, log.log_end_offset, leader_epoch=leader_epoch, now_ms=now_ms)
        )
    leadership.append_frames(
        empty_frames(log.log_end_offset, push.skip_to_offset, leader_epoch=leader_epoch, now_ms=now_ms)
    )
    size_bytes = log.size_bytes - size_bytes
    partition.advance_log_start(min(push.log_start_offset, log.high_watermark))
    if push.compaction_limit > log.compaction_limit:
        log.compaction_limit = push.compaction_limit
        if log.settings.compacts:
            leadership.notify_followers()
    partition.produced_bytes += size_bytes
    return size_bytes


def _check_may_abort(partition: Partition, push: MirrorPush) -> None:
    """Raise InvalidRequestError if there are too few unused offsets to abort a mirror's open transactions."""
    # Each abort marker needs an offset that `push` skips, because any other may belong to a source record.
    # This does not matter during a failover, after which nothing more is copied.
    assert partition.mirror is not None
    log = partition.log
    markers = len(log.transactions.open)
    fits = not markers or log.log_end_offset + markers <= push.skip_to_offset
    if partition.mirror.record.state != TOPIC_PROMOTING and not fits:
        raise InvalidRequestError(
            f"cannot abort the open transactions of mirror {log.name}: their {markers} abort markers "
            "need one offset each, but skip_to_offset leaves fewer unused offsets than that"
        )
