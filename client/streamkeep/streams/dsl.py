"""The DSL with which a program declares its topology: streams, tables and windows.

The classes are in one module because the methods of each return the others. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Generic, Literal, TypeVar, cast, overload

from streamkeep._program.user_functions import (
    ASYNC,
    GENERATOR,
    UNRUN,
    FunctionKind,
    check_function,
    unrun_error,
)
from streamkeep._program.user_values import whole_number
from streamkeep.producer.arguments import HeadersArgument
from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.codecs import (
    Codec,
    Format,
    codec_of,
    json_codec,
    key_codec,
    skipping_none,
    state_codec,
)
from streamkeep.streams.engine import stateless
from streamkeep.streams.engine.aggregation import AggregateTable, aggregate_codec
from streamkeep.streams.engine.calls import CallPolicy
from streamkeep.streams.engine.grouping.groups import Grouping, GroupKeys
from streamkeep.streams.engine.grouping.members import MAX_LISTED
from streamkeep.streams.engine.grouping.ranking import Ranking
from streamkeep.streams.engine.grouping.reversible import Top, reversible
from streamkeep.streams.engine.joins import (
    Fetch,
    GlobalLookup,
    Join,
    JoinKind,
    Reader,
    StreamJoin,
    TableLookup,
)
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.ordering import InOrder
from streamkeep.streams.engine.processes import ProcessConfig, ProcessOperator
from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.reducers import AggReducer, Aggregation, CountReducer, FoldReducer, Reducer
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.stateless import Keyed, Record
from streamkeep.streams.engine.step import Role, Step, version_text
from streamkeep.streams.engine.tables import TableJoin
from streamkeep.streams.engine.windows.retained import RetainedWindows
from streamkeep.streams.engine.windows.sessions import SessionWindows
from streamkeep.streams.engine.windows.sliding import SlidingWindows
from streamkeep.streams.engine.windows.windowing import FixedWindows
from streamkeep.streams.errors import StateError, TopologyError
from streamkeep.streams.keys import encode_sorted
from streamkeep.streams.null_keys import computed_key_codec, has_null, with_null_key
from streamkeep.streams.process import Process
from streamkeep.streams.times import (
    END_OF_TIME,
    NO_TIME,
    Duration,
    Instant,
    duration_ms,
    duration_text,
    instant_ms,
)
from streamkeep.streams.topology.foreign_keys import add_foreign_key_join
from streamkeep.streams.topology.graph import Graph, check_same_keys, check_step_name
from streamkeep.streams.topology.group_names import aggregate_name, ranking_name
from streamkeep.streams.topology.grouping import add_ranking, add_table_aggregate
from streamkeep.streams.topology.row_outputs import add_row_output
from streamkeep.streams.windows import Window, WindowSpec

K = TypeVar("K")
L = TypeVar("L")
V = TypeVar("V")
U = TypeVar("U")
W = TypeVar("W")
_WINDOW_OPERATORS = {"fixed": FixedWindows, "sliding": SlidingWindows, "session": SessionWindows}


class Stream(Generic[K, V]):
    """A stream of records with keys of type K and values of type V. Any number of steps can follow one
    stream.

    The functions that you pass receive only a record's value. Many methods take these options: `value=` is
    the type of the step's results, which is needed only if they are not plain JSON values and a later step
    repartitions or stores them. `name=` names the step's state store, whose default name is derived from the
    step's input and operation. `expire_after=` deletes the state of a key that has had no record for that
    long in event time.
    """

    def __init__(self, graph: Graph, step: Step) -> None:
        self._graph = graph
        self._step = step

    def map(self, function: Callable[[V], W], *, value: Format[W] | None = None) -> Stream[K, W]:
        """Replace each value with the result of `function`. The key, timestamp and headers are unchanged,
        except that the header `streamkeep.types` gives way to hints about the unchanged fields.
        """
        _check_step(function, "map", GENERATOR)
        return self._then("map", stateless.Map, function, value=codec_of(value))

    def filter(self, keep: Callable[[V], object]) -> Stream[K, V]:
        """Keep the records for which `keep` is true."""
        _check_step(keep, "filter")
        return self._then("filter", stateless.Filter, keep)

    def peek(self, action: Callable[[V], object]) -> Stream[K, V]:
        """Call `action` with each value, and pass the record on unchanged. A side effect is not part of the
        transaction, so it can happen again after a failure."""
        return self._observe("peek", action)

    def for_each(self, action: Callable[[V], object]) -> None:
        """Call `action` with each value, ending the stream. As with `peek`, a failure can repeat the call."""
        self._observe("for_each", action)

    def flat_map(
        self, function: Callable[[V], Iterable[W]], *, value: Format[W] | None = None
    ) -> Stream[K, W]:
        """Replace each record with one record for each value that `function` returns."""
        _check_step(function, "flat_map", GENERATOR)
        return self._then("flat_map", stateless.FlatMap, function, value=codec_of(value))

    def map_async(
        self,
        function: Callable[[V], Awaitable[W]],
        *,
        concurrency: int = 16,
        retries: int = 0,
        timeout: Duration | None = None,
        value: Format[W] | None = None,
    ) -> Stream[K, W]:
        """Like `map`, but `function` is a coroutine function, such as a call to a remote service. A process
        runs up to `concurrency` calls at a time, for all its partitions and on one event loop, so they can
        share connections. The results keep the records' order.

        An attempt that takes longer than `timeout` is cancelled, and fails with TimeoutError. A failed call
        is repeated up to `retries` times before the error policy applies. The delay doubles from about 100 ms
        to 10 s.
        """
        check_function(function, "map_async", ASYNC)
        if concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, not {concurrency}")
        if whole_number(retries) is None or retries < 0:
            raise ValueError(f"retries must be a whole number of at least 0, not {retries!r}")
        timeout_ms = None if timeout is None else duration_ms(timeout, "timeout", minimum=1)
        policy = CallPolicy(function, concurrency, retries, timeout_ms)
        return self._then("map_async", MapAsync, policy, value=codec_of(value))

    def map_batches(
        self, function: Callable[[list[V]], Iterable[W]], *, value: Format[W] | None = None
    ) -> Stream[K, W]:
        """Like `map`, but `function` takes a list of values and returns a list with one result for each. If
        it raises, it is called again with one value at a time, to find the records that fail.
        """
        _check_step(function, "map_batches", GENERATOR)
        return self._then("map_batches", stateless.MapBatches, function, value=codec_of(value))

    @overload
    def key_by(self, function: Callable[[V], str]) -> Stream[str, V]: ...
    @overload
    def key_by(self, function: Callable[[V], L], *, key: Format[L]) -> Stream[L, V]: ...
    def key_by(self, function: Callable[[V], Any], *, key: Any = str) -> Stream[Any, V]:
        """Give each record a new key. The next stateful step then reads through a repartition topic.

        As in SQL, None is a group for aggregates, and matches nothing in a join.
        """
        _check_step(function, "key_by")
        return self._then("key_by", stateless.KeyBy, function, role=Role.REKEY, key=computed_key_codec(key))

    def records(self) -> Stream[K, Record[K, V]]:
        """Replace each value with the whole `Record`, for functions that need the key, timestamp or
        headers."""
        record: Any = Record
        codec = json_codec(record[self._step.key.type | None, self._step.value.type])
        return self._then("records", stateless.Records, None, value=codec)

    def with_headers(self, function: Callable[[Record[K, V]], HeadersArgument]) -> Stream[K, V]:
        """Replace each record's headers with those that `function` returns for the whole `Record`: a mapping
        or (name, value) pairs, as in `lambda record: [*record.headers, ("checked", "yes")]`.
        """
        _check_step(function, "with_headers")
        return self._then("with_headers", stateless.WithHeaders, function)

    def branch(self, *conditions: Callable[[V], object]) -> tuple[Stream[K, V], ...]:
        """Split the stream into one stream for each condition, plus a last one for records that match none. A
        record goes to the first condition that it matches."""
        for condition in conditions:
            _check_step(condition, "branch")

        def choose(value: V) -> tuple[int, V]:
            matching = (number for number, condition in enumerate(conditions) if _ran(condition(value)))
            return next(matching, len(conditions)), value

        chosen = self._then("branch", stateless.Map, choose)
        return tuple(
            chosen._then(f"case {number + 1}", stateless.Branch, number)
            for number in range(len(conditions) + 1)
        )

    def merge(self, *others: Stream[K, V], value: Format[V] | None = None) -> Stream[K, V]:
        """Return one stream with the records of this stream and `others`. Each input keeps its own order."""
        inputs = (self._step, *(other._step for other in others))
        if len({each.key.name for each in inputs}) > 1:
            raise TopologyError(
                "merged streams have keys of different types", advice="Give them the same key=."
            )
        has_one_value_type = len({(each.value.name, each.value.type) for each in inputs}) == 1
        codec = self._step.value if has_one_value_type and value is None else codec_of(value)
        name = "-".join(sorted({each.name for each in inputs}))
        # None can be the key of a group. If another input can lack keys, None keeps that meaning.
        key = next((each.key for each in inputs if each.key.null_key is None), self._step.key)
        return self._then(
            "merge", Operator, None, role=Role.MERGE, name=name, inputs=inputs, key=key, value=codec
        )

    def in_order(self, *, name: str = "") -> Stream[K, V]:
        """Sort the records of different source partitions by event time. Use this after `key_by` or `merge`
        if a later `fold` or `process` depends on the order of records.

        The records of each partition stay in their own order, and all records wait for the slowest partition.
        """
        step = self._graph.stateful(
            Role.ORDER, "in_order", (self._step,), InOrder, None, name=name, value=self._step.value
        )
        return Stream(self._graph, step)

    def to(
        self, topic: str | Callable[[V], str], *, key: Format[K] | None = None, value: Format[V] | None = None
    ) -> None:
        """Write the records to a topic, which is created if it is missing. The key chooses the partition.

        `topic` may be a function that returns the topic for each value. Every name that it returns becomes a
        topic, so do not build it from unchecked input. A record fails if the name is invalid, or is one of
        the application's inputs or internal topics.
        """
        _add_sink(self._graph, self._step, topic, key, value)

    def count(self, *, name: str = "", expire_after: Duration | None = None) -> Table[K, int]:
        """Return a table of the number of records of each key."""
        return self._aggregate(CountReducer(), name, expire_after)

    def agg(
        self, *, name: str = "", expire_after: Duration | None = None, **aggregates: Aggregate[V]
    ) -> Table[K, dict[str, Any]]:
        """Return a table with a dict of aggregates for each key, as in `agg(flights=count(),
        miles=total(lambda f: f.distance))`."""
        return self._aggregate(AggReducer(aggregates, self._step.value.type), name, expire_after)

    def fold(
        self,
        start: Callable[[], W],
        add: Callable[[W, V], W],
        *,
        merge: Callable[[W, W], W] | None = None,
        state: type[W] | None = None,
        name: str = "",
        expire_after: Duration | None = None,
    ) -> Table[K, W]:
        """Fold each key's values into one state, and return the table of those states. A state begins as
        `start()`, and each value replaces it with `add(state, value)`. If `add` returns None, the key is
        deleted.

        Pass the state's type as `state`, unless it is plain JSON or `start` is the state's class.

        `merge` combines two states, which lets records be pre-aggregated before they are repartitioned.
        `start()` must then be neutral, as 0 is for a sum. Also, `add(state, value)` must equal `merge(state,
        add(start(), value))`, except when `add` deletes the key.
        """
        return self._aggregate(FoldReducer(start, add, merge, state), name, expire_after)

    def window(
        self,
        window: WindowSpec,
        *,
        grace: Duration | None = None,
        emit: Literal["final", "updates"] = "final",
        allowed_lateness: Duration | None = None,
    ) -> Windows[K, V]:
        """Group each key's records into windows by event time. A window emits its result `grace` after its
        end. With `emit="updates"`, it emits running results instead.

        A tumbling, hopping or daily window is kept for `allowed_lateness` after that, as in Flink. Late
        records then bring a corrected result, which replaces the earlier one and must not be added to it.
        If all later steps do replace it (`to_rows`, `retain`, and `count` or `agg` of such a window with the
        same keys), the default is a day, within a budget of memory. Otherwise one of the two must be given.
        """
        if not isinstance(window, WindowSpec):
            raise TypeError(
                f"a window is made by tumbling, hopping, daily, sliding or session, not {window!r}"
            )
        if emit not in ("final", "updates"):
            raise ValueError(f"emit must be 'final' or 'updates', not {emit!r}")
        grace_ms = 0 if grace is None else duration_ms(grace, "grace")
        lateness_ms = 0 if allowed_lateness is None else duration_ms(allowed_lateness, "allowed_lateness")
        window = replace(window, grace_ms=grace_ms, lateness_ms=lateness_ms, emits_updates=emit == "updates")
        if lateness_ms and window.kind != "fixed":
            raise ValueError(
                f"allowed_lateness needs tumbling, hopping or daily windows; give {window.kind} windows a "
                "longer grace"
            )
        window = replace(window, states_grace=grace is not None, states_lateness=allowed_lateness is not None)
        return Windows(self._graph, self._step, window)

    def process(
        self,
        process: type[Process[K, V, W]],
        *,
        value: Format[W] | None = None,
        name: str = "",
        expire_after: Duration | None = None,
    ) -> Stream[K, W]:
        """Run one instance of a `Process` class for each key, and return a stream of the values they
        yield."""
        _check_process(process)
        step = self._graph.stateful(
            Role.PROCESS,
            "process",
            (self._step,),
            ProcessOperator,
            ProcessConfig(process, _expiry_ms(expire_after)),
            name=name,
            value=codec_of(value),
            traits=_state_traits(process),
        )
        return Stream(self._graph, step)

    def join(
        self,
        other: Table[L, U] | Stream[K, U],
        merge: Callable[[V, U], W],
        *,
        on: Callable[[V], L | None] | None = None,
        within: Duration | None = None,
        grace: Duration | None = None,
        latest: bool = False,
        value: Format[W] | None = None,
        name: str = "",
    ) -> Stream[K, W]:
        """Join each record by key with a table or another stream, and drop the records that have no match.
        `merge` combines the two values.

        With a table, a record matches the row that was valid at the record's event time. If the table is the
        result of an aggregation, the record's watermark is used instead: the greatest event time that its
        source partition had reached. Each task keeps up to 32 MiB of old rows, or more if needed to cover
        `grace`. With `latest=True`, it matches the key's latest row, whatever their times, and no old rows
        are kept. A replay may then give other results.

        A table with `everywhere=True` has no old rows, and needs `latest=True`. For it, `on` may be a
        function that computes the lookup key from the record's value. A record fails if that key does not
        have the type of the table's keys.

        With a stream, records match if their times are at most `within` apart. The records of both sides are
        kept for `within` plus `grace`, which must be given. A result has both records' headers, and the left
        record wins if names clash.
        """
        return self._join(
            other, _join_of("join", merge, other, within, grace, latest=latest), on, value, name
        )

    def left_join(
        self,
        other: Table[L, U] | Stream[K, U],
        merge: Callable[[V, U | None], W],
        *,
        on: Callable[[V], L | None] | None = None,
        within: Duration | None = None,
        grace: Duration | None = None,
        latest: bool = False,
        value: Format[W] | None = None,
        name: str = "",
    ) -> Stream[K, W]:
        """Like `join`, but a record without a match is kept: once no match can arrive any more, `merge` is
        called with None for the other side.
        """
        return self._join(
            other, _join_of("left_join", merge, other, within, grace, latest=latest), on, value, name
        )

    def outer_join(
        self,
        other: Stream[K, U],
        merge: Callable[[V | None, U | None], W],
        *,
        within: Duration,
        grace: Duration | None = None,
        value: Format[W] | None = None,
        name: str = "",
    ) -> Stream[K, W]:
        """Like `left_join` of two streams, but unmatched records of either side are merged with None."""
        return self._join(other, _join_of("outer_join", merge, other, within, grace), None, value, name)

    def _then(self, action: str, operator: type[Operator], config: Any, **changes: Any) -> Stream[Any, Any]:
        return Stream(self._graph, self._graph.stateless(self._step, action, operator, config, **changes))

    def _observe(self, name: str, action: Callable[[V], object]) -> Stream[K, V]:
        _check_step(action, name)

        def observe(value: V) -> V:
            _ran(action(value))
            return value

        return self._then(name, stateless.Map, observe)

    def _aggregate(self, reducer: Reducer, name: str, expire_after: Duration | None) -> Table[K, Any]:
        step = self._graph.stateful(
            Role.AGGREGATE,
            reducer.action,
            (self._step,),
            AggregateTable,
            Aggregation(reducer, expire_after_ms=_expiry_ms(expire_after)),
            name=name,
            value=codec_of(reducer.result_type),
            traits=reducer.traits + _state_traits(reducer.state_type),
        )
        decode = aggregate_codec(reducer).decode
        read = stored_in(step.topic, lambda data: reducer.result(decode(data)))
        return Table(self._graph, step, read, (step.topic,))

    def _join(
        self, other: Table[Any, Any] | Stream[K, Any], join: Join, on: object, value: Any, name: str
    ) -> Stream[K, Any]:
        left, right = self._step, other._step
        if on is not None:
            _check_step(on, "on=")
        if isinstance(other, Table) and other._everywhere:
            if on is None:
                check_same_keys(left.name, left.key, right.name, right.key)
            self._graph.global_topics.setdefault(right.topic, right.key)
            config = (join, on, left.key if on is None else right.key, other._read)
            return self._then(join.kind, GlobalLookup, config, value=codec_of(value), topic=right.topic)
        if on is not None:
            raise TopologyError(
                "on= needs a table with everywhere=True, which every process holds in full",
                advice="To join a partitioned table by another key, put a key_by before the join.",
            )
        role, operator = (
            (Role.LOOKUP, TableLookup) if isinstance(other, Table) else (Role.STREAM_JOIN, StreamJoin)
        )
        traits = ("a table",) if role is Role.LOOKUP else (f"within {duration_text(join.within_ms)}",)
        step = self._graph.stateful(
            role, join.kind, (left, right), operator, join, name=name, value=codec_of(value), traits=traits
        )
        return Stream(self._graph, step)


class Table(Generic[K, V]):
    """A table with the latest value of each key, from `App.table` or from an aggregation. A value of None
    deletes the key. The options `value=` and `name=` work as they do for `Stream`.

    Joins compute their stored rows again when the code of their steps changes. Give a step another `version=`
    to declare a change that is not in its code, such as one in a library or a file.
    """

    def __init__(
        self, graph: Graph, step: Step, read: Reader, stores: tuple[str, ...], *, everywhere: bool = False
    ) -> None:
        self._graph = graph
        self._step = step
        self._read = read
        self._stores = stores
        """The topics of the stores that `_read` uses. The first has every key of the table."""
        self._everywhere = everywhere

    def map(
        self, function: Callable[[V], W], *, value: Format[W] | None = None, version: int | str | None = None
    ) -> Table[K, W]:
        """Return a table with `function` applied to each value. The mapped values are not stored, so every
        `get` on the new table calls `function` again.
        """
        _check_step(function, "map")
        return self._derive("map", function, codec_of(value), version_text(version))

    def filter(self, keep: Callable[[V], object], *, version: int | str | None = None) -> Table[K, V]:
        """Keep the rows for which `keep` is true. An update for which it is false deletes the key."""
        _check_step(keep, "filter")
        return self._derive(
            "filter",
            lambda value: value if _ran(keep(value)) else None,
            self._step.value,
            version_text(version),
        )

    def join(
        self,
        other: Table[L, U],
        merge: Callable[[V, U], W],
        *,
        on: Callable[[V], L | None] | None = None,
        value: Format[W] | None = None,
        name: str = "",
        version: int | str | None = None,
    ) -> Table[K, W]:
        """Join two tables by key. The result has a row for each key that both tables have, computed by
        `merge` from the two values. It is updated when either side changes.

        With `on`, this is a foreign-key join (KIP-213): each row is joined with the row of `other` whose key
        `on` returns for its value, and None matches no row. The result keeps this table's keys, and the
        tables may have different partition counts. An update fails if `on` returns another type than that of
        the keys of `other`.
        """
        return self._join(other, Join("join", merge), on, value, name, version=version_text(version))

    def left_join(
        self,
        other: Table[L, U],
        merge: Callable[[V, U | None], W],
        *,
        on: Callable[[V], L | None] | None = None,
        value: Format[W] | None = None,
        name: str = "",
        version: int | str | None = None,
    ) -> Table[K, W]:
        """Like `join`, but keep every key of this table, merging it with None if `other` has no row."""
        return self._join(other, Join("left_join", merge), on, value, name, version=version_text(version))

    def with_key(self) -> Table[K, Keyed[K, V]]:
        """Replace each value with a `Keyed`, which has the row's `key` and `value`, for a later `map`,
        `filter`, join or `group_by` that needs the key.
        """
        step, pair = self._step, cast("Any", Keyed)
        if not self._everywhere:
            codec = json_codec(pair[step.key.type | None, step.value.type])
            step = self._graph.stateless(
                step, "with_key", stateless.KeyedRows, None, value=codec, is_table=True
            )

        def read(fetch: Fetch, key: bytes) -> Any:
            value = self._read(fetch, key)
            return None if value is None else Keyed(step.key.decode(key), value)

        return Table(self._graph, step, read, self._stores, everywhere=self._everywhere)

    @overload
    def group_by(
        self, function: Callable[[V], str | None], *, version: int | str | None = None
    ) -> Groups[str | None, V]: ...
    @overload
    def group_by(
        self, function: Callable[[V], L | None], *, key: Format[L], version: int | str | None = None
    ) -> Groups[L | None, V]: ...
    def group_by(
        self, function: Callable[[V], Any], *, key: Any = str, version: int | str | None = None
    ) -> Groups[Any, V]:
        """Group the rows by the key that `function` returns, like SQL's GROUP BY. The rows for which it
        returns None form a group too. With another `version`, all rows are aggregated again.
        """
        _check_step(function, "group_by")
        return Groups(
            self._graph, self._partitioned(), function, computed_key_codec(key), version_text(version)
        )

    def with_headers(self, function: Callable[[Record[K, V | None]], HeadersArgument]) -> Table[K, V]:
        """Like `Stream.with_headers`, for the table's updates. The value of a deletion is None."""
        _check_step(function, "with_headers")
        step = self._graph.stateless(
            self._partitioned(), "with_headers", stateless.RowsWithHeaders, function, is_table=True
        )
        return Table(self._graph, step, self._read, self._stores)

    def changes(self) -> Stream[K, V | None]:
        """Return the table's updates as a stream, with None for a deleted key. If the table is the result of
        an aggregation, several updates of a key may be combined into one.
        """
        return Stream(
            self._graph, self._graph.stateless(self._partitioned(), "changes", stateless.TableChanges, None)
        )

    def to(self, topic: str, *, key: Format[K] | None = None, value: Format[V] | None = None) -> None:
        """Write the table's updates to a topic. If the topic does not exist, it is created as a compacted
        topic.
        """
        if callable(topic):
            raise TypeError(
                "a table is written to one topic, because a deletion has no value to choose a topic by; "
                "use changes().to(...), whose function gets None for a deletion"
            )
        _add_sink(self._graph, self._partitioned(), topic, key, value)

    def to_rows(
        self, topic: str, *, key: str | Sequence[str] | None = None, value: str | None = None
    ) -> None:
        """Write the table as flat JSON rows, which Connect's sinks, `streamctl sql` and a `View` read as they
        are. A row has the key's columns and the value's fields. A deleted row becomes a tombstone.

        `key` names the key's column, or one column for each part of a tuple. A key with named fields needs
        none. `value` names the column of a value without fields, which is otherwise "count" or "value".
        """
        add_row_output(self._graph, self._partitioned(), topic, key, value)

    def get(self, key: K) -> V | None:
        """Return the committed value of a key, or None. Any thread may call this while the application runs
        or is tested.

        While the process is starting, or the table is being restored or first loaded, the call waits for up
        to 30 s and then raises NotReadyError. A key whose task runs in another process raises
        NotOwnerError. With an `address`, once any process has seen a key of the table that another
        partitioner has placed, a key that may be elsewhere raises TopologyError.
        """
        value: V | None = self._read(_running_state(self._graph).fetch, self._step.key.encode(key))
        return value

    def items(self, *, partition: int | None = None) -> Iterator[tuple[K, V]]:
        """Return the keys and values in this process's tasks, in no particular order. They are copied into
        memory as of one commit, after a wait like that of `get`.

        To scan the whole table, ask each process in `owners` for its `partition`. If the task has moved
        meanwhile, that raises NotOwnerError, so no row is missed or seen twice.
        """
        stores = _running_state(self._graph).rows(self._stores, partition)
        rows = (
            (key, self._read(lambda topic, key: stores[topic].get(key), key))
            for key in stores[self._stores[0]]
            if not key.startswith(RESERVED)
        )
        return ((self._step.key.decode(key), value) for key, value in rows if value is not None)

    def owner(self, key: K) -> str:
        """Return the `address` of the process that has the key, which must be in the partition that the
        default partitioner chooses. The answer can be out of date during a rebalance or after a crash.

        While no process has the key's task, the call waits for up to 30 s and then raises NotReadyError. It
        raises TopologyError as `get` does.
        """
        return _advertising(self._graph).owner(self._stores[0], self._step.key.encode(key))

    def owners(self) -> list[str]:
        """Like `owner`, but return the address for each partition of the table, by partition number."""
        return _advertising(self._graph).owners(self._stores[0])

    def _derive(self, action: str, function: Callable[[V], Any], codec: Codec, version: str) -> Table[K, Any]:
        convert, step = skipping_none(function), self._step
        if not self._everywhere:
            step = self._graph.stateless(
                step, action, stateless.MapRows, convert, value=codec, is_table=True, version=version
            )

        def read(fetch: Fetch, key: bytes) -> Any:
            return _ran(convert(self._read(fetch, key)))

        return Table(self._graph, step, read, self._stores, everywhere=self._everywhere)

    def _join(
        self, other: Table[Any, Any], join: Join, on: Any, value: Any, name: str, *, version: str
    ) -> Table[K, Any]:
        if not isinstance(other, Table):
            raise TypeError(
                "a table can only join another table; to join a stream, write stream.join(table, ...)"
            )
        left, right = self._partitioned(), other._partitioned()
        if on is not None:
            _check_step(on, "on=")
            step = add_foreign_key_join(
                self._graph, (left, right), join, on, name=name, value=codec_of(value), version=version
            )
            read = stored_in(step.topic, step.config.stored_result)
            return Table(self._graph, step, read, (step.topic,))
        step = self._graph.stateful(
            Role.TABLE_JOIN,
            join.kind,
            (left, right),
            TableJoin,
            join,
            name=name,
            value=codec_of(value),
            version=version,
        )

        def read_pair(fetch: Fetch, key: bytes) -> Any:
            can_match = not has_null(step.key, key) or step.topic in self._graph.inherited
            return join.result(self._read(fetch, key), other._read(fetch, key) if can_match else None)

        return Table(self._graph, step, read_pair, self._stores + other._stores)

    def _partitioned(self) -> Step:
        if self._everywhere:
            raise TopologyError(
                f"table '{self._step.topic}' has everywhere=True, so every process would emit its "
                "changes: each holds the whole table, and the results would be duplicated",
                advice="Use this table only in stream.join(table, ...), or remove everywhere=True.",
            )
        return self._step


class Groups(Generic[K, V]):
    """A table's rows, grouped by `Table.group_by`."""

    def __init__(
        self, graph: Graph, table: Step, by: Callable[[V], K | None], key: Codec, version: str
    ) -> None:
        self._graph = graph
        self._table = table
        self._keys = GroupKeys(by, key)
        self._version = version

    def agg(self, *, name: str = "", **aggregates: Aggregate[V]) -> Table[K, dict[str, Any]]:
        """Return a table with a dict of aggregates over the present rows of each group. It takes `count`,
        `count_distinct`, `total`, `mean`, `least`, `most` and `collect`.

        A row that changes, moves or is deleted updates its groups, and a group without rows is deleted. A row
        that is sent again changes nothing.
        """
        check_step_name(name)
        columns = reversible(aggregates, self._table.value)
        name = name or aggregate_name(self._graph, self._table, self._keys, aggregates)
        grouping = Grouping(name, self._keys, columns)
        step = add_table_aggregate(self._graph, self._table, grouping, self._version)
        return Table(self._graph, step, stored_in(step.topic, grouping.stored_result), (step.topic,))

    @overload
    def top(
        self, limit: int, *, by: Callable[[V], Any], ascending: bool = False, name: str = ""
    ) -> Table[tuple[K, int], V]: ...
    @overload
    def top(
        self,
        limit: int,
        *,
        by: Callable[[V], Any],
        of: Callable[[V], W],
        ascending: bool = False,
        value: Format[W] | None = None,
        name: str = "",
    ) -> Table[tuple[K, int], W]: ...
    def top(
        self,
        limit: int,
        *,
        by: Callable[[V], Any],
        of: Callable[[V], Any] | None = None,
        ascending: bool = False,
        value: Any = None,
        name: str = "",
    ) -> Table[tuple[K, int], Any]:
        """Return a table of the `limit` rows of each group with the greatest values of `by`, or with the
        least if `ascending`. Its keys are `(group, rank)`, from rank 1. Its values are the rows, or what `of`
        returns for them.

        The ranks are those of PostgreSQL's `row_number() OVER (PARTITION BY group ORDER BY value DESC, key)`:
        ties go to the lower key, and None is greater than every value. When a row changes or leaves, the
        others move up.
        """
        check_step_name(name)
        _check_step(by, "by=")
        if of is not None:
            _check_step(of, "of=")
        if whole_number(limit) is None or not 1 <= limit <= MAX_LISTED:
            raise ValueError(f"the first argument of top must be from 1 to {MAX_LISTED}, not {limit!r}")
        codec = self._table.value if of is None and value is None else codec_of(value)
        top = Top(int(limit), by, of, codec, ascending=ascending)
        ranking = Ranking(name or ranking_name(self._graph, self._table, self._keys, by), self._keys, top)
        step = add_ranking(self._graph, self._table, ranking, self._version)
        return Table(self._graph, step, stored_in(step.topic, ranking.stored_result), (step.topic,))


class Windows(Generic[K, V]):
    """A stream grouped into windows by `Stream.window`.

    A window's final result has the timestamp of the window's last millisecond, so that per-minute results can
    be aggregated again into hourly ones. A running result (`emit="updates"`) has the timestamp of the
    window's newest record.
    """

    def __init__(self, graph: Graph, source: Step, window: WindowSpec) -> None:
        self._graph = graph
        self._source = source
        self._window = window
        self._first: Step | None = None
        self._late: Step | None = None

    def count(self, *, name: str = "") -> WindowResults[K, int]:
        """Return a stream of the number of records in each window."""
        return self._aggregate(CountReducer(), name)

    def agg(self, *, name: str = "", **aggregates: Aggregate[V]) -> WindowResults[K, dict[str, Any]]:
        """Return a stream with a dict of aggregates for each window."""
        return self._aggregate(AggReducer(aggregates, self._source.value.type), name)

    def fold(
        self,
        start: Callable[[], W],
        add: Callable[[W, V], W],
        *,
        merge: Callable[[W, W], W] | None = None,
        state: type[W] | None = None,
        name: str = "",
    ) -> WindowResults[K, W]:
        """Like `Stream.fold`, for each window. Sliding and session windows need `merge`, which must not
        change its second argument."""
        if merge is None and self._window.kind != "fixed":
            raise TypeError(f"a fold over {self._window.kind} windows needs merge= to combine two states")
        return self._aggregate(FoldReducer(start, add, merge, state), name)

    @property
    def late(self) -> Stream[K, V]:
        """Return a stream of the records that arrived too late for all their windows, which otherwise go to
        the topic `<app>.too-late`. Use it after `count`, `agg` or `fold`."""
        if self._first is None:
            raise TopologyError(
                "these windows have no aggregation yet", advice="Call count, agg or fold before .late."
            )
        self._late = self._late or self._graph.stateless(
            self._first,
            "late",
            Operator,
            None,
            role=Role.LATE,
            name=f"{self._first.name}.late",
            key=self._source.key,
            value=self._source.value,
        )
        return Stream(self._graph, self._late)

    def _aggregate(self, reducer: Reducer, name: str) -> WindowResults[K, Any]:
        result: Any = Window
        step = self._graph.stateful(
            Role.WINDOW,
            f"{self._window.name}.{reducer.action}",
            (self._source,),
            _WINDOW_OPERATORS[self._window.kind],
            Aggregation(reducer, self._window),
            name=name,
            value=json_codec(result[reducer.result_type]),
            traits=(
                f"grace {duration_text(self._window.grace_ms)}",
                *reducer.traits,
                *_state_traits(reducer.state_type),
            ),
        )
        self._first = self._first or step
        return WindowResults(self._graph, step)


class WindowResults(Stream[K, Window[W]]):
    """A stream of window results, as returned by `count`, `agg` and `fold` of `Windows`."""

    def to_rows(
        self, topic: str, *, key: str | Sequence[str] | None = None, value: str | None = None
    ) -> None:
        """Like `Table.to_rows`, with the further columns `window_start` and `window_end`. The start is a part
        of the row's key, so each window has a row of its own, which a later result of that window replaces.
        """
        add_row_output(self._graph, self._step, topic, key, value)

    def retain(self, retention: Duration, *, name: str = "") -> WindowTable[K, W]:
        """Store the window results in a table that can be queried. Each result is kept for at least
        `retention` of event time after its window ends. With `emit="updates"`, the table also has the running
        results of open windows.
        """
        step = self._graph.stateful(
            Role.RETAIN,
            "retain",
            (self._step,),
            RetainedWindows,
            duration_ms(retention, "retention", minimum=1),
            name=name,
            value=self._step.value,
        )
        return WindowTable(self._graph, step)


class WindowTable(Generic[K, W]):
    """The latest result of each window of each key, from `WindowResults.retain`."""

    def __init__(self, graph: Graph, step: Step) -> None:
        self._graph = graph
        self._step = step

    def get(self, key: K, start: Instant | None = None, end: Instant | None = None) -> list[Window[W]]:
        """Return the committed results of a key's windows that overlap a time range, oldest first.

        The range runs from `start` up to but not including `end`, and None means no limit on that side. Like
        `Table.get`, this sees only the tasks of this process, and waits while they are being restored.
        """
        start_ms = NO_TIME if start is None else instant_ms(start)
        end_ms = END_OF_TIME if end is None else instant_ms(end)
        if end_ms <= start_ms:
            raise ValueError(f"end must be later than start, but {end!r} is not later than {start!r}")
        return _running_state(self._graph).windows(
            self._step.topic, self._step.key.encode(key), start_ms, end_ms
        )

    def owner(self, key: K) -> str:
        """Return the `address` of the process that has the key's windows, like `Table.owner`."""
        return _advertising(self._graph).owner(self._step.topic, self._step.key.encode(key))


def stored_in(topic: str, decode: Callable[[bytes], Any]) -> Reader:
    """Return a function that looks up a key in the table stored in `topic`, and decodes its value.

    `topic` is a changelog or a global table's topic. The lookup reads the local state store built from it.
    """
    return lambda fetch, key: skipping_none(decode)(fetch(topic, key))


def _join_of(
    kind: JoinKind,
    merge: Callable[..., Any],
    other: object,
    within: Duration | None,
    grace: Duration | None,
    *,
    latest: bool = False,
) -> Join:
    if latest and isinstance(other, Stream):
        raise TypeError("latest=True needs a table; two streams are joined by within=")
    grace_ms = 0 if grace is None else duration_ms(grace, "grace")
    if isinstance(other, Stream) and within is not None:
        return Join(kind, merge, duration_ms(within, "within"), grace_ms, states_grace=grace is not None)
    if isinstance(other, Table) and within is None:
        return Join(kind, merge, grace_ms=grace_ms, is_latest=latest)
    raise TypeError(
        "a join takes a stream and within=, or a table without within=; check the type of the other "
        "side, and pass within= only if it is a stream"
    )


def _check_step(function: object, what: str, *also: FunctionKind) -> None:
    check_function(function, what, *also, advice="use a plain function, or map_async or flat_map")


def _ran(result: W) -> W:
    """Return the result of a user's function. Raises TypeError for a coroutine or a generator."""
    if result is not None and type(result) is not bool and isinstance(result, UNRUN):
        raise unrun_error(result)
    return result


def _expiry_ms(expire_after: Duration | None) -> int | None:
    return None if expire_after is None else duration_ms(expire_after, "expire_after", minimum=1)


def _check_process(process: Any) -> None:
    """Raise an error unless `process` is a dataclass subclass of `Process` whose state can be stored. Only
    dataclass fields are stored, so other attributes would be lost at every commit."""
    if not (
        isinstance(process, type) and issubclass(process, Process) and "__dataclass_fields__" in vars(process)
    ):
        raise TypeError(f"process takes a subclass of Process with @dataclass, not {process!r}")
    if taken := set(Process.__annotations__).intersection(json_codec(process).fields):
        raise TypeError(f"{process.__name__} cannot have a field '{taken.pop()}': Process sets it")
    for method in ("on_record", "on_timer"):
        check_function(getattr(process, method), f"process({process.__name__})", GENERATOR)
    initial = process()  # Raises TypeError for a field without a default.
    try:
        state_codec(process).encode_state(initial)
    except StateError as error:
        raise StateError(f"in {process.__name__}, {error.message}", advice=error.advice) from error


def _running_state(graph: Graph) -> Queries:
    """Return the object that answers state queries. Raises RuntimeError unless the application is running or
    being tested."""
    if (queries := graph.queries) is None:
        raise RuntimeError("a table can be read only during app.run() or app.test(); elsewhere use a View")
    return queries


def _advertising(graph: Graph) -> Queries:
    if graph.address is None:
        raise RuntimeError("to find the owner of a key, give every process an address: App(..., address=...)")
    return _running_state(graph)


def _add_sink(graph: Graph, source: Step, topic: str | Callable[[Any], str], key: Any, value: Any) -> None:
    if not isinstance(topic, str):
        _check_step(topic, "to")
    graph.stateless(
        source,
        "to",
        stateless.Sink if isinstance(topic, str) else stateless.RoutingSink,
        None if isinstance(topic, str) else topic,
        role=Role.SINK,
        topic=topic if isinstance(topic, str) else "",
        key=_result_key(source, key),
        value=source.value if value is None else codec_of(value),
        is_table=source.is_table,
    )


def _result_key(source: Step, given: Any) -> Codec:
    """Return the codec for the keys that the step `source` writes to an output topic with `key=given`."""
    if given is not None:
        return with_null_key(key_codec(given)) if source.key.null_key else key_codec(given)
    # Unless `key_by` changed them, keys are not normalized: they keep trailing zeros and UTC offsets.
    keeps_keys = not source.is_table and all(each.role is not Role.REKEY for each in source.upstream())
    return replace(source.key, encode=encode_sorted) if keeps_keys and source.key.variants else source.key


def _state_traits(state_type: Any) -> tuple[str, ...]:
    """Return "field <name>" for each field of a step's state type.

    These strings are stored with the topology, so that a later version of the program is refused at startup
    if it has removed or renamed a field.
    """
    return tuple(f"field {name}" for name in json_codec(state_type).fields)
