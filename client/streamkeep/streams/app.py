"""The `App` class, with which a program declares its source topics, and runs or tests its topology."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from threading import Event
from typing import Any, Literal, TypeVar, overload

from streamkeep._cluster.client import Client
from streamkeep._program.stop_signals import StopCause
from streamkeep._program.user_functions import check_function
from streamkeep.security import Credentials, Tls
from streamkeep.streams.codecs import Format, key_codec, source_codec
from streamkeep.streams.driver import Driver
from streamkeep.streams.dsl import Stream, Table, stored_in
from streamkeep.streams.engine.inputs import Source
from streamkeep.streams.engine.partitioners import ONE_PARTITIONER
from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.step import Role, Step, version_text
from streamkeep.streams.engine.tables import SourceTable
from streamkeep.streams.memory_run import MemoryRun
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.null_keys import with_null_key
from streamkeep.streams.options import Guarantee, Options, StoreKind
from streamkeep.streams.refusals import refusing_together
from streamkeep.streams.runtime.live_state import LiveState
from streamkeep.streams.runtime.run import Run
from streamkeep.streams.shapes import field_paths
from streamkeep.streams.times import END_OF_TIME, Duration, Instant, duration_ms, instant_ms
from streamkeep.streams.topology.describe import as_mermaid, as_text
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.late_results import lateness_refusals
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.output_checks import check_outputs
from streamkeep.streams.topology.planner import plan
from streamkeep_common.topics import check_topic_name

K = TypeVar("K")
V = TypeVar("V")


class App:
    """A stream processing application. All processes that run it under one `name` share its work. The name
    is also that of its consumer group, and the prefix of its internal topics.

    guarantee        "exactly_once" (default) writes results, state and offsets in one transaction.
                     "at_least_once" writes results before the commit, so a failure may repeat them.
    errors           what happens to a record that does not decode or for which a function raises: "stop"
                     (default), "skip", or the name of a dead-letter topic.
    store            "memory" (default), or "sqlite" or "rocksdb" for state that is larger than memory.
    state_dir        the directory in which the "sqlite" and "rocksdb" stores keep their files.
    commit_interval  the minimum time between two commits.
    idle_after       a partition that is fully read and silent for this long no longer holds back event time.
                     If all are idle, event time follows the clock. With None, only records advance it.
    max_clock_skew   a record whose time is more than this ahead of the clock is processed, but does not
                     advance event time.
    session_timeout  a process loses its tasks after this long without a heartbeat. Default: the brokers'.
    address          where this process serves queries, such as "http://10.0.0.5:8000". It is only advertised,
                     so that `Table.owner` can return it in the other processes.
    stop_timeout     how long functions may continue after `stop`, Ctrl-C or SIGTERM. They are then cancelled,
                     and their records stay uncommitted. Default: no limit.
    """

    def __init__(
        self,
        name: str,
        *,
        guarantee: Guarantee = "exactly_once",
        errors: str = "stop",
        store: StoreKind = "memory",
        state_dir: str | Path = ".streamkeep-state",
        commit_interval: Duration = "100ms",
        idle_after: Duration | None = "5s",
        max_clock_skew: Duration = "1m",
        session_timeout: Duration | None = None,
        address: str | None = None,
        stop_timeout: Duration | None = None,
    ) -> None:
        self.name = name
        self._options = Options(
            name=name,
            guarantee=guarantee,
            errors=errors,
            store=store,
            state_dir=Path(state_dir),
            commit_interval_ms=duration_ms(commit_interval, "commit_interval"),
            idle_after_ms=None if idle_after is None else duration_ms(idle_after, "idle_after", minimum=100),
            max_clock_skew_ms=duration_ms(max_clock_skew, "max_clock_skew"),
            session_timeout_ms=None
            if session_timeout is None
            else duration_ms(session_timeout, "session_timeout", minimum=1_000),
            address=address,
            stop_timeout_ms=None if stop_timeout is None else duration_ms(stop_timeout, "stop_timeout"),
        )
        self._graph = Graph(name, address)
        self._sources: dict[str, Step] = {}
        self._metrics = Metrics()
        self._stopping, self._stop_cause = Event(), StopCause()
        self._state = LiveState(name, address)

    @overload
    def stream(self, topic: str) -> Stream[bytes, bytes]: ...
    @overload
    def stream(self, topic: str, *, key: Format[K]) -> Stream[K, bytes]: ...
    @overload
    def stream(
        self, topic: str, *, value: Format[V], time: Callable[[V], Instant] | None = None
    ) -> Stream[bytes, V]: ...
    @overload
    def stream(
        self, topic: str, *, key: Format[K], value: Format[V], time: Callable[[V], Instant] | None = None
    ) -> Stream[K, V]: ...
    def stream(
        self,
        topic: str,
        *,
        key: Any = bytes,
        value: Any = bytes,
        time: Callable[[Any], Instant] | None = None,
    ) -> Stream[Any, Any]:
        """Return a stream of the records of a topic.

        `key` and `value` are each `bytes`, `str`, a `Serializer`, or a type to decode JSON into. The fields
        of a `dict` have the types that the record publishes, such as `Decimal` or `datetime`. Tombstones are
        skipped unless the value type includes None. `time` is a function that extracts the event time from a
        value, as milliseconds, a datetime or ISO 8601 text. Without it, the record's timestamp is the event
        time.
        """
        return Stream(self._graph, self._graph.add(self._source(topic, key, value, time)))

    def table(
        self,
        topic: str,
        *,
        key: Format[K],
        value: Format[V],
        time: Callable[[V], Instant] | None = None,
        everywhere: bool = False,
        version: int | str | None = None,
    ) -> Table[K, V]:
        """Return a table of the latest value of each key of a topic.

        `everywhere=True` makes it a global table, like a GlobalKTable. Each process then loads the whole
        table into memory at startup, and applies updates as they arrive, regardless of event time. `version=`
        declares a change in how the values are decoded, as described for `Table`.
        """
        source = replace(self._source(topic, key, value, time), is_table=True)
        if everywhere:
            if time is not None:
                raise ValueError("time= cannot be used with everywhere=True: such a table ignores event time")
            known = self._graph.global_topics.get(topic, source.key)
            # Declarations with different key types share one copy, in which keys stay as they are written.
            self._graph.global_topics[topic] = (
                source.key if known.type == source.key.type else key_codec(bytes)
            )
            self._graph.global_fields.setdefault(topic, set()).update(field_paths(source.value.type))
            typed, as_written = source.value.row_reader(), source.value.row_reader(uses_types=False)
            read = stored_in(topic, lambda data: as_written(data) if self._graph.inherited else typed(data))
            return Table(self._graph, source, read, (topic,), everywhere=True)
        if source.key.allows_none and source.key.name != "bytes":  # As in a table of groups.
            source = self._sources[topic] = replace(source, key=with_null_key(source.key))
        inputs = (self._graph.add(source),)
        step = self._graph.stateful(
            Role.TABLE,
            "table",
            inputs,
            SourceTable,
            None,
            name="",
            value=source.value,
            version=version_text(version),
        )
        return Table(self._graph, step, stored_in(step.topic, source.value.row_reader()), (step.topic,))

    def run(
        self,
        bootstrap: str | Sequence[str] = "localhost:7101",
        *,
        until: Literal["end"] | None = None,
        finish: bool | None = None,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        accept: str | Iterable[str] = (),
    ) -> Metrics:
        """Run the application in this thread until `stop`, Ctrl-C or SIGTERM, then commit and return the
        metrics.

        With `until="end"`, it processes the records that are in the input topics now, publishes the results,
        and returns. If a signal stops it before that, it commits and raises StoppedError. If the commit of a
        stopped application fails, it logs a warning, and the next run resumes from the last commit.

        Windows that take corrections are published and kept. If any other window or a left or outer join of
        streams is open, the run needs `finish`: True publishes it for good, and False leaves the windows,
        joins and timers whose time has not come to the next run.

        A change of the program whose results would differ from those of a fresh run is refused, with a
        token. Pass that as `accept` to go on. It accepts those changes once, and no later ones.

        Raises TopologyError, ProcessingError, StateError, or the SDK's errors. If the cluster becomes
        unavailable after the start, the application waits for it. `tls` and `credentials` are the same as for
        `streamkeep.Client`.
        """
        if until not in (None, "end"):
            raise ValueError(f"until must be 'end' or None, not {until!r}")
        if finish is False and until is None:
            raise ValueError("finish=False needs until='end'; no other run closes its windows early")
        accepted = frozenset([accept] if isinstance(accept, str) else accept)
        client = Client(bootstrap, tls=tls, credentials=credentials)
        lacks_finish = until is not None and finish is None
        options = replace(
            self._options, accepted=accepted, is_bounded=bool(until), finish=finish, lacks_finish=lacks_finish
        )
        run = Run(self._graph, options, client, self._stopping, self._state)
        with self._running(self._state):
            self._metrics = run.metrics
            try:
                with (
                    self._state.running(),
                    self._stop_cause.watching(is_bounded=bool(until)) as was_signalled,
                ):
                    run.run(was_signalled, to_end=until == "end")
            finally:
                self._stopping.clear()
        return self.metrics()

    def stop(self) -> None:
        """Make `run` commit and return. Any thread may call this, even just before `run` starts."""
        self._stop_cause.note_stop()
        self._stopping.set()

    def wait_until_ready(self, timeout: Duration | None = "30s") -> None:
        """Wait until this process can answer queries: it has joined its group, restored its tasks and loaded
        its tables and foreign-key joins. Call this from a thread other than the one that calls `run`, even
        before `run` has begun.

        Raises NotReadyError if `timeout` expires or the run ends first. A timeout of None waits indefinitely,
        and "0s" checks without waiting.
        """
        timeout_s = None if timeout is None else duration_ms(timeout, "timeout") / 1_000
        if not isinstance(self._graph.queries, MemoryRun):
            self._state.wait_until_ready(timeout_s)

    def metrics(self) -> Metrics:
        """Return a copy of the metrics of the current or the last run. Any thread may call this."""
        return replace(self._metrics)

    @contextmanager
    def test(
        self, *, partitions: int | Mapping[str, int] = 1, now: Instant | None = None
    ) -> Iterator[Driver]:
        """Run the application in memory with empty state, and yield a test `Driver`.

        `partitions` is one partition count for all source topics, or a count for each topic by name. `now` is
        the simulated wall-clock time, against which `max_clock_skew` is measured. Without `now`, no timestamp
        counts as being in the future, and the results of wall-clock timers are dated from the latest record.

        Raises TopologyError for the faults that `run` would find in the program itself.
        """
        counts = {
            topic: partitions if isinstance(partitions, int) else partitions.get(topic, 1)
            for topic in self._sources
        }
        if min(counts.values(), default=1) < 1:
            raise ValueError("partitions must be at least 1")
        graph = plan(self._graph, partitions=counts)
        with refusing_together([*graph.refusals, *lateness_refusals(graph.steps), *check_outputs(graph, {})]):
            layout = Layout(graph, counts)
        # All tasks share this process, so a key that is in two partitions is always noticed.
        options = replace(self._options, accepted=frozenset(ONE_PARTITIONER + each for each in counts))
        run = MemoryRun(layout, options, END_OF_TIME if now is None else instant_ms(now))
        with closing(run), self._running(run):
            yield Driver(run, self._sources)

    def describe(self, style: Literal["text", "mermaid"] = "text") -> str:
        """Describe the application's topics, steps and state stores as a text tree or a Mermaid flowchart.
        This needs no cluster, and so omits the repartition topics that depend on a source's partition count.
        """
        if style not in ("text", "mermaid"):
            raise ValueError(f"style must be 'text' or 'mermaid', not {style!r}")
        return (as_text if style == "text" else as_mermaid)(plan(self._graph), {})

    def _source(self, topic: str, key: Any, value: Any, time: object) -> Step:
        check_topic_name(topic)
        if time is not None:
            check_function(time, "time=")
        if topic == self._options.dead_letter_topic:
            raise ValueError(f"an application cannot read its own dead-letter topic '{topic}'")
        step = Step(Role.SOURCE, "read", topic, (), key_codec(key), source_codec(value), Source, time, topic)
        self._sources[topic] = step
        self._graph.source_lines[topic] = step.declared_at
        return step

    @contextmanager
    def _running(self, queries: Queries) -> Iterator[None]:
        if self._graph.queries is not None:
            raise RuntimeError(
                f"application '{self.name}' is already running or being tested in this process"
            )
        self._graph.queries = queries
        try:
            yield
        finally:
            self._graph.queries, self._graph.inherited = None, set()
