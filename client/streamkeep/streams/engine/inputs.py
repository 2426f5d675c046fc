"""The operators that read a task's input partitions, from source topics and from repartition topics."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import accumulate
from operator import itemgetter
from typing import Any

import msgspec

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.row_keys import REPLACEABLE_HEADER, key_columns
from streamkeep.streams.codecs import skipping_none
from streamkeep.streams.engine import lead_in
from streamkeep.streams.engine.aggregation import AggregateTable
from streamkeep.streams.engine.columns import Columns, Headers, Origin, copy_of, map_column
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.messages import (
    Message,
    PartialChunk,
    RecordChunk,
    Row,
    SenderWatermark,
    decode_message,
)
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.recounts import (
    is_captured_change,
    refusals_of_changed_rows,
    refusals_of_replaceable_rows,
)
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.engine.watermarks import Frontier, Watermark
from streamkeep.streams.engine.windows.windowing import FixedWindows
from streamkeep.streams.errors import StateError, TopologyError
from streamkeep.streams.published_types import with_types
from streamkeep.streams.refusals import refuse
from streamkeep.streams.rows import read_row_key
from streamkeep.streams.times import LIKELY_SECONDS, NO_TIME, YEAR_10000_MS, instant_ms
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_MAX_CONCATENATED_RECORDS = 500
_MAX_JOINED_ROWS = 4_000


class Input(Operator, ABC):
    """One input partition of a task, with a queue of fetched records."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self.topic_partition = TopicPartition(step.topic, context.partition)
        self.queue: deque[Any] = deque()
        self.fetched = 0
        """The offset after the last fetched record."""
        self.has_more = True
        """Whether the partition may have records that have not been fetched yet."""
        self.limit = sys.maxsize
        """The most records that `process` takes at once, if it can split them."""
        self.taken = 0
        """The size of the slice that `process` has taken since the last `resize`."""

    def end_at(self, offset: int) -> None:
        """Note that all records below `offset` have been added, and that no others will be."""
        self.fetched, self.has_more = offset, False

    def resize(self, load: float) -> None:
        """Adapt `limit`, given that the last slice was `load` times as much work as a slice should be."""
        if self.taken and load > 1:
            self.limit = max(1, int(self.taken / load))
        elif self.taken:
            self.limit = max(self.limit, int(self.taken / max(load, 0.5)))
        self.taken = 0

    @property
    @abstractmethod
    def position(self) -> int:
        """Return the offset of the next record to process, which is also the offset to commit."""

    @abstractmethod
    def add(self, batch: ConsumedBatch) -> None:
        """Append a fetched batch to the queue of records to process."""

    @abstractmethod
    def span(self) -> tuple[int, int]:
        """Return the lowest and highest watermark of the unprocessed records in the first queued batch. A
        record's watermark is the event time that its input had reached at that record.
        """

    @abstractmethod
    def process(self, latest: int, /) -> None:
        """Process the first queued batch of this partition. If the batch can be split, process only the
        records whose watermark is at most `latest`, and leave the rest queued.
        """


class Source(Input):
    """Reads one partition of a source topic. `step.config` is the function that extracts event time from a
    value, or None.

    The partition's `time` is the greatest event time so far. It advances with every record, so results do not
    depend on how the records were batched.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self.time = NO_TIME
        self.silent_ms = 0
        self.lead_in_end = 0
        """The records below this offset are the lead-in of a reset."""
        self.has_skipped = False
        """Whether a record has failed here, before any step could store it."""
        self.concatenates_batches = False
        """Whether small fetched batches are concatenated before processing.

        This helps a later `map_async` or `map_batches` step, which works on one batch at a time.
        """
        self.calling: Sequence[MapAsync] = ()
        """The steps whose pending records count as unread, from upstream to downstream."""
        self.first_copy = 0
        """For a table, the `copy_of` its first copied row."""
        self._recounts = list(refusals_of_replaceable_rows(step.topic, context.environment.partitions))
        self._changes = refusals_of_changed_rows(step, context.environment.partitions)
        self._head: Columns | None = None
        """The first queued batch in decoded form, or None until it is decoded.

        `_done` counts how many of its records have been processed.
        """
        self._done = 0
        self._dropped: dict[int, Exception | None] = {}
        """The records to skip in the first queued batch, by index: the error for one that cannot be decoded,
        or None for a tombstone in a stream."""

    @property
    def position(self) -> int:
        if self.calling and (pending := self._first_pending()):
            return pending[0]
        return int(self.queue[0].offsets[self._done]) if self.queue else self.fetched

    @property
    def time_at_position(self) -> int:
        return pending[1] if (pending := self._first_pending()) else self.time

    def _first_pending(self) -> tuple[int, int] | None:
        return next((each.first_pending() for each in reversed(self.calling) if each.pending), None)

    def add(self, batch: ConsumedBatch) -> None:
        is_tail_free = len(self.queue) > (0 if self._head is None else 1)
        if (
            self.concatenates_batches
            and is_tail_free
            and len(self.queue[-1]) + len(batch) <= _MAX_CONCATENATED_RECORDS
        ):
            batch = _concatenated(self.queue.pop(), batch)
        self.queue.append(batch)

    def span(self) -> tuple[int, int]:
        head = self._decoded()
        watermarks = head.watermarks or head.times
        return watermarks[self._done], watermarks[-1]

    def process(self, latest: int) -> None:
        head = self._decoded()
        watermarks = head.watermarks or head.times
        end = min(bisect_right(watermarks, latest, self._done + 1), self._done + self.limit)
        indexes: Sequence[int] = range(self._done, end)
        self.taken = len(indexes)
        self.context.environment.metrics.read += len(indexes)
        self.time, self.silent_ms, self._done = watermarks[indexes[-1]], 0, indexes[-1] + 1
        if self._done == len(head):
            self.queue.popleft()
            self._head, self._done = None, 0
        if self._dropped:
            for index in indexes:
                if (error := self._dropped.get(index)) is not None:
                    self.fail(head, index, error)
                    self.has_skipped = True
            indexes = [index for index in indexes if index not in self._dropped]
        self.emit(head if len(indexes) == len(head) else head.take(indexes))
        self.emit_watermark(Watermark(self.time))

    def advance_idle_time(self, elapsed_ms: int) -> None:
        """Note that the partition has had no records for another `elapsed_ms`, and emit its watermark.

        Once the partition has been without records for the `idle_after` option, it counts as idle, and its
        watermark advances with the wall clock.
        """
        self.silent_ms += elapsed_ms
        idle_after_ms = self.context.environment.options.idle_after_ms
        if idle_after_ms is None or self.silent_ms < idle_after_ms:
            self.emit_watermark(Watermark(self.time))
        else:
            clock_ms = self.silent_ms - idle_after_ms
            self.emit_watermark(Watermark(self.time + clock_ms, idle=True, clock_ms=clock_ms))

    def _decoded(self) -> Columns:
        if self._head is None:
            self._head = self._decode(self.queue[0])
        return self._head

    def _decode(self, batch: ConsumedBatch) -> Columns:
        """Decode a batch, and save its errors in `_dropped`. Each error is reported only when its record is
        processed, so that the dead letter is committed together with that record's offset."""
        self._refuse_recounts(batch)
        self._dropped = {}
        origin = Origin(self.topic_partition, batch.offsets, batch.keys or [None] * len(batch), batch.values)
        keys = self._keys(batch, origin.keys)
        values = self._values(batch)
        if not (self.step.is_table or self.step.value.allows_none or all(batch.values)):
            self._dropped |= {index: None for index, data in enumerate(batch.values) if data is None}
        times, timestamps = list(batch.timestamps_ms), None
        if self.step.config is not None:
            own, errors = map_column(skipping_none(self._event_time), values)
            self._dropped |= errors
            times = _fill_gaps(own, max(0, self.time))
            if self.step.is_table and None in batch.values:
                timestamps = batch.timestamps_ms
        if self.step.is_table and not self.first_copy:
            self.first_copy = next(filter(None, map(copy_of, batch.headers.values())), 0)
        headers = self._headers(batch)
        return Columns(keys, values, times, self._watermarks(times), headers, origin, timestamps=timestamps)

    def _refuse_recounts(self, batch: ConsumedBatch) -> None:
        if self._recounts and any(REPLACEABLE_HEADER in each for each in batch.headers.values()):
            refuse(self._recounts)
        for header, refusals in self._changes.items():
            if any(is_captured_change(header, each) for each in batch.headers.values()):
                refuse(refusals)

    def _values(self, batch: ConsumedBatch) -> Sequence[Any]:
        codec = self.step.value
        if not (batch.headers and codec.is_untyped) or self.step.is_inherited:
            return self._convert(codec.read, batch.values)
        rows = [with_types(data, batch.headers.get(index, ())) for index, data in enumerate(batch.values)]
        return self._convert(codec.row_reader(), rows)

    def _keys(self, batch: ConsumedBatch, written: Sequence[bytes | None]) -> Sequence[Any]:
        codec, headers = self.step.key, batch.headers
        if codec.null_key is not None and None in written:  # It would be taken for the key None.
            missing = ValueError("the record has no key; give it one with key_by")
            self._dropped |= {index: missing for index, key in enumerate(written) if key is None}
        if batch.keys is None:
            return written
        # A topic has either rows or other records, so the batch's ends tell without a search of all headers.
        if not (headers and any(key_columns(headers.get(at, ())) for at in (0, len(written) - 1))):
            return self._convert(codec.read, written)
        columns = [key_columns(headers.get(index, ())) for index in range(len(written))]
        keys, errors = map_column(
            lambda key, names: None if key is None else read_row_key(codec, key, names), written, columns
        )
        self._dropped |= errors
        return keys

    def _headers(self, batch: ConsumedBatch) -> list[Headers] | None:
        early = bisect_left(batch.offsets, self.lead_in_end) if self.lead_in_end else 0
        if not (batch.headers or early):
            return None
        headers: list[Headers] = [batch.headers.get(index, ()) for index in range(len(batch))]
        if self.step in self.context.environment.lead_in.path:
            headers[:early] = [(*each, lead_in.HEADER) for each in headers[:early]]
        else:  # A later version of the program has no use for the lead-in.
            self._dropped |= dict.fromkeys(range(early))
        return headers

    def _event_time(self, value: Any) -> int:
        time = instant_ms(given := self.step.config(value))
        if time < LIKELY_SECONDS.stop and time in LIKELY_SECONDS and not isinstance(given, str | datetime):
            raise ValueError(
                f"time= returned {time}, which is in 1970 because times are in milliseconds; multiply "
                "seconds by 1000, or return a datetime"
            )
        if time >= YEAR_10000_MS:
            raise ValueError(
                f"time= returned {time}, but times are in milliseconds; divide microseconds by 1000"
            )
        return time

    def _convert(self, function: Callable[[Any], Any], column: Sequence[Any]) -> Sequence[Any]:
        if function is bytes:
            return column
        results, errors = map_column(function if all(column) else skipping_none(function), column)
        self._dropped |= errors
        return results

    def _watermarks(self, times: list[int]) -> list[int] | None:
        """Return each record's watermark: the greatest event time up to and including that record. Return
        None if the watermarks would equal `times`.

        Times too far ahead of the clock are ignored. Otherwise one producer with a wrong clock would make all
        other records late.
        """
        environment = self.context.environment
        limit = environment.latest_time()
        ordered = sorted(times)
        if ordered[-1] > limit:
            environment.metrics.future += len(times) - bisect_right(ordered, limit)
            self._warn_of_future(ordered[-1] - environment.now_ms())
            times = [NO_TIME if time > limit else time for time in times]
        elif times[0] >= self.time and times == ordered:
            return None
        return list(accumulate(times, max, initial=self.time))[1:]

    def _warn_of_future(self, lead_ms: int) -> None:
        environment = self.context.environment
        if (
            not self.step.is_table
            and environment.may_warn("future", self.step.topic)
            and any(each.uses_time and self.step in each.upstream() for each in environment.partitions)
        ):
            warn(
                _logger,
                WarningCode.TIME_HELD_BACK,
                "a record of '%s' is %d s ahead of the clock. Such records do not advance time, so their "
                "results wait for other records. Check the producer's clock and time zone: a time without "
                "an offset is UTC.",
                self.step.topic,
                lead_ms // 1_000,
            )


def _concatenated(first: ConsumedBatch, second: ConsumedBatch) -> ConsumedBatch:
    return ConsumedBatch(
        first.topic_partition,
        offsets=[*first.offsets, *second.offsets],
        timestamps_ms=[*first.timestamps_ms, *second.timestamps_ms],
        keys=[*(first.keys or [None] * len(first)), *(second.keys or [None] * len(second))],
        values=[*first.values, *second.values],
        headers={**first.headers, **{len(first) + index: each for index, each in second.headers.items()}},
        leader_epoch=second.leader_epoch,
        next_offset=second.next_offset,
        size_bytes=first.size_bytes + second.size_bytes,
    )


def _fill_gaps(times: Sequence[int | None], newest: int) -> list[int]:
    """Return `times` with each None replaced by the greatest time before it. `newest` is the greatest time
    before this batch. A None belongs to a record that has no value to extract an event time from.
    """
    filled = []
    for time in times:
        if time is not None and time > newest:
            newest = time
        filled.append(newest if time is None else time)
    return filled


class Receiver(Input):
    """Reads one partition of a repartition topic. Its event time is the lowest of the watermarks that the
    upstream tasks have sent.

    Watermarks are not committed. Upstream tasks resend them regularly, and a restarted receiver waits until
    it has one from each.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self._senders = range(context.environment.partitions[step.inputs[0]])
        self._states = step.config.states_codec()
        self.frontier = Frontier(self._senders)

    @property
    def position(self) -> int:
        return int(self.queue[0][0]) if self.queue else self.fetched

    def add(self, batch: ConsumedBatch) -> None:
        for offset, data in zip(batch.offsets, batch.values, strict=True):
            message = self._read(decode_message, data or b"", offset)
            self.queue.append((offset, message, _latest(message)))

    def span(self) -> tuple[int, int]:
        latest = self.queue[0][2]
        return latest, latest

    def process(self, _latest: int) -> None:
        offset, message, _ = self.queue.popleft()
        match message:
            case RecordChunk(rows):
                self.emit(self._with_next_chunks(rows, offset))
            case PartialChunk(starts, keys, records, times, data):
                ((reader, _),) = self.outputs
                # Partial aggregates from before `expire_after` was added bypass the ordering buffer.
                if reader.step.role is Role.ORDER:
                    ((reader, _),) = reader.outputs
                assert isinstance(reader, AggregateTable | FixedWindows), (
                    "only aggregating operators receive partial aggregates"
                )
                states = self._read(self._states.decode, data, offset)
                reader.receive_partials(zip(starts, keys, records, times, states, strict=True))
            case SenderWatermark(sender, time, idle, clock_ms):
                if sender not in self._senders:
                    raise TopologyError(
                        f"partitions were added to the input of step '{self.step.name}'",
                        advice="Restart all processes of the application.",
                    )
                self.receive_watermark(Watermark(time, idle, clock_ms), sender)

    def _with_next_chunks(self, rows: list[Row], offset: int) -> Columns:
        """Decode a chunk of records, together with as many of those right after it as `limit` allows."""
        offsets, limit = [offset] * len(rows), min(self.limit, _MAX_JOINED_ROWS)
        while self.queue and len(rows) < limit and isinstance(self.queue[0][1], RecordChunk):
            offset, chunk, _ = self.queue.popleft()
            rows += chunk.rows
            offsets += [offset] * len(chunk.rows)
        self.taken = len(rows)
        return self.decode_rows(rows, (self.topic_partition, offsets))

    def _read(self, decode: Callable[[bytes], Any], data: bytes, offset: int) -> Any:
        try:
            return decode(data)
        except msgspec.DecodeError as error:
            raise StateError(
                f"{self.topic_partition} at offset {offset} cannot be read: {error}",
                advice="Another program may have written to this topic. "
                f"Start over: streamctl streams reset {self.context.environment.options.name}",
            ) from error


def _latest(message: Message) -> int:
    if isinstance(message, RecordChunk):
        return int(max(map(itemgetter(3), message.rows)))
    return message.time if isinstance(message, SenderWatermark) else max(message.times)
