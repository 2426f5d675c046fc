"""The stateless operators. Unless noted, `step.config` is the user's function."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from functools import cached_property
from itertools import chain, compress, repeat
from typing import Any, Generic, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from streamkeep._program.user_functions import NEEDS_AWAIT, UNRUN, unrun_error
from streamkeep.datatypes.defaults import all_with_defaults
from streamkeep.datatypes.row_keys import JSON_KEY_HEADER, NULL_KEY_HEADER, REPLACEABLE_HEADER
from streamkeep.producer.arguments import header_pairs
from streamkeep.streams.codecs import skipping_none
from streamkeep.streams.declared_outputs import DeclaredOutput
from streamkeep.streams.engine import lead_in
from streamkeep.streams.engine.columns import Columns, Headers, group_indexes
from streamkeep.streams.engine.context import Context, Write
from streamkeep.streams.engine.joins import JOINED, UNJOINED, is_captured, may_be_joined
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.recounts import NO_DELETIONS, omits_deletions, repeats_windows
from streamkeep.streams.engine.step import Role, Step, underlying_table
from streamkeep.streams.engine.type_hints import with_type_hints
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.json_types import is_model, non_finite_errors
from streamkeep_common.topics import check_topic_name

K = TypeVar("K")
V = TypeVar("V")

_BOOL = frozenset({bool})


class Record(Struct, Generic[K, V]):
    """A record with its key, event time and headers, as produced by `Stream.records`."""

    key: K
    value: V
    timestamp_ms: int
    headers: tuple[tuple[str, bytes | None], ...] = ()


class Keyed(Struct, Generic[K, V]):
    """A table's row with its key, as produced by `Table.with_key`."""

    key: K
    value: V


class Map(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, values = self.call(self.step.config, batch, batch.values)
        self.emit(batch.with_values(values))


class MapRows(Operator):
    """Implements `map` and `filter` of a table."""

    def receive(self, batch: Columns, _side: int) -> None:
        self.emit(self.derive(batch))

    def derive(self, batch: Columns) -> Columns:
        return self.call_for_rows(self.step.config, batch, batch.values)

    def try_row(self, key: bytes, value: Any, _side: int) -> None:
        self.try_result(key, self.step.config(value))


class KeyedRows(MapRows):
    """Implements `with_key` of a table."""

    def derive(self, batch: Columns) -> Columns:
        codec, keys = self.step.key, batch.keys
        if codec.variants is not None:  # Stored rows have only the normalized key, as do those of queries.
            keys = [codec.decode(codec.encode(key)) for key in keys]
        return batch.with_values(list(map(keyed, keys, batch.values)))

    def try_row(self, key: bytes, value: Any, _side: int) -> None:
        self.try_result(key, derived_row(self.step, key, value))


def keyed(key: Any, value: Any) -> Keyed[Any, Any] | None:
    return None if value is None else Keyed(key, value)


def derived_row(step: Step, key: bytes, value: Any) -> Any:
    """Return what a table's `map`, `filter` or `with_key` makes of the row with a serialized key."""
    return keyed(step.key.decode(key), value) if step.operator is KeyedRows else step.config(value)


class TableChanges(Operator):
    """Implements `changes`, where a table's updates become the records of a stream."""


class KeyBy(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.call(self.step.config, batch, batch.values)
        self.emit(batch.with_keys(keys))


class Filter(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, verdicts = self.apply(self.step.config, batch, batch.values)
        if not _BOOL.issuperset(map(type, verdicts)):
            batch, verdicts = self.without_unrun(batch, verdicts, UNRUN)
            batch, verdicts = self.apply(bool, batch, verdicts)
        self.emit(batch.take(list(compress(range(len(batch)), verdicts))))


class FlatMap(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        function = self.step.config
        batch, lists = self.apply(lambda value: _listed(function(value)), batch, batch.values)
        indexes = list(chain.from_iterable(map(repeat, range(len(batch)), map(len, lists))))
        batch, values = self.without_unrun(batch.take(indexes), list(chain.from_iterable(lists)))
        self.emit(batch.with_values(values))


def _listed(returned: Any) -> list[Any]:
    """Return the results of a `flat_map` function. Raises TypeError if it has returned a single value, whose
    keys, characters or fields would otherwise become records.
    """
    if type(returned) is list:
        return returned.copy()
    if isinstance(returned, NEEDS_AWAIT):
        raise unrun_error(returned)
    if isinstance(returned, str | bytes | bytearray | Mapping) or is_model(type(returned)):
        raise TypeError(
            f"the function returned a {type(returned).__name__}; return [value] for one record, "
            "or list(value) for one record for each of its parts"
        )
    return list(returned)


class Records(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        self.emit(batch.with_values(_records(batch)))


class WithHeaders(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, returned = self.call(self.step.config, batch, _records(batch))
        batch, headers = self.apply(header_pairs, batch, returned)
        self.emit(replace(batch, headers=headers, typed=None))


class RowsWithHeaders(Operator):
    """Implements `with_headers` of a table. An update that fails becomes a deletion without headers."""

    def receive(self, batch: Columns, _side: int) -> None:
        self.emit(self.derive(batch))

    def derive(self, batch: Columns) -> Columns:
        batch = self.call_for_rows(
            lambda record: (record.value, self._headers(record)), batch, _records(batch)
        )
        pairs = [pair or (None, ()) for pair in batch.values]
        return replace(batch, values=[it[0] for it in pairs], headers=[it[1] for it in pairs], typed=None)

    def try_row(self, key: bytes, value: Any, _side: int) -> None:
        self.try_result(key, value)

    def _headers(self, record: Record[Any, Any]) -> Headers:
        if isinstance(returned := self.step.config(record), NEEDS_AWAIT):
            raise unrun_error(returned)
        return header_pairs(returned)


def _records(batch: Columns) -> list[Record[Any, Any]]:
    headers = map(tuple, batch.headers or repeat(()))
    return list(map(Record, batch.keys, batch.values, batch.times, headers))


class Branch(Operator):
    """Implements one output of `branch`. Its input values are (branch number, value) pairs. It emits the
    values that have this output's number, and drops the rest."""

    def receive(self, batch: Columns, _side: int) -> None:
        mine = batch.take([index for index, pair in enumerate(batch.values) if pair[0] == self.step.config])
        self.emit(mine.with_values([value for _, value in mine.values]))


class MapBatches(Operator):
    """Implements `map_batches`. If the function raises, each record is retried alone to find those at
    fault."""

    def receive(self, batch: Columns, _side: int) -> None:
        try:
            values = self._call(batch.values)
        except Exception:
            batch, values = self.apply(lambda value: self._call([value])[0], batch, batch.values)
        batch, values = self.without_unrun(batch, values)
        self.emit(batch.with_values(values))

    def _call(self, values: Sequence[Any]) -> list[Any]:
        returned = self.step.config(list(values))
        if isinstance(returned, str | bytes | Mapping | set | frozenset):
            raise TypeError(f"the function must return a list of results, not a {type(returned).__name__}")
        results = list(returned)
        if len(results) != len(values):
            raise ValueError(f"the function returned {len(results)} results for {len(values)} values")
        return results


class WithoutLeadIn(Operator):
    """Stands before another operator, and passes it everything but the lead-in of a reset."""

    def __init__(self, target: Operator) -> None:
        super().__init__(target.step, target.context)
        self._target = target

    def receive(self, batch: Columns, side: int) -> None:
        if batch.headers is not None and any(lead_in.HEADER in each for each in batch.headers):
            batch = batch.take([at for at, each in enumerate(batch.headers) if lead_in.HEADER not in each])
        if batch.times:
            self._target.receive(batch, side)

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        self._target.receive_watermark(watermark, side)


class Sink(Operator):
    """Serializes records and writes them to the output topic `step.topic`."""

    @cached_property
    def _output(self) -> DeclaredOutput:
        return DeclaredOutput(self.step.value)

    @cached_property
    def _marks_joined_rows(self) -> bool:
        step = self.step
        while step.inputs and not step.joins_tables:  # A stream's join keeps the headers of its first input.
            step = step.inputs[0]
        return step.joins_tables

    @cached_property
    def _omits_deletions(self) -> bool:
        return omits_deletions(self.step)

    def receive(self, batch: Columns, _side: int) -> None:
        self._write(self.step.topic, batch)

    def _write(self, topic: str, batch: Columns) -> None:
        if self.step.key.null_key or batch.keys.count(None) < len(batch):
            batch, keys = self.encode_keys(batch, required=False)
            batch = self._with_null_marked(self._with_key_format(batch, keys)).with_keys(keys)
        if self.step.value.name not in ("str", "bytes"):
            batch = batch.with_values(all_with_defaults(batch.values))
        kinds = set(map(type, batch.values))
        encode, has_tombstones = self._output.encoder(batch.values, kinds), type(None) in kinds
        batch, values = self.apply(skipping_none(encode) if has_tombstones else encode, batch, batch.values)
        if self.step.value.name == "json":
            if not self.step.is_inherited:
                batch, values = self.without_failed(batch, values, non_finite_errors(batch.values, values))
            batch = with_type_hints(batch, values)
        self.write_serialized(topic, batch.with_values(values))

    def _with_key_format(self, batch: Columns, encoded: Sequence[bytes | None]) -> Columns:
        """Mark text in JSON's quotes, such as an enum's. A sink recognizes times and UUIDs without that."""
        kinds = set(map(type, batch.keys)) if self.step.key.name == "json" else ()
        if not any(issubclass(each, str | Enum) for each in kinds):
            return batch
        headers = [
            [*each, JSON_KEY_HEADER] if key and key[:1] == b'"' and JSON_KEY_HEADER not in each else each
            for key, each in zip(encoded, batch.headers or [()] * len(batch), strict=True)
        ]
        return replace(batch, headers=headers)

    def _with_null_marked(self, batch: Columns) -> Columns:
        """Mark a table's key None, whose bytes a sink could take for text. Earlier releases did not."""
        if not self.step.is_table or self.step.is_inherited or None not in batch.keys:
            return batch
        pairs = zip(batch.keys, batch.headers or [()] * len(batch), strict=True)
        return replace(batch, headers=[[*it, NULL_KEY_HEADER] if key is None else it for key, it in pairs])

    def _replaces_rows(self, batch: Columns) -> bool:
        """Return whether these results may have been computed again, for rows that the topic has already."""
        if not self.step.is_table:
            is_altered = batch.correction is not None and batch.reach is not None
            return is_altered or repeats_windows(underlying_table(self.step.inputs[0]))
        is_group = underlying_table(self.step.inputs[0]).role is Role.GROUP and not self.step.is_inherited
        return is_group or batch.correction is not None or batch.reach is not None

    def write_serialized(self, topic: str, batch: Columns, partition: int | None = None) -> None:
        batch, _ = self.without_oversized(batch, list(batch.keys))
        if not batch.values:
            return
        # A window that the end of the input closes may end in the future. Brokers refuse such timestamps.
        times, now_ms = batch.times, self.context.environment.now_ms()
        if max(times) > self.context.environment.latest_time():
            times = [min(time, now_ms) for time in times]
        self.context.write(Write(topic, batch.keys, batch.values, times, self._marked(batch), partition))

    def _marked(self, batch: Columns) -> Sequence[Headers] | None:
        if (headers := batch.headers) and self._marks_joined_rows:
            headers = _captured_with(JOINED, headers)
        elif headers:
            headers = [[*it, UNJOINED] if is_captured(it) and may_be_joined(it) else it for it in headers]
        if headers and self._omits_deletions:
            headers = _captured_with(NO_DELETIONS, headers)
        if self._replaces_rows(batch):
            each_headers = headers or [()] * len(batch)
            headers = [it if REPLACEABLE_HEADER in it else [*it, REPLACEABLE_HEADER] for it in each_headers]
        return headers


def _captured_with(mark: tuple[str, bytes], headers: Sequence[Headers]) -> list[Headers]:
    """Add the mark to those records that stem from a database's row."""
    return [[*it, mark] if is_captured(it) and mark not in it else it for it in headers]


class RoutingSink(Sink):
    """Writes each record to the topic that the user's function returns for its value."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        environment = context.environment
        self._reserved = {
            *(each.topic for each in environment.partitions if each.role is not Role.SINK),
            *environment.global_tables,
            *environment.options.own_topics,
        }

    def receive(self, batch: Columns, _side: int) -> None:
        batch, topics = self.call(self.step.config, batch, batch.values)
        batch, topics = self.apply(self._checked, batch, topics)
        for topic, indexes in group_indexes(topics).items():
            self._write(topic, batch.take(indexes))

    def _checked(self, topic: object) -> str:
        if not isinstance(topic, str):
            raise TypeError(f"the function must return the name of a topic, not {topic!r}")
        check_topic_name(topic)
        if topic in self._reserved or topic.startswith("__"):
            raise ValueError(f"topic '{topic}' is an input of the application, or is internal")
        return str.__str__(topic)  # It may be a member of an enum.
