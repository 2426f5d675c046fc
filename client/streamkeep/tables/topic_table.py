"""Presents a topic as an Arrow table that pandas, Polars and DuckDB can read, and into which DuckDB can push
filters.
"""

from __future__ import annotations

import tempfile
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from copy import copy
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from streamkeep.blocking import Admin, Client, Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.arrow_values import without_durations
from streamkeep.datatypes.times import EPOCH, MILLISECOND
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import Serializer
from streamkeep.tables.columns import Columns, Field, Sample
from streamkeep.tables.decoding import STORED_KEY, TOMBSTONE, Decoder, OnError, check_on_error
from streamkeep.tables.formats import Formats, Types
from streamkeep.tables.frame_losses import RoundedIntegers
from streamkeep.tables.notices import Notice, OnNotice, withheld_notice
from streamkeep.tables.scanning import SAMPLE_RECORDS, HeldRecords, RangeReader, Ranges, ScanStats
from streamkeep.tables.split_keys import KeySchemas
from streamkeep.tables.time_range import TimeRange
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import InvalidRequestError, UnknownPartitionError, UnknownTopicError
from streamkeep_common.seams.real.clock import RealClock

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection
    from pyarrow.dataset import Expression

    from streamkeep.tables.pushdown import Predicate, Scan

_logger = get_logger(__name__)

_LATEST_BATCH_ROWS = 16_384

_Check = Callable[[Sequence[ConsumedBatch]], Notice | None]
"""Examines the records of a read, until it has returned a warning."""


class TopicTable:
    """The committed records of a topic as an Arrow stream, for pandas, Polars, DuckDB and pyarrow.

    The columns are the fields of the records' values, followed by `_partition`, `_offset`, `_timestamp`,
    `_key`, `_value` and `_headers`. Fields are found in the first and last 500 records of each partition.
    Each has the type in its schema, or else the type that its writer published, or else an inferred one,
    which may be a time, a list or a struct. UUIDs are text unless `types="full"`. With `types="basic"`, so is
    all but numbers and booleans. `columns` overrides types or adds fields: it maps names to types such
    as "text", "integer", "double", "timestamp", "json", "decimal(10,2)" or "list<text>". It may name `_key`
    too, and `_value` as "text" or "binary". `key_serializer` and `value_serializer` decode what is not JSON.
    With a registry's, `record_type=True` adds the column `_record_type`: the name of each value's type.

    A record that does not fit raises ColumnError. With `on_error="null"`, the value becomes null. A read
    warns of such values, of columns whose type an odd record has changed, of fields that the sample missed,
    and of records behind an open transaction. It passes each warning to `on_notice` as a `Notice`, possibly
    in another thread, or else logs it.

    The table has the records of `partitions` (default: all) whose time is at or after `since`, and before
    `until`. Both take a datetime with a time zone, a timedelta before now, or milliseconds since 1970. The
    offsets are fixed when the table is created, and it can be read repeatedly.

    `expected_filter` is a hint that removes no rows: a pyarrow expression on `_partition`, `_offset` and
    `_timestamp` that your queries will use. A small selection, by this hint or by `since`, is fetched once,
    kept in memory and used to infer the types.

    With `latest=True`, the table has the last record of each key, without deleted keys and records that have
    no key. That is the default for compacted topics.

    All calls block. A read raises TimedOutError if nothing arrives for `request_timeout_ms`, and ClosedError
    once another thread has set the event `cancel`. The table holds no connection between reads, so it need
    not be closed. Raises UnknownTopicError and UnknownPartitionError.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        topic: str,
        *,
        partitions: Iterable[int] | None = None,
        since: datetime | timedelta | int | None = None,
        until: datetime | timedelta | int | None = None,
        latest: bool | None = None,
        columns: Mapping[str, str] | None = None,
        types: Types | None = None,
        key_serializer: Serializer[Any] | None = None,
        value_serializer: Serializer[Any] | None = None,
        record_type: bool = False,
        on_error: OnError = "raise",
        on_notice: OnNotice | None = None,
        expected_filter: Expression | None = None,
        cancel: threading.Event | None = None,
        request_timeout_ms: int = 30_000,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        client_id: str = "",
    ) -> None:
        check_on_error(on_error)
        formats = Formats(types, key_serializer, value_serializer)
        if record_type and not formats.has_record_types:
            raise ValueError("record_type needs a RegistrySerializer as value_serializer")
        new_sample = partial(
            Sample, columns, formats.following(topic, lambda text: self._notify(Notice(text)))
        )
        new_sample()  # This checks the declarations before anything is fetched.
        since_ms, until_ms = _time_range(since, until)
        self._connect = partial(_connected, bootstrap, request_timeout_ms, tls, credentials, client_id)
        self._topic, self._on_error, self._on_notice = topic, on_error, on_notice
        self._reader = RangeReader(request_timeout_ms, cancel)
        self._stats, self._stats_lock = ScanStats(), threading.Lock()
        self._failure: Exception | None = None
        self._held: HeldRecords | None = None
        self._unread_held = 0
        self._unreported: set[Decoder] = set()
        with self._connect() as client:
            chosen = self._describe(client, request_timeout_ms, partitions, latest=latest, until=until)
            self._select_offsets(client, chosen, TimeRange(since_ms, until_ms))
            short = None if self._is_latest else self._short_ranges(client, expected_filter, since_ms)
            self._columns = self._sample(client, new_sample, short).columns()
        if record_type:
            self._columns = self._columns.with_record_type()

    def __repr__(self) -> str:
        return f"<TopicTable {self._topic}: {', '.join(self.schema.names)}>"

    @property
    def schema(self) -> pa.Schema:
        """The names and Arrow types of the columns."""
        return self._columns.schema

    @property
    def stats(self) -> ScanStats:
        """The numbers of records and offsets that have been read from this table so far."""
        return self._stats

    @property
    def failure(self) -> Exception | None:
        """The exception that last ended a read, or None. pandas, Polars and DuckDB pass on only an
        exception's message, so this is the way to get the original.
        """
        return self._failure

    @property
    def is_narrow(self) -> bool:
        """Whether the columns were inferred only from the records that `expected_filter` selects. If so,
        other records may have fields that the table lacks.
        """
        return self._held is not None and self._held.ranges != self._ranges

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        reader = pa.RecordBatchReader.from_batches(*self._whole())
        return reader.__arrow_c_stream__(requested_schema)

    def batches(self, columns: Sequence[str] | None = None) -> Iterator[pa.RecordBatch]:
        """Read the table, or only the named `columns`, a few thousand rows at a time. Each partition's rows
        are in offset order, unless the table was opened with `latest` (one row for each key). Partitions are
        interleaved in no particular way.
        """
        schema = self.schema if columns is None else pa.schema(map(self.schema.field, columns))
        if self._is_latest:
            return self._checked_for_pandas(schema, self._latest_batches(schema, is_whole=columns is None))
        return self._checked_for_pandas(schema, self._scan(schema, None, is_whole=columns is None))

    def to_arrow(self) -> pa.Table:
        """Read the whole table into memory. The decimals that Streams wrote are numbers here and in
        DataFrames, although `schema` has them as text.
        """
        schema, batches = self._whole()
        return pa.Table.from_batches(batches, schema)

    def register(self, connection: DuckDBPyConnection, name: str, *, latest: bool | None = None) -> None:
        """Make the table a temporary view in DuckDB. Queries parse only the fields that they use, and skip
        records by their conditions on `_partition`, `_offset` and `_timestamp`. `latest` overrides the
        table's own option for this view."""
        is_latest = self._is_latest if latest is None else latest
        scan = partial(self._scan, is_latest=is_latest)
        _create_view(connection, name, self.schema, scan, len(self._ranges), is_latest=is_latest)

    def _describe(
        self,
        client: Client,
        timeout_ms: int,
        partitions: Iterable[int] | None,
        *,
        latest: bool | None,
        until: object,
    ) -> list[TopicPartition]:
        """Note the topic's identity and whether it is compacted, and return the partitions to read."""
        with Admin(client, request_timeout_ms=timeout_ms) as admin:
            info = admin.describe_topic(self._topic)
        self._topic_id = info.topic_id
        is_compacted = any(it.name == "cleanup_policy" and "compact" in it.value for it in info.settings)
        self._is_latest = is_compacted if latest is None else latest
        self._is_compacted = is_compacted
        self._may_lose_values = is_compacted and until is None
        return _chosen(self._topic, len(info.partitions), partitions)

    def _select_offsets(self, client: Client, partitions: list[TopicPartition], times: TimeRange) -> None:
        whole, self._withheld = _committed_ranges(client, partitions)
        rest = {} if times.until_ms is None else _from_time(client, whole, times.until_ms)
        ends, self._stats.records_sampled = times.ends(client, self._reader, rest)
        ranges = {each: range(it.start, ends.get(each, it.stop)) for each, it in whole.items()}
        self._ranges = _from_time(client, ranges, times.since_ms) if times.since_ms else ranges
        self._times, self._has_later_records = times, self._stats.records_sampled > 0

    def _checked_for_pandas(
        self, schema: pa.Schema, batches: Generator[pa.RecordBatch, None, None]
    ) -> Iterator[pa.RecordBatch]:
        rounded = RoundedIntegers(self._columns, schema)
        with closing(batches):
            for batch in batches:
                for notice in rounded.notices(batch):
                    self._notify(notice)
                yield batch

    def _short_ranges(
        self, client: Client, expected: Expression | None, since_ms: int | None
    ) -> Ranges | None:
        """Return the offset ranges that the filter `expected` or the start time `since_ms` selects, if they
        are small enough to sample in full. Otherwise return None.
        """
        if _fits_sample(self._ranges):
            return self._ranges if since_ms else None
        if expected is None:
            return None
        from streamkeep.tables.pushdown import POSITIONS, Predicate

        ranges = _pruned(client, self._ranges, Predicate(POSITIONS, expected))
        return ranges if _fits_sample(ranges) else None

    def _sample(self, client: Client, new_sample: Callable[[], Sample], short: Ranges | None) -> Sample:
        """Read records to infer the column types from, and return them as a sample.

        The offset ranges in `short` are tried first, if given. If they leave a type undecided, the first and
        last records of each partition are used instead.
        """
        if short is not None:
            held, fetched = self._reader.hold(client, short)
            self._stats.records_sampled += fetched
            if held is not None:
                narrow = _filled(new_sample(), held.batches)
                if short == self._ranges or narrow.is_conclusive():
                    self._held, self._unread_held = held, fetched
                    return narrow
        batches = self._reader.sample(client, self._ranges)
        self._stats.records_sampled += sum(map(len, batches))
        return _filled(new_sample(), batches)

    def _whole(self) -> tuple[pa.Schema, Iterator[pa.RecordBatch]]:
        """Read for a DataFrame, whose sum of decimals would join their digits if they were text."""
        names = [name for name, it in self._columns.fields.items() if it.hint and it.hint.contains("decimal")]
        if not names:
            return self.schema, self.batches()
        table = with_hints(self, names)

        def batches() -> Iterator[pa.RecordBatch]:
            try:
                yield from table.batches()
            finally:
                self._failure = table.failure

        return table.schema, batches()

    def _latest_batches(self, schema: pa.Schema, *, is_whole: bool) -> Generator[pa.RecordBatch, None, None]:
        import duckdb

        def scan(wanted: pa.Schema, predicate: Predicate | None) -> Iterator[pa.RecordBatch]:
            own = pa.schema(self.schema.field(it.name) if it.name in types else it for it in wanted)
            with closing(self._scan(own, predicate, is_whole=is_whole, is_latest=True)) as read:
                yield from (batch.cast(wanted) for batch in read)

        types = {name: without_durations(field.type) for name, field in fields_of(self).items()}
        carried = pa.schema({each.name: types.get(each.name, each.type) for each in self.schema})
        self._failure = None
        with (
            tempfile.TemporaryDirectory(prefix="streamkeep-") as spill,
            duckdb.connect(config={"temp_directory": spill, "arrow_lossless_conversion": True}) as connection,
        ):
            _create_view(connection, "latest", carried, scan, len(self._ranges), is_latest=True)
            rows = connection.sql("from latest").project(", ".join(map(quoted, schema.names)))
            try:
                for batch in rows.to_arrow_reader(_LATEST_BATCH_ROWS):
                    yield batch.cast(schema)
            except (duckdb.Error, OSError) as error:
                raise self._failure or error from None

    def _scan(
        self,
        schema: pa.Schema,
        predicate: Predicate | None,
        *,
        is_whole: bool | None = None,
        is_latest: bool = False,
    ) -> Generator[pa.RecordBatch, None, None]:
        """Yield the records that may match `predicate`, as Arrow batches with the columns in `schema`.

        The scan normally stops at the end offsets from when this `TopicTable` was created. A search for
        each key's latest value (`is_latest`) continues to the current end offsets if compaction may have
        removed a key's record in favor of a newer one, because the key would otherwise be missing.

        `is_whole` says whether the reader expects whole records. By default, the columns decide that.
        """
        is_whole = _are_whole_records(self._columns, schema) if is_whole is None else is_whole
        # Whether a read fails must not depend on whether the cleaner has removed a replaced record yet.
        skips = is_latest and self._is_compacted
        decoder = Decoder(self._columns, schema, self._on_error, is_whole=is_whole, skips_replaced=skips)
        self._unreported.add(decoder)
        reads_on = is_latest and self._may_lose_values
        try:
            if skips and self._has_later_records:
                raise InvalidRequestError(
                    f"topic {self._topic} is compacted and has records after `until`, which may have "
                    "replaced the values of that time",
                    advice="Leave out `until`, and filter other topics by _timestamp.",
                )
            with self._connect() as client:
                self._check_same_topic(client)
                ranges = _pruned(client, self._ranges, predicate)
                self._count(offsets_skipped=_size(self._ranges) - _size(ranges))
                self._warn_of_text(predicate)
                self._warn_of_transactions(ranges, {} if reads_on else self._withheld)
                checks: list[_Check] = (
                    [KeySchemas(self._columns.formats.key_view()).notice] if is_latest else []
                )
                yield from self._decode(client, ranges, decoder, checks)
                if reads_on:
                    now, withheld = _committed_ranges(client, list(self._ranges))
                    self._warn_of_transactions(_pruned(client, now, predicate), withheld)
                    later = {each: range(self._ranges[each].stop, now[each].stop) for each in now}
                    yield from self._decode(client, _pruned(client, later, predicate), decoder, checks)
            decoder.finish()
        except Exception as error:
            self._failure = error
            raise
        finally:
            self._report(decoder)

    def _report(self, decoder: Decoder) -> None:
        with suppress(KeyError):  # Another thread has reported it.
            self._unreported.remove(decoder)
            for notice in decoder.notices():
                self._notify(notice)

    def _warn_of_text(self, predicate: Predicate | None) -> None:
        for name, field in fields_of(self).items():
            if predicate is not None and field.lookalikes and predicate.orders(name):
                self._notify(field.lookalikes[0].notice)

    def _warn_of_transactions(self, ranges: Ranges, withheld: Ranges) -> None:
        if reached := [
            at for at, hidden in withheld.items() if at in ranges and ranges[at].stop >= hidden.start
        ]:
            count = sum(len(withheld[each]) for each in reached)
            self._notify(withheld_notice(self._topic, [each.partition for each in reached], count))

    def _notify(self, notice: Notice) -> None:
        if self._on_notice is None:
            _logger.warning("%s", notice)
        else:
            self._on_notice(notice)

    def _decode(
        self, client: Client, ranges: Ranges, decoder: Decoder, checks: list[_Check]
    ) -> Iterator[pa.RecordBatch]:
        self._count(offsets_planned=_size(ranges))
        if self._held is not None and self._held.covers(ranges):
            arrivals = self._held.read(ranges)
            with self._stats_lock:  # Count a record that was fetched for the sample as read, not as both.
                reused = min(self._unread_held, sum(len(part) for (part,) in self._held.read(ranges)))
                self._unread_held -= reused
                self._stats.records_sampled -= reused
        else:
            arrivals = self._reader.read(client, ranges)
        with closing(arrivals):
            for arrived in arrivals:
                if not (batches := list(filter(None, map(self._times.select, arrived)))):
                    continue
                for check in list(checks):
                    if notice := check(batches):
                        self._notify(notice)
                        checks.remove(check)
                nulled = decoder.records_nulled
                rows = decoder.decode(batches)
                self._count(records_read=len(rows), records_nulled=decoder.records_nulled - nulled)
                yield rows

    def _check_same_topic(self, client: Client) -> None:
        with Admin(client) as admin:
            if admin.describe_topic(self._topic).topic_id != self._topic_id:
                raise UnknownTopicError(f"topic {self._topic} was deleted after this table was created")

    def _count(self, **amounts: int) -> None:
        with self._stats_lock:
            for name, amount in amounts.items():
                setattr(self._stats, name, getattr(self._stats, name) + amount)


def _create_view(
    connection: DuckDBPyConnection,
    name: str,
    schema: pa.Schema,
    scan: Scan,
    partitions: int,
    *,
    is_latest: bool,
) -> None:
    from streamkeep.tables.pushdown import PushdownDataset

    # DuckDB reads the first column for a query that needs none, such as count(*). It must not be a field,
    # whose values may not fit.
    log, tombstone, key = f"{name} (log)", quoted(TOMBSTONE.name), quoted(STORED_KEY.name)
    connection.register(log, PushdownDataset(pa.schema([TOMBSTONE, STORED_KEY, *schema]), scan))
    # A window function finds each key's last record, because DuckDB can spill it to disk, and knows which
    # filters may be pushed below it.
    rows = f"from {quoted(log)}"
    if is_latest:
        last = "qualify row_number() over (partition by {} order by {}) = 1"
        rows += f" where {key} is not null {last.format(f'_partition, {key}', '_offset desc')}"
        if partitions > 1:  # A key that has moved to an added partition has a last record in both.
            rows = f"from ({rows}) {last.format(key, '_timestamp desc, _partition desc')}"
        rows += f" and not {tombstone}"
    connection.execute(
        f"create or replace temporary view {quoted(name)} as select * exclude ({tombstone}, {key}) {rows}"
    )


def fields_of(table: TopicTable) -> dict[str, Field]:
    """Return what is known of the table's fields, its key and its value, by column name."""
    return {**table._columns.fields, "_key": table._columns.key, "_value": table._columns.value}


def aliases_of(table: TopicTable) -> Mapping[str, str]:
    """Return the column for each name that one of the table's fields had in an earlier schema."""
    return table._columns.aliases


def formats_of(table: TopicTable) -> Formats:
    return table._columns.formats


def with_record_type(table: TopicTable) -> TopicTable:
    """Like `with_text`, for a table that also has the column `_record_type`."""
    variant = copy(table)
    variant._columns, variant._failure = table._columns.with_record_type(), None
    return variant


def with_text(table: TopicTable, names: Collection[str]) -> TopicTable:
    """Return a table of the same records with the named columns as text. The two share their statistics."""
    variant = copy(table)
    variant._columns, variant._failure = table._columns.with_text(names), None
    return variant


def with_hints(table: TopicTable, names: Collection[str], *, may_be_narrow: bool = False) -> TopicTable:
    """Like `with_text`, for the columns' hinted types. It reads these columns once, to find the scales of
    their decimals. With `may_be_narrow`, it reads only the records that a narrow table was made for.
    """
    probe, variant = copy(table), copy(table)
    probe._columns, probe._on_error, probe._on_notice = (
        table._columns.with_json(names),
        "null",
        lambda _: None,
    )
    probe._stats, probe._unread_held = ScanStats(), 0
    if may_be_narrow and table._held is not None:
        probe._ranges = table._held.ranges
    schema = pa.schema(map(probe.schema.field, names))
    values = probe._scan(schema, None, is_whole=False, is_latest=table._is_latest)
    variant._columns, variant._failure = table._columns.with_hints(names, values), None
    table._count(records_sampled=probe.stats.records_read)
    for name in names:
        if (field := variant._columns.fields[name]).hint:
            table._notify(
                Notice(f"column {name!r} stays {field.type}, because not all its values fit {field.hint}")
            )
    return variant


def report_unfinished(table: TopicTable) -> None:
    """Give the warnings of reads that were abandoned, as by a LIMIT. DuckDB may close them much later."""
    for decoder in list(table._unreported):
        table._report(decoder)


def _filled(sample: Sample, batches: list[ConsumedBatch]) -> Sample:
    for batch in batches:
        sample.add_batch(batch)
    return sample


def _are_whole_records(columns: Columns, schema: pa.Schema) -> bool:
    """Return whether a query for these columns probably has a `*`, which DuckDB does not tell a scan: it
    reads every field, or most of the table's columns.
    """
    names = set(schema.names)
    has_all_fields = bool(columns.fields) and names >= columns.fields.keys()
    return has_all_fields or 2 * len(names.intersection(columns.schema.names)) > len(columns.schema)


def quoted(name: str) -> str:
    """Return a name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def _connected(
    bootstrap: str | Sequence[str] | Client,
    timeout_ms: int,
    tls: Tls | None,
    credentials: Credentials | None,
    client_id: str,
) -> AbstractContextManager[Client]:
    if not isinstance(bootstrap, str | Sequence | Client):
        raise TypeError("TopicTable takes an address or a streamkeep.blocking.Client")
    if not isinstance(bootstrap, Client):
        return Client(
            bootstrap, request_timeout_ms=timeout_ms, tls=tls, credentials=credentials, client_id=client_id
        )
    if tls is not None or credentials is not None:
        raise ValueError(
            "`tls` and `credentials` cannot be combined with a shared Client; "
            "give tls and credentials to the Client when you create it"
        )
    return nullcontext(bootstrap)


def _time_range(since: object, until: object) -> tuple[int | None, int | None]:
    now_ms = RealClock().now_ms()
    since_ms, until_ms = _time_ms("since", since, now_ms), _time_ms("until", until, now_ms)
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise ValueError("since is later than until")
    return since_ms, until_ms


def _time_ms(option: str, time: object, now_ms: int) -> int | None:
    if time is None:
        return None
    if isinstance(time, timedelta):
        if time < timedelta(0):
            raise ValueError(f"{option} takes a positive timedelta, which counts back from now")
        return max(0, now_ms - time // MILLISECOND)
    if isinstance(time, datetime):
        if time.utcoffset() is None:
            raise ValueError(f"{option} needs a time zone, as in datetime(2013, 1, 31, tzinfo=UTC)")
        return max(0, -((EPOCH - time.astimezone(UTC)) // MILLISECOND))
    if type(time) is not int:
        raise TypeError(f"{option} takes a datetime, a timedelta or milliseconds since 1970, not {time!r}")
    return max(0, time)


def _chosen(topic: str, count: int, partitions: Iterable[int] | None) -> list[TopicPartition]:
    numbers = range(count) if partitions is None else sorted(set(partitions))
    for number in numbers:
        if not 0 <= number < count:
            raise UnknownPartitionError(f"topic {topic} has partitions 0 to {count - 1}, but not {number}")
    return [TopicPartition(topic, number) for number in numbers]


def _committed_ranges(client: Client, partitions: list[TopicPartition]) -> tuple[Ranges, Ranges]:
    """Return the offsets to read, and those after them that an open transaction holds back."""
    # In this order, a record that arrives between the two calls is not taken for one that is held back.
    with Consumer(client, isolation="read_uncommitted") as consumer:
        written = consumer.end_offsets(partitions)
    with Consumer(client) as consumer:
        starts, ends = consumer.beginning_offsets(partitions), consumer.end_offsets(partitions)
    ranges: Ranges = {each: range(starts[each], ends[each]) for each in partitions}
    withheld = {each: range(ends[each], written[each]) for each in partitions if ends[each] < written[each]}
    return ranges, withheld


def _pruned(client: Client, ranges: Ranges, predicate: Predicate | None) -> Ranges:
    """Narrow each partition's offset range to the part whose records can match `predicate`."""
    if predicate is None or not _size(ranges):
        return ranges
    allowed = predicate.offsets(max(offsets.stop for offsets in ranges.values()))
    ranges = {
        each: range(max(offsets.start, allowed.start), min(offsets.stop, allowed.stop))
        for each, offsets in ranges.items()
        if predicate.allows_partition(each.partition)
    }
    since_ms = predicate.earliest_ms()
    return _from_time(client, ranges, since_ms) if since_ms else ranges


def _from_time(client: Client, ranges: Ranges, time_ms: int) -> Ranges:
    return {each: range(at, ranges[each].stop) for each, at in _offsets_at(client, ranges, time_ms).items()}


def _offsets_at(client: Client, ranges: Ranges, time_ms: int) -> dict[TopicPartition, int]:
    """Return the offset of each partition's first record at or after `time_ms`, clamped to the partition's
    offset range.
    """
    with Consumer(client) as consumer:
        found = consumer.offsets_for_times(dict.fromkeys(ranges, time_ms))
    return {
        each: offsets.stop if (at := found[each]) is None else min(max(at, offsets.start), offsets.stop)
        for each, offsets in ranges.items()
    }


def _fits_sample(ranges: Ranges) -> bool:
    return all(len(offsets) <= 2 * SAMPLE_RECORDS for offsets in ranges.values())


def _size(ranges: Ranges) -> int:
    return sum(map(len, ranges.values()))
