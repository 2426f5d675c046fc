"""The operators that join a stream with a table, a global table or another stream."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Literal

from msgspec import Struct

from streamkeep._program.user_functions import GENERATOR, check_function
from streamkeep.datatypes.declarations import TYPES_HEADER
from streamkeep.datatypes.row_keys import KEY_HEADER
from streamkeep.streams.codecs import msgpack_codec, skipping_none
from streamkeep.streams.engine.column_types import with_typed_fields
from streamkeep.streams.engine.columns import COPIED, Columns, Headers, columns_of, copy_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.lateness import PARTLY_LATE, ClosingOperator, keep_late
from streamkeep.streams.engine.operator import Operator, StatefulOperator, unreadable_keys
from streamkeep.streams.engine.state.history import History, Version
from streamkeep.streams.engine.state.timeline import Timeline
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.errors import Refusal, StateError
from streamkeep.streams.null_keys import has_null
from streamkeep.streams.refusals import refuse
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep_common.limits import MIB

_NO_OLD_ROW = "the table has no row as old as it; pass latest=True, or date the rows with table(time=...)"

JoinKind = Literal["join", "left_join", "outer_join"]

Fetch = Callable[[str, bytes], bytes | None]
"""A function that returns the stored value, as bytes, for a topic and a key."""

Reader = Callable[[Fetch, bytes], Any]
"""A function that returns one table's decoded value for a key, or None."""

MAX_HISTORY_BYTES = 32 * MIB
"""The size limit for the old versions of table rows that one task keeps for one stream-table join."""

_UPDATED, _INSERTED = ("op", b"u"), ("op", b"c")
JOINED, UNJOINED = ("streamkeep.joined", b"true"), ("streamkeep.joined", b"false")
"""Say whether the header `op` is that of only one of the rows of a join of tables."""


@dataclass(frozen=True, slots=True)
class Join:
    """The configuration of a join. In a `left` or `right` argument, None means that the key has no row on
    that side. In a `side` argument, 0 is the left side and 1 the right.
    """

    kind: JoinKind
    merge: Callable[[Any, Any], Any]
    within_ms: int = 0
    grace_ms: int = 0
    is_latest: bool = False
    states_grace: bool = False

    def __post_init__(self) -> None:
        check_function(self.merge, self.kind, GENERATOR)

    def keeps_unmatched(self, side: int) -> bool:
        return self.kind == "outer_join" or (self.kind == "left_join" and side == 0)

    def has_result(self, left: object, right: object) -> bool:
        """Return whether a table-table join has a result for a key with these left and right rows."""
        return left is not None and (right is not None or self.keeps_unmatched(0))

    def result(self, left: object, right: object) -> Any:
        return self.merge(left, right) if self.has_result(left, right) else None


class GlobalLookup(Operator):
    """Joins a stream with a global table (`everywhere=True`).

    `step.config` holds the `Join`, the user's `on` function that computes the lookup key (or None), that
    key's codec, and the function that reads the table.
    """

    has_missed = False
    """Whether a record has found no row, which the table's first copy may yet bring."""
    seen = 0, 0
    """From then on, the name of that copy and how many of its rows have been checked."""

    def flush(self) -> None:
        environment, topic = self.context.environment, self.step.topic
        (name, rows), copy = self.seen, environment.global_tables[topic].first_copy
        if self.has_missed and name in (0, copy.name):  # Otherwise compaction has removed that copy.
            if copy.last_new > rows and topic not in environment.options.accepted:
                raise _late_copy(self, f"start once with `--accept {topic}`")
            self.seen = copy.name, max(rows, copy.rows)

    def receive(self, batch: Columns, _side: int) -> None:
        join, on, codec, read = self.step.config
        tables = self.context.environment.global_tables
        copy = tables[self.step.topic].first_copy  # Another thread may add rows during the lookups.
        batch, keys = (batch, batch.keys) if on is None else self.call(on, batch, batch.values)
        find = cache(partial(read, lambda topic, key: tables[topic].rows.get(key)))
        batch, encoded = self.apply(skipping_none(codec.encode), batch, keys)
        if on is not None:
            batch, encoded = self.without_failed(batch, encoded, unreadable_keys(codec, encoded))
        if not self.step.is_inherited and b"null" in b"".join(filter(None, encoded)):
            encoded = [None if key is None or has_null(codec, key) else key for key in encoded]
        batch, rows = self.apply(skipping_none(find), batch, encoded)
        if not self.has_missed and any(row is None for row in rows):
            self.context.environment.check_copy(self.step.topic)
            self.has_missed, self.seen = True, (copy.name, copy.rows)
        _emit_joined(self, join, batch, rows)


class TableLookup(StatefulOperator):
    """Joins each stream record with the table row that was valid at the record's time.

    A row that was copied from a database is older than its timestamp, so it is valid from the beginning.
    Old row versions are kept up to a size limit. A record older than all of them sees the oldest table state
    that remains. With `latest=True`, each row replaces all versions of its key, and every record sees it.
    """

    # The stream is side 0, and the table is side 1. An aggregated table's versions are stored and looked up
    # by watermark. Watermarks never decrease, so a version can be dropped once the stream has passed it.

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(list[Version]))
        self._table_codec = step.inputs[1].value
        self.history = History(self.store)
        self._stream_time = NO_TIME
        feeding = list(step.inputs[1].upstream())
        self._is_aggregate = not all(each.is_table for each in feeding)
        self._is_joined = any(each.role is Role.TABLE_JOIN for each in feeding)
        self._has_timestamps = goes_by_timestamps(step)
        """Whether rows are dated by when they were written, which need not be when they became true."""
        self._dates_copies = self._has_timestamps and all(it.inputs or it.config is None for it in feeding)
        self._late: set[tuple[bytes, int]] = set()
        """The keys and times of the records in the current batch whose row is not known."""
        self.table_steps = [] if self._is_aggregate else feeding
        """The steps that produce the join's table. Their input is read before the stream's.

        Empty if the table is an aggregate.
        """
        sources = (each for each in self.table_steps if each.role is Role.SOURCE and not step.is_inherited)
        self._sources: list[Any] = [context.operators[each] for each in sources]
        self.has_missed = False
        """As in `GlobalLookup`."""
        self.watermark_dated = NO_TIME
        """The latest time up to which stored table rows may carry a timestamp that is later than their real
        one.
        """
        # Older releases stored the watermark as a row's timestamp. An update up to this time therefore
        # replaces the key's seemingly newer versions.

    def resume(self) -> None:
        self.history.resume()

    def is_full(self) -> bool:
        return self.history.superseded_bytes > MAX_HISTORY_BYTES

    def receive(self, batch: Columns, side: int) -> None:
        if side == 1:
            batch, keys = self.encode_records(batch, 1)
            if batch.headers and any(map(is_captured, batch.headers)):
                self._check_captured(batch.headers, keys, batch.values)
            self.add_versions(batch, keys)
            return
        batch, keys = self.encode_keys(batch)
        times = self.watermarks(batch) if self._is_aggregate else batch.times
        if self.step.config.is_latest:
            times = [END_OF_TIME] * len(batch)
        found = self.apply(self._find, batch, keys, times)
        if self._sources and not self.has_missed and any(row is None for row in found[1]):
            for source in self._sources:
                self.context.environment.check_copy(source.step.topic)
            self.has_missed = True
        if self._late:
            pairs = enumerate(zip(keys, times, strict=True))
            keep_late(self, batch, [index for index, each in pairs if each in self._late], _NO_OLD_ROW)
            self._late.clear()
        _emit_joined(self, self.step.config, *found)

    def _check_captured(self, headers: Sequence[Headers], keys: Sequence[bytes], rows: Sequence[Any]) -> None:
        """Stop at the rows of a captured table if results would be wrong, or have been."""
        if self._has_timestamps and not self.step.is_inherited:
            refuse(refusals_of_captured_join(self.step, headers))
        first = {each.first_copy for each in self._sources} - {0} if self.has_missed else ()
        records = zip(keys, headers, rows, strict=True)
        copied = (key for key, each, row in records if row is not None and copy_of(each) in first)
        if first and any(self.history.newest_row(key) is None for key in copied):
            reset = f"streamctl streams reset {self.context.environment.options.name}"
            raise _late_copy(self, f"run `{reset} --step {self.step.name}`")

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        """Handle a watermark from either side, dropping old table versions. Only the stream's watermark is
        forwarded, because results carry the stream's times."""
        if side == 0 and not watermark.idle:
            self._stream_time = watermark.time
        if self._is_aggregate:
            self.frontier.time = max(self.frontier.time, self._stream_time)
        self._drop_versions(self._stream_time - self.step.config.grace_ms)
        if side == 0:
            if watermark.idle:
                self.finish()
            self.emit_watermark(watermark)

    def finish(self) -> None:
        """Shrink the history of old table rows to its size limit, because the stream has ended or is idle."""
        # Rows replaced within the grace period must be kept. Event time has stopped, so use the wall clock.
        self._drop_versions(self.context.environment.latest_time() - self.step.config.grace_ms)

    def _drop_versions(self, latest: int) -> None:
        """Drop the old versions of table rows that are no longer needed, and then the oldest ones beyond the
        size limit.

        Versions that were still valid after the timestamp `latest` are kept even if they exceed the size
        limit.
        """
        if self.step.config.is_latest:
            self.frontier.time = max([self.frontier.time, *self.history.drop_oldest(END_OF_TIME)])
        elif self.is_full():
            for time in self.history.drop_oldest(latest):
                self.frontier.time = max(self.frontier.time, time)
                if not self.is_full():
                    break
        for _ in self.history.drop_oldest(self.frontier.time):
            pass

    def _find(self, key: bytes, time: int) -> Any:
        if b"null" in key and self.matches_nothing(key):
            return None
        visible = max(time, self.frontier.time)
        version = self.history.find(key, visible)
        # A key without any version may have had one that was deleted and then dropped.
        since, data = version or (visible, None)
        if since > time or (version is None and self._may_have_existed(key)):
            self._late.add((key, time))
        return None if data is None else self._table_codec.decode(data)

    def _may_have_existed(self, key: bytes) -> bool:
        """Return whether a key has a row, and nothing says that it had none before its first version."""
        if not self._has_timestamps or self.history.newest_row(key) is None:
            return False
        return self.history.find(key, self.history.first_insert - 1) is not None

    def add_versions(self, batch: Columns, keys: Sequence[bytes]) -> None:
        """Store serialized updates of the table."""
        last_wins = self._is_aggregate or self._is_joined or self.step.config.is_latest
        times = self.watermarks(batch) if self._is_aggregate else batch.row_times()
        headers = batch.headers if self._dates_copies else None
        for index, (key, data, written) in enumerate(zip(keys, batch.values, times, strict=True)):
            time = self._valid_from(key, written, headers[index]) if headers else written
            is_tombstone = data is None and (
                batch.origin is None or batch.origin.values[batch.row(index)] is None
            )
            if is_tombstone or last_wins or written <= self.watermark_dated:
                self.history.overwrite(key, time, data)
            else:
                self.history.insert(key, time, data)

    def _valid_from(self, key: bytes, time: int, headers: Headers) -> int:
        """Return the time from which a captured row is valid, given its timestamp."""
        if _INSERTED in headers:
            self.history.note_insert(time)
            return time
        newest = self.history.find(key, END_OF_TIME)
        if self._is_joined:  # In an inherited step. A first result may lack the table that is copied later.
            return NO_TIME if COPIED in headers and (newest is None or newest[0] == NO_TIME) else time
        # An update comes first if it has overtaken the copy, or if compaction has removed the copied row.
        return NO_TIME if newest is None and (COPIED in headers or _UPDATED in headers) else time


def is_captured(headers: Headers) -> bool:
    return COPIED in headers or _UPDATED in headers or _INSERTED in headers


def may_be_joined(headers: Headers) -> bool:
    """Return whether Streams has made a record of the PostgreSQL source's rows, without saying how. A step
    that makes new values drops their types, and `to_rows` adds the names of its key."""
    names = dict(headers)
    is_derived = TYPES_HEADER not in names or KEY_HEADER in names
    return is_derived and "lsn" in names and "source" in names and JOINED[0] not in names


def goes_by_timestamps(lookup: Step) -> bool:
    """Return whether a stream's join takes rows as of the timestamps of their records."""
    feeding = list(lookup.inputs[1].upstream())
    has_timestamps = any(each.role is Role.SOURCE and each.config is None for each in feeding)
    return has_timestamps and all(each.is_table for each in feeding) and not lookup.config.is_latest


def refusals_of_captured_join(lookup: Step, headers: Iterable[Headers]) -> Iterator[Refusal]:
    """Refuse a join that `goes_by_timestamps`, if it must for rows with these headers."""
    is_joined = any(each.joins_tables for each in lookup.inputs[1].upstream())
    if any(is_captured(each) for each in headers if is_joined or JOINED in each):
        yield Refusal(
            f"step '{lookup.name}' joins a stream with a join of captured tables, whose earlier results are "
            "unknown, because each table is copied at a time of its own",
            "Join the stream with each table in turn, or pass latest=True to join with the current rows.",
            lookup.declared_at,
        )


def _late_copy(join: Operator, to_go_on: str) -> StateError:
    return StateError(
        f"step '{join.step.name}' has joined records before its table was copied, so they lack their matches",
        advice=f"To join them again, run `streamctl streams reset {join.context.environment.options.name}`. "
        f"To go on without that, {to_go_on}.",
    )


def _emit_joined(operator: Operator, join: Join, batch: Columns, rows: Sequence[Any]) -> None:
    if not join.keeps_unmatched(0):
        found = [index for index, row in enumerate(rows) if row is not None]
        batch, rows = batch.take(found), [rows[index] for index in found]
    batch, values = operator.call(join.merge, batch, batch.values, rows)
    operator.emit(batch.with_values(values))


class BufferedRecord(Struct, array_like=True):
    """A record that a stream-stream join has buffered because it may still match one from the other side."""

    side: int
    value: bytes | None
    watermark: int
    matched: bool = False
    headers: Headers = ()


class StreamJoin(ClosingOperator):
    """Joins two streams by key. Records match if their event times are within the join window of
    each other.
    """

    # A pair does not match if either record arrived after its partition's event time had passed the other's
    # time by more than `within` plus `grace`. This is symmetric, so processing order does not matter.

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(list[BufferedRecord]))
        self._join: Join = step.config
        self._buffer = Timeline(self.store)
        self._decode_left, self._decode_right = (skipping_none(each.value.decode) for each in step.inputs)
        self.delay_ms = self._join.within_ms + self._join.grace_ms

    def receive(self, batch: Columns, side: int) -> None:
        batch, keys = self.encode_records(batch, side)
        rows, late, partly_late = [], [], []
        all_headers = batch.headers or [()] * len(batch)
        records = zip(keys, batch.values, batch.times, self.watermarks(batch), all_headers, strict=True)
        for index, (key, value, time, watermark, headers) in enumerate(records):
            record = BufferedRecord(side, value, watermark, headers=headers)
            if time + self.delay_ms < watermark:
                late.append(index)
            elif time + self._join.grace_ms < watermark:
                partly_late.append(index)
            if not self.matches_nothing(key):
                rows += self._match(key, time, record)
            self._buffer.put(time, key, [*(self._buffer.get(time, key) or ()), record])
        self._emit(rows)
        keep_late(self, batch, late)
        keep_late(self, batch, partly_late, PARTLY_LATE)

    def on_time(self, time: int) -> None:
        self._emit(
            [
                self._row(key, record_time, record, None)
                for record_time, key, records in self._buffer.expire(time - self.delay_ms - 1)
                for record in records
                if not record.matched and self._join.keeps_unmatched(record.side)
            ]
        )

    def next_closing(self) -> int | None:
        oldest = self._buffer.earliest() if self._join.keeps_unmatched(0) else None
        return None if oldest is None else oldest + self.delay_ms + 1

    def finish(self) -> None:
        """Emit the unmatched records of a left or outer join at the end of the input. An inner join has
        nothing to emit, and keeps its buffered records for the next run."""
        if self.holds_results():
            last = self._buffer.latest(self.context.environment.latest_time())
            self.frontier.time = max(self.frontier.time, last + self.delay_ms + 1)  # Later matches are late.
            self.on_time(END_OF_TIME)

    def _match(self, key: bytes, time: int, record: BufferedRecord) -> list[tuple[Any, ...]]:
        rows = []
        earliest = max(time - self._join.within_ms, record.watermark - self.delay_ms)
        for other_time in self._buffer.times(key, earliest, time + self._join.within_ms):
            others = self._buffer.get(other_time, key)
            for other in others:
                if other.side != record.side and other.watermark <= time + self.delay_ms:
                    if not other.matched:
                        self._buffer.put(other_time, key, others)
                    record.matched = other.matched = True
                    rows.append(self._row(key, max(time, other_time), record, other))
        return rows

    def _row(
        self, key: bytes, time: int, record: BufferedRecord, other: BufferedRecord | None
    ) -> tuple[Any, ...]:
        partner = other or BufferedRecord(1 - record.side, None, NO_TIME)
        left, right = (partner, record) if record.side else (record, partner)
        watermark = max(time, record.watermark - self.delay_ms)
        headers = _merged_headers(left.headers, right.headers)
        return self.step.key.decode(key), (left.value, right.value), time, watermark, headers

    def _emit(self, rows: Sequence[tuple[Any, ...]]) -> None:
        if not rows:
            return
        batch = columns_of(rows)
        if not any(batch.headers or ()):
            batch.headers = None
        batch, pairs = self.apply(self._decode, batch, batch.values)
        batch = with_typed_fields(batch, [right if left is None else left for left, right in pairs])
        batch, values = self.call(lambda pair: self._join.merge(*pair), batch.with_values(pairs), pairs)
        self.emit(batch.with_values(values))

    def _decode(self, pair: tuple[bytes | None, bytes | None]) -> tuple[Any, Any]:
        return self._decode_left(pair[0]), self._decode_right(pair[1])


def _merged_headers(left: Headers, right: Headers) -> Headers:
    """Return the left record's headers, followed by those of the right record that have other names."""
    if not right:
        return left
    names = {name for name, _ in left}
    return [*left, *(header for header in right if header[0] not in names)]
