"""Reads partitions from a start offset to a stop offset, and writes their records to the output."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from streamctl.errors import CommandError
from streamctl.formats.format_string import Formatter
from streamctl.formats.matching import Matcher, pick
from streamctl.selection.last_records import Offsets, starts_of_last_records
from streamctl.selection.offset_grammar import Kind, OffsetRange, Position, needs_time, resolve
from streamctl.stalls import next_batch
from streamctl.text import counted
from streamctl.ui.interrupts import raising_on_signals
from streamkeep import ConsumedBatch, Consumer, TopicPartition

Write = Callable[[bytes], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Spans:
    """The offsets to read in each partition: from `starts` up to, but not including, `stops`.

    If `stops` is None, reading never ends. `are_empty` is true if every start offset is currently at or past
    the end of its partition.
    """

    starts: Offsets
    stops: Offsets | None
    are_empty: bool


class Sink:
    """The output of `consume`: filters and formats batches, and writes at most `count` matching records.

    The counters `examined` and `written` remain valid if reading is interrupted.
    """

    def __init__(
        self, form: Formatter, write: Write, *, count: int | None = None, matcher: Matcher | None = None
    ) -> None:
        self._form = form
        self._write = write
        self._count = count
        self._matcher = matcher or Matcher()
        self.examined = 0
        self.written = 0

    @property
    def is_full(self) -> bool:
        return self.written == self._count

    async def take(self, batch: ConsumedBatch) -> int:
        """Write the batch's matching records, and return the offset of the first record not yet processed.

        Every record before that offset has been either written or filtered out.
        """
        indexes = self._matching_indexes(batch)
        next_offset = batch.next_offset
        if self._count is not None:
            left = self._count - self.written
            if len(indexes) >= left:
                next_offset = batch.offsets[indexes[left - 1]] + 1 if left else batch.offsets[0]
            indexes = indexes[:left]
        wanted = pick(batch, indexes)
        self.examined += len(batch)
        if wanted.values:
            await self._write(self._form(wanted))
            self.written += len(wanted.values)
        return next_offset

    def _matching_indexes(self, batch: ConsumedBatch) -> Sequence[int]:
        if self._matcher.takes_all:
            return range(len(batch))
        with raising_on_signals():  # an expression such as (a+)+ may backtrack for hours
            return self._matcher.indexes(batch)

    def summary(self) -> str:
        if self._matcher.takes_all:
            return counted(self.written, "record")
        return f"{self.written} of {counted(self.examined, 'record')} match"


async def find_spans(
    consumer: Consumer,
    topic_partitions: Sequence[TopicPartition],
    wanted: OffsetRange,
    *,
    until_end: bool,
    stall_timeout_s: float,
) -> Spans:
    """Convert the user's range to offsets. With `until_end`, an open range stops at the current end."""
    log_starts = await consumer.beginning_offsets(topic_partitions)
    ends = await consumer.end_offsets(topic_partitions)
    _refuse_offset_out_of_range(wanted.start, log_starts, ends)

    async def offsets_of(position: Position) -> Offsets:
        found: Mapping[TopicPartition, int | None] = {}
        if needs_time(position):
            found = await consumer.offsets_for_times(dict.fromkeys(topic_partitions, position.value))
        elif position.kind is Kind.LAST:
            found = await starts_of_last_records(
                consumer, position.value, log_starts, ends, stall_timeout_s=stall_timeout_s
            )
        return {
            topic_partition: resolve(
                position,
                log_start=log_starts[topic_partition],
                end=ends[topic_partition],
                found=found.get(topic_partition),
            )
            for topic_partition in topic_partitions
        }

    stops = ends if until_end else None
    if wanted.stop is not None:
        asked = await offsets_of(wanted.stop)
        # Clamp to the end offset: later records may never arrive, and a range must terminate.
        stops = {each: min(asked[each], ends[each]) for each in topic_partitions}
    starts = await offsets_of(wanted.start)
    return Spans(starts, stops, all(starts[each] >= ends[each] for each in topic_partitions))


def _refuse_offset_out_of_range(position: Position, log_starts: Offsets, ends: Offsets) -> None:
    """Raise CommandError if the requested start offset is outside any partition's range of offsets.

    This is checked in advance, because a broker reports the error only if that offset is actually fetched.
    """
    for topic_partition, log_start in log_starts.items():
        if position.kind is Kind.OFFSET and not log_start <= position.value <= ends[topic_partition]:
            topic, number = topic_partition
            raise CommandError(
                f"offset {position.value} is out of range for partition {number} of topic "
                f"'{topic}', which has offsets {log_start} up to {ends[topic_partition]}; use -p "
                "to select another partition, or -O start"
            )


async def read_spans(
    consumer: Consumer, starts: Offsets, stops: Offsets, sink: Sink, *, stall_timeout_s: float
) -> None:
    """Consume the records from `starts` up to `stops`, and pass them to the sink in order of arrival.

    Stops early if the sink reaches its record limit. Raises CommandError (UNAVAILABLE) if nothing arrives for
    `stall_timeout_s`.
    """
    await consumer.assign(starts)
    async with aclosing(consumer.batches(until=stops)) as batches:
        while (
            not sink.is_full and (batch := await next_batch(consumer, batches, stall_timeout_s)) is not None
        ):
            await sink.take(batch)
