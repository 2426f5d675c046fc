"""The operators that write a repartition topic, in which equal keys share a partition."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from types import GenericAlias
from typing import Any

from streamkeep.streams.codecs import Codec, state_codec
from streamkeep.streams.engine.added_aggregates import reducer_codec
from streamkeep.streams.engine.columns import Columns, group_indexes
from streamkeep.streams.engine.context import Context, Write
from streamkeep.streams.engine.lateness import PARTLY_LATE, keep_late
from streamkeep.streams.engine.messages import (
    Message,
    PartialChunk,
    RecordChunk,
    Row,
    SenderWatermark,
    encode_chunks,
    encode_message,
)
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.reducers import Aggregation, Fail, MismatchError, with_error_policy
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.engine.windows.windowing import assign_windows, once_per_record
from streamkeep.streams.errors import StateError
from streamkeep.streams.times import NO_TIME
from streamkeep.streams.windows import WindowSpec

_MAX_IRREGULAR_KEYS = 10_000
_CHUNK_RECORDS = 32
"""A reader can commit only between chunks, however slow its functions are."""


@dataclass(frozen=True, slots=True)
class Repartition:
    """The configuration that the writer and the reader of a repartition topic share."""

    sends_watermarks: bool
    """Whether watermarks are sent, because a step downstream of the topic depends on event time."""
    aggregation: Aggregation | None
    """The configuration of the step that reads the topic, if that step aggregates."""

    def states_codec(self) -> Codec:
        if self.aggregation is None:
            return state_codec(list[Any])
        reducer = self.aggregation.reducer
        return reducer_codec(reducer, GenericAlias(list, reducer.state_type))


class Sender(Operator):
    """Writes a repartition topic. At each commit it writes the records buffered since the previous commit,
    and then sends the task's watermark to every partition.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self._partitions = context.environment.topic_partitions[step.topic]
        self._hashes = context.environment.placements.hashes(step.topic)
        self._rows: list[list[Any]] = [[] for _ in range(self._partitions)]
        self._watermark: Watermark | None = None
        self._make_chunk: Callable[[list[Any]], Message] = RecordChunk

    def receive(self, batch: Columns, _side: int) -> None:
        hashes = self._hashes
        for row in self.encode_rows(batch):
            self._rows[hashes[row[0]] % self._partitions].append(row)

    def emit_watermark(self, watermark: Watermark) -> None:
        if self.step.config.sends_watermarks:
            # Readers must learn that this sender was active, even if it is idle again by the commit.
            was_idle = self._watermark is None or self._watermark.idle
            self._watermark = watermark._replace(idle=watermark.idle and was_idle)

    def flush(self) -> None:
        watermarks = (
            [encode_message(SenderWatermark(self.context.partition, *self._watermark))]
            if self._watermark
            else []
        )
        self._write(self._make_chunk, *watermarks)
        self._watermark = None

    def _write(self, make_chunk: Callable[[list[Any]], Message], *watermarks: bytes) -> None:
        for partition, rows in enumerate(self._rows):
            size = _CHUNK_RECORDS if make_chunk is RecordChunk else max(1, len(rows))
            parts = (rows[start : start + size] for start in range(0, len(rows), size))
            chunks = [data for part in parts for _, data in encode_chunks(part, make_chunk)]
            if chunks or watermarks:
                self.context.internal.append(
                    Write(self.step.topic, None, [*chunks, *watermarks], partition=partition)
                )
            rows.clear()


class CombiningSender(Sender):
    """Writes a repartition topic with pre-aggregated results instead of records: one for each key and window
    at each commit.

    A pre-aggregated result cannot express a deletion. If the user's aggregation function deletes a key's
    state by returning None, that key's records since the last commit are therefore sent individually. So
    are those of a key with a value of an unexpected type, because the error policy applies to single records,
    and only the reader knows which of them fit the key's state. Likewise, only the reader knows whether a
    closed window still takes records, and it must have them whole to keep those that are too late.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self._aggregation: Aggregation = step.config.aggregation
        reducer = self._aggregation.reducer.reporting_deletes(self._note_delete)
        self._reducer = with_error_policy(reducer, context.environment.options)
        self._can_delete = reducer is not self._aggregation.reducer
        self._can_mismatch = reducer.can_mismatch and context.environment.options.errors != "stop"
        self._needs_records = False
        """Whether the last call of the reducer has deleted the state or met an unexpected type."""
        self._states = step.config.states_codec()
        self._make_chunk = self._chunk
        self._partials: dict[tuple[int, bytes], tuple[int, int, Any]] = {}
        self._singly: set[bytes] = set()
        """The keys whose records are sent individually at the next commit."""
        self._irregular: set[bytes] = set()
        """The keys that have had an unexpected type, which may have become their state."""
        self._batches: list[tuple[Columns, list[bytes], set[int]]] = []
        """The input batches since the last commit, with their encoded keys and the indexes of late or failed
        records.
        """
        self._delayed: list[Row] = []
        """The records since the last commit whose windows may have closed."""
        self._silent_until = NO_TIME
        """How far the reader's time may have come while this task had no records."""

    def emit_watermark(self, watermark: Watermark) -> None:
        if watermark.clock_ms:
            self._silent_until = watermark.time + (self.context.environment.options.idle_after_ms or 0)
        super().emit_watermark(watermark)

    def _assign(
        self, window: WindowSpec, batch: Columns, keys: list[bytes]
    ) -> tuple[dict[tuple[int, bytes], list[int]], list[int]]:
        """Return the indexes of the records to combine, by window start and key, and those of the others."""
        missed_until = self.context.environment.missed_until.get(self.step.name, NO_TIME)
        closed = max(self.frontier.recorded, self._silent_until, missed_until)
        if self.context.environment.options.finish is not None and not window.lateness_ms:
            # The end of the previous run may have closed the windows that it had begun.
            closed = max(closed, self.context.resumed_time + window.size_ms + window.grace_ms)
        uncorrected = replace(window, lateness_ms=0)
        groups, delayed, partly = assign_windows(
            uncorrected, keys, batch.times, self.watermarks(batch, closed)
        )
        if not (delayed or partly):
            return groups, []
        whole = {index for index in delayed if self._can_send(batch.values[index])}
        self._delayed += self.encode_rows(batch.take(sorted(whole))) if whole else ()
        watermarks = self.watermarks(batch, self.frontier.recorded)
        groups, late, partly = assign_windows(window, keys, batch.times, watermarks)

        def unsent(indexes: Iterable[int]) -> list[int]:
            return [index for index in indexes if index not in whole]

        keep_late(self, batch, unsent(late))
        keep_late(self, batch, unsent(partly), PARTLY_LATE)
        rest = ((group, unsent(indexes)) for group, indexes in groups.items())
        return {group: indexes for group, indexes in rest if indexes}, [*whole, *late]

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        window = self._aggregation.window
        dropped: set[int] = set()
        if window is None:
            groups = {(0, key): indexes for key, indexes in group_indexes(keys).items()}
        else:
            groups, others = self._assign(window, batch, keys)
            dropped.update(others)
        if self._can_delete or self._can_mismatch:
            self._batches.append((batch, keys, dropped))
        add, fail, time_at = self._reducer.add, once_per_record(self.fail, dropped), batch.times.__getitem__
        fail = self._leaving_mismatches(fail) if self._can_mismatch else fail
        partials = self._partials
        for group, indexes in groups.items():
            records, newest, state = partials.get(group, (0, 0, None))
            state = add(state, batch, indexes, fail)
            time = time_at(indexes[0]) if len(indexes) == 1 else max(map(time_at, indexes))
            partials[group] = records + len(indexes), time if time > newest else newest, state
            if self._can_mismatch:
                self._check_types(group[1], state, batch.values[indexes[0]])
            if self._needs_records:
                self._singly.add(group[1])
                self._needs_records = False

    def _note_delete(self) -> None:
        self._needs_records = True

    def _leaving_mismatches(self, fail: Fail) -> Fail:
        """Wrap `fail` so that the reader judges the records that do not fit a partial aggregate."""

        def report(batch: Columns, index: int, error: Exception) -> None:
            if isinstance(error, MismatchError) and self._can_send(batch.values[index]):
                self._needs_records = True
            else:
                fail(batch, index, error)

        return report

    def _check_types(self, key: bytes, state: Any, sample: Any) -> None:
        is_regular = self._aggregation.reducer.is_regular(state)
        if (key in self._irregular or not is_regular) and self._can_send(sample):
            self._needs_records = True
            if len(self._irregular) >= _MAX_IRREGULAR_KEYS:
                self._irregular.clear()
            self._irregular.add(key)

    def _can_send(self, value: Any) -> bool:
        """Return whether a value can be serialized. Combined values need not have a declared type."""
        try:
            self.step.value.encode_state(value)
        except (StateError, TypeError, ValueError):
            return False
        return True

    def _send_records(self) -> None:
        for batch, keys, dropped in self._batches:
            wanted = [index for index, key in enumerate(keys) if key in self._singly and index not in dropped]
            part, encoded = self.encode_records(batch.take(wanted))
            headers = part.headers or [()] * len(part)
            # The records keep the watermarks that they arrived with, although time has moved on since.
            for row in zip(
                encoded, part.values, part.times, part.watermarks or part.times, headers, strict=True
            ):
                self._rows[self._hashes[row[0]] % self._partitions].append(row)
        self._write(RecordChunk)

    def flush(self) -> None:
        if self._singly:
            self._send_records()
        rows, count, singly, hashes = self._rows, self._partitions, self._singly, self._hashes
        for group, partial in self._partials.items():
            if partial[2] is not None and group[1] not in singly:
                rows[hashes[group[1]] % count].append(group + partial)
        self._partials, self._singly, self._batches = {}, set(), []
        if self._delayed:  # They follow the partial results, which have their windows' earlier records.
            self._write(self._chunk)
            for row in self._delayed:
                rows[hashes[row[0]] % count].append(row)
            self._write(RecordChunk)
            self._delayed = []
        super().flush()

    def _chunk(self, rows: list[Any]) -> Message:
        starts, keys, records, times, states = zip(*rows, strict=True)
        return PartialChunk(starts, keys, records, times, self._states.encode_state(list(states)))
