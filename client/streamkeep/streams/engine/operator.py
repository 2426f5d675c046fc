"""The base classes of operators, which forward records and watermarks and apply the user's functions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from types import NoneType
from typing import Any

from streamkeep._program.user_functions import NEEDS_AWAIT, unrun_error
from streamkeep.datatypes.defaults import all_with_defaults
from streamkeep.producer.arguments import record_size
from streamkeep.streams.codecs import Codec, skipping_none
from streamkeep.streams.engine.column_types import with_kept_types, with_typed_fields
from streamkeep.streams.engine.columns import Columns, Origin, columns_of, map_column, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.key_checks import (
    Placement,
    check_equal_keys_have_equal_bytes,
)
from streamkeep.streams.engine.messages import Partial, Row
from streamkeep.streams.engine.reach import has_foreign_key_join
from streamkeep.streams.engine.state.store import Store
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.engine.watermarks import Frontier, Watermark
from streamkeep.streams.exact import UnstorableValueError
from streamkeep.streams.null_keys import has_null
from streamkeep.streams.published_types import with_types
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.limits import MAX_BATCH_BYTES
from streamkeep_common.records import FRAME_HEADER_BYTES

_MAX_RECORD_BYTES = MAX_BATCH_BYTES - FRAME_HEADER_BYTES
_ROW_OVERHEAD_BYTES = 48
"""The most that an internal topic adds to the size of a record."""
_FAST_ENCODERS: Mapping[str, Callable[[Any], bytes]] = {"str": str.encode, "bytes": bytes.__bytes__}
_POSTPONING = frozenset(Role) - {Role.AGGREGATE, Role.WINDOW, Role.STREAM_JOIN, Role.SEND}
"""The steps for which a failed correction can be repeated. The others never get a row twice."""


class Operator:
    """Runs one step of the topology in one task. This base class forwards its input unchanged, which is all
    that `merge` needs. In the methods, `side` is the index of one of the step's inputs."""

    delay_ms = 0
    """How far the timestamps of this operator's future results may lag behind its input's watermark."""

    def __init__(self, step: Step, context: Context) -> None:
        self.step = step
        self.context = context
        self.outputs: list[tuple[Operator, int]] = []
        counts = [context.environment.partitions[each] for each in step.inputs]
        self.frontier = Frontier(side for side, count in enumerate(counts) if context.partition < count)

    def receive(self, batch: Columns, _side: int, /) -> None:
        """Process a non-empty batch of records from one input."""
        self.emit(batch)

    def try_row(self, _key: bytes, _value: Any, _side: int, /) -> None:
        """Raise the error that a table's row would cause here or in a later table. Change nothing."""

    def try_result(self, key: bytes, value: Any) -> None:
        for operator, side in () if value is None else self.outputs:
            self.context.operators[operator.step].try_row(key, value, side)

    def awaits_correction(self, key: bytes) -> bool:
        """Return whether an earlier foreign-key join has yet to bring a row up to this program's version."""
        return any(self.context.operators[each].awaits_correction(key) for each in self._joined_inputs)

    @cached_property
    def _joined_inputs(self) -> list[Step]:
        return [each for each in self.step.inputs if has_foreign_key_join(each)]

    def on_time(self, time: int) -> None:
        """Emit the results that are due now that event time has reached `time`."""

    def holds_results(self) -> bool:
        """Return whether results are waiting for event time to advance. If so, downstream steps must not
        treat this step as idle."""
        return False

    def flush(self) -> None:
        """Prepare for a commit: move buffered state to the state store, and buffered output to the task's
        `Context`.
        """

    def finish(self) -> None:
        """Emit all results that are waiting for event time to advance, because the input has ended."""

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        combined = self.frontier.update(side, watermark)
        self.on_time(self.frontier.time)
        if combined is not None:
            self.emit_watermark(combined)

    def emit(self, batch: Columns) -> None:
        if batch.times:
            if batch.headers is not None and self.step.replaces_values:
                batch = with_kept_types(batch)
            for operator, side in self.outputs:
                if batch.reach is not None and operator.step not in batch.reach:
                    continue
                may_lose_types = batch.headers is not None and operator.step.replaces_values
                operator.receive(with_typed_fields(batch, batch.values) if may_lose_types else batch, side)

    def emit_watermark(self, watermark: Watermark) -> None:
        is_idle = watermark.idle and not self.holds_results()
        watermark = Watermark(watermark.time - self.delay_ms, is_idle, watermark.clock_ms)
        for operator, side in self.outputs:
            operator.receive_watermark(watermark, side)

    def watermarks(self, batch: Columns, floor: int | None = None) -> Sequence[int]:
        """Return, for each record, the event time that had been reached when the record arrived at
        this step. None is below `floor`, which is by default the step's time.
        """
        # The step can be ahead of a record's own watermark if the record's input was idle.
        watermarks, time = batch.watermarks or batch.times, self.frontier.time if floor is None else floor
        return (
            watermarks if min(watermarks, default=time) >= time else [max(each, time) for each in watermarks]
        )

    def fail(self, batch: Columns, index: int, error: Exception) -> None:
        if batch.correction is not None and batch.correction.is_mixed and self.step.role in _POSTPONING:
            self.context.postpone(self.step.label, batch.keys[index], error)
            batch.correction.failed.add(batch.row(index))
            return
        if isinstance(error, UnstorableValueError) and self.context.environment.options.errors != "stop":
            # A StateError stops the application, but a record with an unstorable value can be skipped.
            error = ValueError(error.message)
        self.context.fail(self.step.label, batch, index, error)

    def apply(
        self, function: Callable[..., Any], batch: Columns, *columns: Sequence[Any]
    ) -> tuple[Columns, list[Any]]:
        """Call `function` for each record of `batch`, with one argument from each of `columns`.

        Return a batch of the records for which it succeeded, and their results. The other records are handled
        by the application's error policy.
        """
        return self.without_failed(batch, *map_column(function, *columns))

    def call(
        self, function: Callable[..., Any], batch: Columns, *columns: Sequence[Any]
    ) -> tuple[Columns, list[Any]]:
        """Like `apply`, for a user's function. A record also fails if its result is a coroutine."""
        return self.without_unrun(*self.apply(function, batch, *columns))

    def call_for_rows(self, function: Callable[[Any], Any], batch: Columns, values: Sequence[Any]) -> Columns:
        """Like `call`, for the updates of a table. Return the batch with the results as its values. A record
        that fails deletes its key, because the key's previous result no longer holds. One whose failure
        is postponed is left out.
        """
        results, errors = map_column(function, values)
        errors |= _unrun_errors(results, NEEDS_AWAIT)
        if batch.postpones_failures:
            batch, results = self.without_failed(batch, results, errors)
            return batch.with_values(results)
        for index in sorted(errors):
            self.fail(batch, index, errors[index])
            results[index] = None
        return batch.with_values(results)

    def without_unrun(
        self, batch: Columns, results: list[Any], unrun: tuple[type, ...] = NEEDS_AWAIT
    ) -> tuple[Columns, list[Any]]:
        """Fail the records whose results have one of the types `unrun`, and return the others."""
        return self.without_failed(batch, results, _unrun_errors(results, unrun))

    def without_oversized(
        self, batch: Columns, keys: list[Any], overhead: int = 0
    ) -> tuple[Columns, list[Any]]:
        """Fail the serialized records that no topic would accept, and return the others with their keys. With
        errors="stop", the producer's error stops the application instead.
        """
        if self.context.environment.options.errors == "stop":
            return batch, keys
        largest = sum(max(map(len, filter(None, each)), default=0) for each in (keys, batch.values))
        if batch.headers is None and largest < _MAX_RECORD_BYTES // 2:
            return batch, keys
        headers: Any = batch.headers or [()] * len(batch)
        errors = {
            index: ValueError(f"a record of {size} bytes is too large for a topic")
            for index, size in enumerate(map(record_size, batch.values, keys, headers))
            if size + overhead > _MAX_RECORD_BYTES
        }
        return self.without_failed(batch, keys, errors)

    def without_failed(
        self, batch: Columns, results: list[Any], errors: Mapping[int, Exception]
    ) -> tuple[Columns, list[Any]]:
        if not errors:
            return batch, results
        for index in sorted(errors):
            self.fail(batch, index, errors[index])
        good = [index for index in range(len(batch)) if index not in errors]
        return batch.take(good), [results[index] for index in good]

    def encode_keys(
        self, batch: Columns, side: int = 0, *, required: bool = True
    ) -> tuple[Columns, list[Any]]:
        """Serialize a batch's keys. Return a batch of the records whose key is valid, and their serialized
        keys.

        The other records are handled by the application's error policy. A missing key is valid if the
        step takes the key None, or with `required=False`.
        """
        codec = self.step.inputs[side].key if side else self.step.key
        adds_defaults = codec.defaults is not None and codec.defaults.are_written
        keys, errors = serialized_keys(codec, all_with_defaults(batch.keys) if adds_defaults else batch.keys)
        for index, error in errors.items():
            errors[index] = TypeError(
                f"the key {batch.keys[index]!r} cannot be written as {codec.name} ({error}); "
                "name its type with key_by(..., key=)"
            )
        if required and codec.name not in ("str", "bytes"):
            errors |= unreadable_keys(codec, keys)
            check_equal_keys_have_equal_bytes(self.step, self.context, keys)
        # The encoders of text and bytes refuse None, so the slow search is needless if nothing has failed.
        may_have_none = errors or codec.null_key or codec.name not in _FAST_ENCODERS
        if may_have_none and (codec.null_key is None or self._null_key is None) and None in batch.keys:
            self._replace_none(batch, keys, errors, required=required)
        return self.without_failed(batch, keys, errors)

    def _replace_none(
        self, batch: Columns, keys: list[Any], errors: dict[int, Exception], *, required: bool
    ) -> None:
        for index in (index for index, key in enumerate(batch.keys) if key is None):
            keys[index] = self._null_key
            if required and self._null_key is None:
                errors[index] = ValueError("the record has no key; give it one with key_by")
            else:
                errors.pop(index, None)

    @cached_property
    def _null_key(self) -> bytes | None:
        """The bytes of the key None, unless this step must refuse it."""
        step = self.step
        if step.role in (Role.AGGREGATE, Role.WINDOW, Role.PROCESS) and any(
            each.role is Role.SOURCE and not each.is_table for each in step.upstream(within_task=True)
        ):
            # Records without a key are in every partition, and an inherited step lacks the earlier ones.
            is_whole = self.context.environment.partitions[step] == 1 and not step.is_inherited
            return step.key.null_key if is_whole else None
        return step.key.null_key

    def matches_nothing(self, key: bytes) -> bool:
        """Return whether a join must find no partner for a serialized key, as SQL finds none for NULL."""
        return b"null" in key and not self.step.is_inherited and has_null(self.step.key, key)

    def encode_records(self, batch: Columns, side: int = 0) -> tuple[Columns, list[bytes]]:
        """Serialize a batch from the step's input number `side`. Return the batch with its values serialized,
        and the serialized keys.
        """
        if (values := self.raw_values(batch, side)) is None:
            encode: Callable[[Any], bytes | None] = self.step.inputs[side].value.encode_state
            if NoneType in set(map(type, batch.values)):
                encode = skipping_none(encode)
            batch, values = self.apply(encode, batch, batch.values)
        return self.encode_keys(batch.with_values(values), side)

    def raw_values(self, batch: Columns, side: int) -> list[bytes | None] | None:
        """Return the values as their producers wrote them, if the input number `side` is a topic. Those bytes
        are stored, with their published types, so that a later version of the program can decode more fields.
        """
        if self.step.inputs[side].role in (Role.SOURCE, Role.TABLE) and batch.origin is not None:
            rows = range(len(batch)) if batch.rows is None else batch.rows
            values = list(picker(rows)(batch.origin.values))
            if batch.headers is not None and _keeps_types(self.step.inputs[side]):
                return list(map(with_types, values, batch.headers))
            return values
        return None

    def encode_rows(self, batch: Columns) -> list[Row]:
        """Serialize a batch into rows, to be written to a repartition topic or buffered in a store."""
        batch, keys = self.without_oversized(*self.encode_records(batch), _ROW_OVERHEAD_BYTES)
        headers = map(tuple, batch.headers or [()] * len(batch))
        watermarks = self.watermarks(batch, self.frontier.recorded)  # The clock must make no record late.
        return list(zip(keys, batch.values, batch.times, watermarks, headers, strict=True))

    def decode_rows(
        self, rows: Sequence[Row], place: tuple[TopicPartition, Sequence[int]] | None = None
    ) -> Columns:
        """Deserialize rows from `encode_rows` into a batch. `place` is the partition and offsets that they
        came from."""
        batch = columns_of(rows)
        if not any(batch.headers or ()):
            batch.headers = None
        if place is not None:
            batch.origin = Origin(*place, batch.keys, batch.values, self.step.value.decode)
        batch, keys = self.apply(self.step.key.decode, batch, batch.keys)
        decode = self.step.value.decode if all(batch.values) else skipping_none(self.step.value.decode)
        batch, values = self.apply(decode, batch.with_keys(keys), batch.values)
        return batch.with_values(values)


class StatefulOperator(Operator):
    """An operator with a state store. The event time that it has reached is committed with the task's
    offsets.
    """

    def __init__(self, step: Step, context: Context, codec: Codec) -> None:
        super().__init__(step, context)
        self.placement = Placement(step, context)
        backend = context.backends[step.topic]
        if step.role is not Role.ORDER:
            backend = self.placement.open_state(backend)
            context.backends = {**context.backends, step.topic: backend}
        self.store = Store(step.name, backend, codec, context.environment.options.name)

    def encode_keys(
        self, batch: Columns, side: int = 0, *, required: bool = True
    ) -> tuple[Columns, list[Any]]:
        batch, keys = super().encode_keys(batch, side, required=required)
        if self.step.role is not Role.ORDER:
            self.placement.check_records(keys, side)
        return batch, keys

    def canonical_partials(self, partials: Iterable[Partial]) -> Iterable[Partial]:
        """Return pre-aggregated results from a repartition topic with their keys normalized, so that equal
        keys have equal bytes.

        An upstream task with an earlier release or key schema may have serialized equal keys differently.
        """
        canonical = self.step.key.canonical
        if canonical is None:
            return partials
        normalized = [
            (start, canonical(key), records, time, state) for start, key, records, time, state in partials
        ]
        self.placement.check_records(each[1] for each in normalized)
        check_equal_keys_have_equal_bytes(self.step, self.context, (each[1] for each in normalized))
        return normalized

    def fail_partial(self, key: bytes, result: Any, time: int, records: int, error: Exception) -> None:
        """Apply the error policy to several `records` of a key, of which only an aggregate is left."""
        self.fail(Columns([self.step.key.decode(key)], [result], [time]), 0, error)
        self.context.count_failed(records - 1)

    def resume(self) -> None:
        """Rebuild in-memory structures after the store and the event time have been restored."""


def _keeps_types(step: Step) -> bool:
    """Return whether the values of a source or its table are stored with their published types."""
    source = step if step.role is Role.SOURCE else step.inputs[0]
    return source.value.name == "json" and not source.is_inherited


def _unrun_errors(results: Sequence[Any], unrun: tuple[type, ...]) -> dict[int, Exception]:
    if not (wrong := {kind for kind in set(map(type, results)) if issubclass(kind, unrun)}):
        return {}
    return {index: unrun_error(each) for index, each in enumerate(results) if type(each) in wrong}


def serialized_keys(codec: Codec, keys: Sequence[Any]) -> tuple[list[Any], dict[int, Exception]]:
    """Like `map_column(codec.encode, keys)`, but without a Python call for ordinary text and bytes."""
    if codec.name in _FAST_ENCODERS:
        with suppress(TypeError, ValueError):
            return list(map(_FAST_ENCODERS[codec.name], keys)), {}
    return map_column(codec.encode, keys)


def unreadable_keys(codec: Codec, keys: Sequence[bytes | None]) -> dict[int, Exception]:
    """Check that each encoded key decodes as the declared key type, and return the errors by index.

    The JSON encoder accepts a key of any type. If a key of the wrong type were stored, its task would fail at
    every restart.
    """
    distinct = [] if codec.name in ("str", "bytes") else list(set(keys) - {None})
    reasons = {distinct[index]: error for index, error in map_column(codec.decode, distinct)[1].items()}
    return {
        index: unreadable_key_error(key, reasons[key])
        for index, key in enumerate(keys if reasons else ())
        if key in reasons
    }


def unreadable_key_error(key: bytes | None, reason: Exception) -> TypeError:
    return TypeError(f"the key {key!r} is not of the type declared with key=: {reason}")
