"""The blocking producer. The calling thread validates and encodes records, and the event loop sends them."""

from __future__ import annotations

import random
import sys
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, Unpack, overload

from streamkeep._program.user_values import partition_number
from streamkeep.blocking.client import Client, on_loop
from streamkeep.blocking.delivery import Deliveries, Delivery, delivery_of
from streamkeep.blocking.handle import Handle, inherited_error
from streamkeep.blocking.pump import LoopProducer, Pump
from streamkeep.blocking.staged_records import Columns, Row
from streamkeep.blocking.staging import Staging
from streamkeep.groups.offsets import CommittedOffset, committed_offsets_of
from streamkeep.producer.arguments import (
    HeadersArgument,
    as_column,
    check_size,
    checked_bytes,
    checked_timestamp,
    header_pairs,
    record_size,
)
from streamkeep.producer.delivery import RecordMetadata
from streamkeep.producer.due import Due, DueTimes, if_given
from streamkeep.producer.encoding import RecordEncoder
from streamkeep.producer.interceptors import ProducerInterceptor, checked_interceptors, passages_of
from streamkeep.producer.job_ids import check_knowable, id_of_sent, keeps_timestamps
from streamkeep.producer.loop_end import INTERRUPTED_MS
from streamkeep.producer.metrics import ProducerMetrics
from streamkeep.producer.options import MAX_BATCH_BYTES, Compression, ProducerArguments, options_of
from streamkeep.producer.record import ProducerRecord, header_tuple, records_of
from streamkeep.producer.transactions.offsets import TransactionJobs, input_of
from streamkeep.producer.transactions.state import TransactionState
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import BYTES, K, Serializer, V
from streamkeep.topic_partition import AnyTopicPartition
from streamkeep_common.errors import BufferFullError, StreamkeepError, UnknownPartitionError
from streamkeep_common.limits import MIB
from streamkeep_common.partitioning import Partitioner
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

if TYPE_CHECKING:
    from streamkeep.blocking.consumer import Consumer

# Typed as object, or the type checker would conclude that a value of type V is never bytes.
_PLAIN: object = bytes
"""The class `bytes`, for a quick check that a value needs no serializing."""

_STAGED_BYTES = MIB
_STAGED_PART = 16
"""Records that are queued for the event loop may take at most 1/16 of `buffer_bytes`, and never more than
_STAGED_BYTES.
"""


class Producer(Handle, Generic[K, V]):
    """Writes each record exactly once, and in the order sent within each partition.

    The options and errors are those of `streamkeep.Producer`. In addition to `buffer_bytes`, up to 1 MiB of
    records (or one larger record) may be queued for the SDK's background thread, and as much again may be in
    transfer to it. Serializers and an interceptor's `on_send` run in the sending thread. The other
    interceptor methods run on the SDK's thread, where any blocking call of this package raises RuntimeError.

    The producer is thread-safe and preserves each thread's order. Call `start` and `close`, or use a `with`
    statement, which delivers the buffered records on exit (for at most a second after Ctrl-C). Ctrl-C
    interrupts any wait immediately; records that `send` has accepted are still delivered. A producer that is
    still open when the program ends delivers them then. If any fail, it ends with status 120.
    """

    @overload
    def __init__(
        self: Producer[bytes, bytes],
        bootstrap: str | Sequence[str] | Client,
        **options: Unpack[ProducerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self: Producer[K, bytes],
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[K],
        **options: Unpack[ProducerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self: Producer[bytes, V],
        bootstrap: str | Sequence[str] | Client,
        *,
        value_serializer: Serializer[V],
        **options: Unpack[ProducerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[K],
        value_serializer: Serializer[V],
        **options: Unpack[ProducerArguments],
    ) -> None: ...
    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[Any] = BYTES,
        value_serializer: Serializer[Any] = BYTES,
        interceptors: Sequence[ProducerInterceptor] = (),
        linger_ms: float = 5,
        batch_bytes: int = MAX_BATCH_BYTES,
        buffer_bytes: int = 64 * MIB,
        compression: Compression = "none",
        delivery_timeout_ms: int = 120_000,
        max_in_flight: int = 5,
        partitioner: Partitioner = "murmur2",
        transactional_id: str = "",
        transaction_timeout_ms: int = 60_000,
        client_id: str = "",
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        network: Network | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        options = options_of(locals())
        self._bootstrap = bootstrap
        self._create = partial(LoopProducer, network=network, clock=clock, rng=rng, **options)
        self._buffer_bytes = buffer_bytes
        self._is_transactional = bool(transactional_id)
        self._open()
        self._encoder = RecordEncoder(key_serializer, value_serializer)
        self._interceptors = checked_interceptors(interceptors)
        self._is_raw = key_serializer is BYTES and value_serializer is BYTES and not interceptors
        self._is_started = False
        self._handled_at_start: BaseException | None = None
        super().__init__(self._pump, bootstrap, deliver=self._pump.deliver)

    def _open(self) -> None:
        self._on_loop: LoopProducer = self._create(on_loop(self._bootstrap))
        staged_bytes = max(1, min(_STAGED_BYTES, self._buffer_bytes // _STAGED_PART))
        self._staging = Staging(staged_bytes, is_paused=self._is_transactional)
        self._pump = Pump(self._on_loop, self._staging)

    async def _start_afresh(self) -> None:
        if self._is_transactional and self._is_started:  # A new one would fence the parent's.
            raise inherited_error("transactional Producer")
        partitions = self._staging.partitions
        self._open()
        self._staging.partitions.update(partitions)  # `send_nowait` relies on them.
        if self._is_started:
            await self._pump.start()
        super().__init__(self._pump, self._bootstrap, deliver=self._pump.deliver)
        self._use()

    def __enter__(self) -> Self:
        try:
            self.start()
        except StreamkeepError:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        interrupted = isinstance(error, KeyboardInterrupt)
        self._close(INTERRUPTED_MS if interrupted else None, ongoing=error)

    def start(self) -> None:
        """Start the producer, like `streamkeep.Producer.start`. Raises ClosedError after `close`."""
        self._check_process()
        self._call(self._pump.start)
        if self._encoder.unprepared:
            self._call(self._encoder.prepare)
        if not self._is_started:
            self._is_started, self._handled_at_start = True, sys.exception()

    def close(self, *, timeout_ms: int | None = None) -> None:
        """Deliver the buffered records, then release all resources.

        Waits up to `timeout_ms` (default: until every delivery succeeds or fails). Records that are
        undelivered by then, or when Ctrl-C interrupts the wait, fail with ClosedError. Concurrent calls all
        wait until the producer is closed, and the shortest timeout applies.

        Then raises unseen failures as `flush` does.
        """
        self._close(timeout_ms, ongoing=self._ongoing())

    def _close(self, timeout_ms: int | None, *, ongoing: BaseException | None) -> None:
        self._leave(self._pump.finish, timeout_ms=timeout_ms)
        if not self._is_out_of_reach:  # A parent's failures are not its child's.
            self._on_loop._raise_unseen_now(ongoing)

    def _ongoing(self) -> BaseException | None:
        return None if (current := sys.exception()) is self._handled_at_start else current

    def send(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> Delivery:
        """Buffer one record and return its `Delivery`, whose `result` waits for the acknowledgement.

        This blocks only for room in the buffer and, on first use of a topic, for its metadata. If Ctrl-C
        interrupts that wait, the record was not buffered. Once `send` has returned, Ctrl-C does not withdraw
        the record.

        Without `partition`, the key's bytes select the partition (see `partitioner`). Records without a key
        fill a batch for one partition at a time. A `value` of None is a tombstone. `timestamp_ms` is in ms
        since 1970-01-01 UTC, and defaults to the time when the SDK's thread takes the record, a few ms later.

        With `due`, a datetime with a time zone or a timedelta, a queue's workers do not run the job before
        that time. Other readers ignore it. It must be within 365 days and, unless the topic has
        `retain_for`, its `retention_ms`, which the call may wait to look up.

        Raises UnknownTopicError, InvalidTopicNameError, UnknownPartitionError, BatchTooLargeError or
        ClosedError; TypeError or ValueError for invalid arguments; and RecordEncodeError (a ValueError) if a
        serializer fails. In all these cases the record was not buffered.
        """
        if not self._is_here[0]:  # saves a call
            self._check_process()
        if due is not None:
            headers = self._with_due(topic, due, headers, timestamp_ms, waits=True)
        if headers is None and timestamp_ms is None and partition is None:
            if key is None and value.__class__ is _PLAIN and self._is_raw:  # saves a call
                delivery = self._staging.add_plain(topic, value)  # type: ignore[arg-type]
            else:
                delivery = self._add_fast(topic, value, key)
            if delivery is not None:
                return delivery
        return self._send(topic, (value, key, headers, timestamp_ms, partition), waits=True)

    def send_and_wait(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> RecordMetadata:
        """Send one record and wait for its acknowledgement. Raises the errors of `send`, or the delivery's
        error. Each call takes a round trip, so use `send` or `send_many` for many records.

        If Ctrl-C interrupts the wait, the record may still be delivered.
        """
        delivery = self.send(
            topic,
            value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
            **if_given(due),
        )
        return delivery.result()

    def send_job(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> str:
        """Like `send_and_wait`, but return the `id` that a queue's workers will see on the job.

        Raises JobIdUnknownError without sending if the topic has `timestamp_type=append`, or if that cannot
        be looked up. It is raised with `is_stored` in the rare case that the record's offset is unknown.
        """
        self._check_started()
        self._partitions(topic, waits=True)
        self._check_id_is_knowable(topic, is_stored=False)
        if due is not None:
            headers = self._with_due(topic, due, headers, timestamp_ms, waits=True)
        given = ProducerRecord(topic, value, key, header_tuple(headers), timestamp_ms, partition)
        (record,), (delivery,) = self._send_each([given])
        stored = delivery.result()
        if stored.topic != topic:  # An interceptor has redirected it.
            self._check_id_is_knowable(stored.topic, is_stored=True)
        return id_of_sent(record, stored)

    def send_nowait(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> Delivery:
        """Like `send`, but raises BufferFullError instead of waiting.

        That happens when the buffer is full, and when the topic has not been used yet: call `partitions_for`
        first. `due` is compared with the topic's retention only if another call has just looked that up.
        """
        if not self._is_here[0]:  # saves a call
            self._check_process()
        if due is not None:
            headers = self._with_due(topic, due, headers, timestamp_ms, waits=False)
        if headers is None and timestamp_ms is None and partition is None:
            delivery = self._add_fast(topic, value, key)
            if delivery is not None:
                return delivery
        return self._send(topic, (value, key, headers, timestamp_ms, partition), waits=False)

    def send_many(
        self,
        topic: str,
        values: Sequence[V | None],
        *,
        keys: Sequence[K | None] | None = None,
        headers: Sequence[HeadersArgument | None] | None = None,
        timestamps_ms: Sequence[int] | int | None = None,
        partition: int | None = None,
        due: Sequence[Due | None] | Due | None = None,
    ) -> Deliveries:
        """Buffer many records, given as parallel lists (columns). This is the fastest way to produce.

        `keys`, `headers`, `timestamps_ms` and `due` have one item per record; a single time applies to all.
        Otherwise the call behaves like `send`. Do not modify the columns before it returns. If one record is
        invalid, none is sent. The records are buffered piece by piece, so together they may exceed the buffer
        size. If a wait for space ends because of a cancellation, a close or the deletion of the topic, an
        unknown part of them has been buffered.

        A string, a mapping or a table such as a DataFrame is not a column, and raises TypeError.

        Ctrl-C counts as a cancellation.
        """
        self._check_process()
        values, keys = as_column("values", values), as_column("keys", keys)
        headers, timestamps_ms = as_column("headers", headers), as_column("timestamps_ms", timestamps_ms)
        if due is not None:
            times = DueTimes.of_many(due, len(values), headers, timestamps_ms, self._on_loop.now_ms())
            self._check_retention(topic, times, waits=True)
            headers = times.added_to(headers)
        if self._interceptors:
            records = records_of(topic, values, keys, headers, timestamps_ms, partition=partition)
            return Deliveries(self._send_each(records)[1])
        columns = Columns(
            self._encoder.column(topic, "value", values),
            None if keys is None else self._encoder.column(topic, "key", keys),
            headers,
            timestamps_ms,
            partition,
        )
        self._partitions(topic, waits=True)
        staged = self._staging.add_columns(topic, columns)
        try:
            self._call(staged.wait_until_taken)
        finally:
            staged.recall_unless_taken()
        if staged.refusal is not None:
            raise staged.refusal
        return Deliveries([delivery_of(staged, index) for index in range(len(values))])

    @contextmanager
    def transaction(
        self, consumer: Consumer[Any, Any] | TransactionJobs | None = None
    ) -> Generator[Transaction[K, V], None, None]:
        """A context manager that commits a transaction at the end of the block, or aborts it on an
        exception. See `begin_transaction`."""
        transaction = self.begin_transaction(consumer)
        state = transaction._state
        try:
            yield transaction
        except BaseException as error:
            if not self._taken().is_inherited:
                self._call(self._pump.end_transaction, state, partial(state.leave, error), drop=True)
            raise
        self._call(self._pump.end_transaction, state, partial(state.leave, None))

    def begin_transaction(
        self, consumer: Consumer[Any, Any] | TransactionJobs | None = None
    ) -> Transaction[K, V]:
        """Begin a transaction, like `streamkeep.Producer.begin_transaction`. Records sent by any thread
        belong to the transaction until it ends. Commit or abort it in the thread that reads from `consumer`.
        """
        self._check_started()
        reader, previous = input_of(consumer), self._pump.transaction
        try:
            return Transaction(self, self._call(self._pump.begin_transaction, reader))
        except BaseException as error:
            if not isinstance(
                error, ValueError | RuntimeError | StreamkeepError
            ):  # raised by a signal handler
                self._call(self._pump.give_up_beginning, reader, previous, error)
            raise

    def flush(self) -> None:
        """Send the buffered records now and wait until each is acknowledged or has failed.

        Raises if records have failed whose errors no thread has got from their deliveries, or from an earlier
        `flush`. The error has the class of the first failure, and says how many records have failed, and why.
        In an `except` or `finally` block, it becomes a note on that block's exception, which is raised again.
        """
        self._check_started()
        self._call(self._pump.flush, self._staging.mark())
        self._on_loop._raise_unseen_now(self._ongoing())

    def partitions_for(self, topic: str) -> int:
        """Return the number of partitions of a topic. Afterwards `send_nowait` can be used for that topic."""
        self._check_started()
        count = self._staging.partitions[topic] = self._call(self._on_loop.partitions_for, topic)
        return count

    def metrics(self) -> ProducerMetrics:
        """Return a snapshot of the counters and buffer usage. Cheap enough to call every second."""
        self._check_process()
        figures = self._on_loop.metrics()
        return replace(figures, buffer_used_bytes=figures.buffer_used_bytes + self._staging.used_bytes)

    def buffer_has_room(self) -> bool:
        """Return whether a record of up to 64 KiB (less if the buffer is small) can be buffered now, without
        `send` waiting for space or `send_nowait` raising BufferFullError.
        """
        self._check_process()
        return self._staging.has_room()

    # --- internals ---

    def _with_due(
        self, topic: str, due: Due, headers: HeadersArgument | None, timestamp_ms: int | None, *, waits: bool
    ) -> HeadersArgument | None:
        times = DueTimes.of_one(due, timestamp_ms, self._on_loop.now_ms())
        self._check_retention(topic, times, waits=waits)
        return times.added_to([headers])[0]

    def _check_retention(self, topic: str, times: DueTimes, *, waits: bool) -> None:
        """Raise ValueError if the topic may delete one of these jobs before it is due."""
        retention = self._on_loop.retentions.known(topic)
        if waits and (retention is None or not times.fit(retention)):
            self._check_started()
            retention = self._call(self._on_loop.retentions.confirmed, topic, times.fit)
        times.check(topic, retention)

    def _check_id_is_knowable(self, topic: str, *, is_stored: bool) -> None:
        retention = self._call(self._on_loop.retentions.confirmed, topic, keeps_timestamps)
        check_knowable(topic, retention, is_stored=is_stored)

    def _add_fast(self, topic: str, value: Any, key: Any) -> Delivery | None:
        """Queue a record whose value is bytes and whose key is bytes or None, without the full checks of
        `_send`. Returns None if this shortcut does not apply, in which case the caller must use `_send`.
        """
        if value.__class__ is not bytes or not self._is_raw:
            return None
        if key is None:
            return self._staging.add_plain(topic, value)
        if key.__class__ is bytes:
            return self._staging.add_keyed(topic, value, key)
        return None

    def _send(self, topic: str, given: tuple[Any, Any, Any, Any, Any], *, waits: bool) -> Delivery:
        """Send any record that the fast path (`_add_fast`) cannot handle."""
        if self._is_raw:
            row, size = self._checked(topic, given, waits=waits)
            return self._staging.add(topic, row, size, waits=waits)
        value, key, headers, timestamp_ms, partition = given
        record = ProducerRecord(topic, value, key, header_tuple(headers), timestamp_ms, partition)
        return self._send_each([record], waits=waits)[1][0]

    def _send_each(
        self, given: Sequence[ProducerRecord[Any, Any]], *, waits: bool = True
    ) -> tuple[list[ProducerRecord[bytes, bytes]], list[Delivery]]:
        """Pass records through the interceptors and serializers, and queue them for the event loop. All
        records are validated before any is queued. Also returns them as they were queued.
        """
        passages = passages_of(self._interceptors, given)
        deliveries: list[Delivery] = []
        try:
            records = [self._encoder.record(passage.record, index) for index, passage in enumerate(passages)]
            rows = [self._checked(record.topic, _row(record), waits=waits) for record in records]
            for record, (row, size), passage in zip(records, rows, passages, strict=True):
                deliveries.append(self._staging.add(record.topic, row, size, waits=waits, passage=passage))
        except BaseException as error:
            for passage in passages[len(deliveries) :]:
                passage.failed(error)
            raise
        return records, deliveries

    def _checked(self, topic: str, row: Row, *, waits: bool) -> tuple[Row, int]:
        """Validate a record, and return it in normalized form with its size in bytes."""
        value, key, headers, timestamp_ms, partition = row
        value, key = checked_bytes("value", value), checked_bytes("key", key)
        pairs = header_pairs(headers) if headers else None
        if timestamp_ms is not None:
            timestamp_ms = checked_timestamp(timestamp_ms)
        size = record_size(value, key, pairs)
        check_size(size, self._on_loop.max_record_bytes)
        count = self._partitions(topic, waits=waits)
        if partition is not None:
            partition = partition_number(partition)
            if not 0 <= partition < count:
                self._check_partition(topic, partition)
        return (value, key, pairs, timestamp_ms, partition), size

    def _check_partition(self, topic: str, partition: int) -> None:
        """Raise UnknownPartitionError if the partition does not exist. The partition count is looked up again
        first, since partitions may have been added.
        """
        count = self.partitions_for(topic)
        if not 0 <= partition < count:
            raise UnknownPartitionError(f"topic '{topic}' has partitions 0 to {count - 1}, not {partition}")

    def _partitions(self, topic: str, *, waits: bool) -> int:
        count = self._staging.partitions.get(topic)
        if count is not None:
            return count
        if not waits:
            self._check_started()
            raise BufferFullError(
                f"the partitions of topic '{topic}' are not known yet, so the record cannot be buffered "
                "without waiting; call partitions_for() for the topic first"
            )
        return self.partitions_for(topic)

    def _check_started(self) -> None:
        self._check_process()
        self._staging.check_open()
        if not self._is_started:
            raise RuntimeError("use the producer with 'with', or call its start() first")


def close_quietly(producer: Producer[Any, Any], *, timeout_ms: int | None = None) -> None:
    """Close a producer without raising its failures, like the asyncio producer's function of this name."""
    with suppress(StreamkeepError):
        producer._close(timeout_ms, ongoing=None)


def _row(record: ProducerRecord[bytes, bytes]) -> Row:
    return record.value, record.key, record.headers or None, record.timestamp_ms, record.partition


class Transaction(Generic[K, V]):
    """Records and offsets that take effect together or not at all. `Producer.transaction` creates one.

    Records are sent while the transaction is open, so it may be larger than the producer's buffer. Consumers
    with isolation="read_committed" receive them once it is committed.
    """

    def __init__(self, producer: Producer[K, V], state: TransactionState) -> None:
        self._producer = producer
        self._state = state

    def send(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> Delivery:
        """Buffer one record in this transaction, like `Producer.send`. There is no need to wait for the
        delivery: if it fails, so does the commit.
        """
        self._state.check_open()
        return self._producer.send(
            topic,
            value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
            **if_given(due),
        )

    def send_and_wait(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> RecordMetadata:
        """Send one record in this transaction and wait until it is acknowledged, like
        `Producer.send_and_wait`. The record gets its offset, but takes effect only on commit.
        """
        delivery = self.send(
            topic,
            value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
            **if_given(due),
        )
        return delivery.result()

    def send_job(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> str:
        """Send one job in this transaction and return its id, like `Producer.send_job`."""
        self._state.check_open()
        return self._producer.send_job(
            topic, value, key=key, headers=headers, timestamp_ms=timestamp_ms, partition=partition, due=due
        )

    def send_nowait(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        headers: HeadersArgument | None = None,
        timestamp_ms: int | None = None,
        partition: int | None = None,
        due: Due | None = None,
    ) -> Delivery:
        """Buffer one record in this transaction without waiting, like `Producer.send_nowait`."""
        self._state.check_open()
        return self._producer.send_nowait(
            topic,
            value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
            **if_given(due),
        )

    def send_many(
        self,
        topic: str,
        values: Sequence[V | None],
        *,
        keys: Sequence[K | None] | None = None,
        headers: Sequence[HeadersArgument | None] | None = None,
        timestamps_ms: Sequence[int] | int | None = None,
        partition: int | None = None,
        due: Sequence[Due | None] | Due | None = None,
    ) -> Deliveries:
        """Buffer many records in this transaction, like `Producer.send_many`."""
        self._state.check_open()
        return self._producer.send_many(
            topic,
            values,
            keys=keys,
            headers=headers,
            timestamps_ms=timestamps_ms,
            partition=partition,
            **if_given(due),
        )

    def commit_offsets(
        self,
        consumer: Consumer[Any, Any],
        offsets: Mapping[AnyTopicPartition, int | CommittedOffset] | None = None,
    ) -> None:
        """Add the consumer's offsets, by default its current positions, to this transaction. See
        `streamkeep.Transaction.commit_offsets`.
        """
        given = None if offsets is None else committed_offsets_of(offsets)
        consumer._end_wait()
        self._producer._run(lambda: self._state.offsets_of(consumer.member).add(given))

    def commit(self) -> None:
        """Deliver the buffered records, then commit, like `streamkeep.Transaction.commit`. If Ctrl-C
        interrupts the call, call it again to learn the outcome.
        """
        self._producer._call(self._producer._pump.end_transaction, self._state, self._state.commit)

    def abort(self) -> None:
        """Discard the transaction's records and offsets, like `streamkeep.Transaction.abort`."""
        self._producer._call(self._producer._pump.end_transaction, self._state, self._state.abort, drop=True)
