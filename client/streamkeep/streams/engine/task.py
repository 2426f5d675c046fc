"""A task, which runs the operators of one sub-topology for one partition number, as in Kafka Streams."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.compared_text import watch_comparisons
from streamkeep.streams.engine.context import Context, Environment, Phase, Write
from streamkeep.streams.engine.fill_work import Code, Work, short_name
from streamkeep.streams.engine.inputs import Input, Source
from streamkeep.streams.engine.joins import GlobalLookup, TableLookup
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.offset_metadata import (
    OffsetMetadata,
    has_skipped_rows,
    metadata_of,
    with_metadata,
)
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.pacing import UNPACED, Pacing
from streamkeep.streams.engine.processes import ProcessOperator
from streamkeep.streams.engine.state.store import Backend, Changes
from streamkeep.streams.engine.stateless import MapBatches, WithoutLeadIn
from streamkeep.streams.engine.step import READING, STATEFUL, Role, Step
from streamkeep.streams.engine.tables import TableJoin
from streamkeep.streams.engine.windows.retained import RetainedWindows
from streamkeep.streams.engine.windows.rollup import Rollup
from streamkeep.streams.engine.windows.windowing import FixedWindows, Kept, WindowOperator
from streamkeep.streams.errors import StateError
from streamkeep.streams.losses import has_failures
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep.topic_partition import TopicPartition

T = TypeVar("T")


@dataclass(frozen=True, eq=False, slots=True)
class TaskSpec:
    """Identifies a task by its steps, in topological order, and its partition number."""

    steps: tuple[Step, ...]
    partition: int

    @property
    def inputs(self) -> list[TopicPartition]:
        return [TopicPartition(step.topic, self.partition) for step in self.steps if step.role in READING]

    @property
    def changelogs(self) -> list[TopicPartition]:
        return [TopicPartition(step.topic, self.partition) for step in self.steps if step.role in STATEFUL]


class StateChange(NamedTuple):
    changelog: TopicPartition
    backend: Backend
    changes: Changes
    retained: RetainedWindows | None = None

    def apply(self, offset: int) -> None:
        """Apply the changes to the local store after a successful commit. `offset` is the changelog offset
        after them."""
        self.backend.write(self.changes, offset)
        if self.retained is not None:
            self.retained.index(self.changes)

    def as_write(self) -> Write:
        topic, partition = self.changelog
        return Write(topic, list(self.changes), list(self.changes.values()), partition=partition)


@dataclass(slots=True)
class Commit:
    """The output records, state changes and offsets to commit atomically. After a successful commit, the
    state changes are applied to the local stores. After a failed one, the tasks that contributed must be
    discarded.
    """

    writes: list[Write] = field(default_factory=list)
    state: list[StateChange] = field(default_factory=list)
    offsets: dict[TopicPartition, CommittedOffset] = field(default_factory=dict)


class Task:
    """Runs a sub-topology for one partition number, like a Kafka Streams task.

    It starts from restored state stores (`backends`, by changelog topic) and the `offsets` of its input
    partitions. `is_committed=False` says that the consumer group does not have those offsets yet, so the next
    commit must include them.
    """

    def __init__(
        self,
        spec: TaskSpec,
        environment: Environment,
        backends: Mapping[str, Backend],
        offsets: Mapping[TopicPartition, CommittedOffset],
        *,
        is_committed: bool = True,
    ) -> None:
        self.context = Context(environment, spec.partition, backends)
        self.operators = _connect(spec.steps, self.context)
        self.inputs = _inputs_in_order(self.operators.values())
        """The task's input partitions, with those of tables first.

        When event times are equal, the inputs are processed in this order.
        """
        self.sources = _of_class(Source, self.inputs)
        self._stateful = [each for each in self.operators.values() if isinstance(each, StatefulOperator)]
        self.retained = {each.step.topic: each for each in _of_class(RetainedWindows, self._stateful)}
        self.processes = _of_class(ProcessOperator, self._stateful)
        self._windows = _of_class(FixedWindows, self._stateful)
        self.interleaves = any(step.role in (Role.MERGE, Role.TABLE_JOIN) for step in spec.steps)
        self._concatenate_batches_for_calls(spec.steps)
        self._lookups = _of_class(TableLookup, self._stateful)
        self._globals = _of_class(GlobalLookup, self.operators.values())
        self._joins: list[TableLookup | GlobalLookup] = [*self._lookups, *self._globals]
        self._mark_looked_up_joins()
        self.resumed: dict[Step, OffsetMetadata] = {}
        """The metadata of the offset at which each input has started."""
        self.table_types: Mapping[str, str] = {}
        """As in `FillPlan`."""
        self.awaits_groups = False
        """Whether rows have failed as the task was filled, perhaps only because their groups are outdated."""
        self._program = OffsetMetadata()
        self._resume(offsets)
        self._is_bounded = environment.options.is_bounded
        # Even an idle task records that the kind of run has changed.
        is_same_kind = all(each.is_bounded == self._is_bounded for each in self.resumed.values())
        self._committed = self._progress() if is_committed and is_same_kind else []
        self._has_results = False

    def _concatenate_batches_for_calls(self, steps: Sequence[Step]) -> None:
        """`map_async` and `map_batches` work on one batch at a time, so their sources join small ones."""
        for step in steps:
            if step.operator in (MapAsync, MapBatches):
                feeding = set(step.upstream(within_task=True))
                for source in self.sources:
                    source.concatenates_batches |= source.step in feeding

    def _mark_looked_up_joins(self) -> None:
        """Tell each join of tables whether a stream looks up its results."""
        for lookup in self._lookups:
            for step in lookup.table_steps:
                if isinstance(operator := self.operators[step], TableJoin):
                    operator.is_looked_up = True

    def pace(self, pacing: Pacing) -> None:
        """Choose how the task takes its input, once it has been filled."""
        assert self.context.pacing is UNPACED, "a task has only one owner that paces it"
        self.context.pacing = pacing
        for each in self.inputs:
            each.limit = pacing.first_slice
        for source in self.sources:
            resumable = (self.operators[step] for step in pacing.resumable.get(source.step, ()))
            source.calling = [each for each in resumable if isinstance(each, MapAsync)]

    def step(self) -> bool:
        """Process the next queued records, choosing the input partition by event time, and return True. The
        table side of a stream-table join is read first.

        Return False, without processing, if nothing is queued or if an input has unfetched records that might
        be earlier.
        """
        assert self.context.phase is Phase.RUNNING, "a task reads no input until it has been filled"
        ready = [each for each in self.inputs if each.queue]
        if not ready or any(each.has_more and not each.queue for each in self.inputs):
            return False
        ready = self._tables_to_read_first(ready) or ready
        if len(ready) == 1:
            ready[0].process(END_OF_TIME)
        elif self.interleaves:
            (_, first), (time, second), *_ = sorted((each.span()[0], rank) for rank, each in enumerate(ready))
            ready[first].process(time if first < second else time - 1)
        else:
            # Joins with a stream need only that the table is not behind, so batches can stay whole.
            min(ready, key=lambda each: each.span()[0 if each.step.is_table else 1]).process(END_OF_TIME)
        return True

    @contextmanager
    def filling(self) -> Iterator[None]:
        """Put the task into the filling phase. If the block fails, the task stays there and cannot run."""
        assert self.context.pacing is UNPACED, "filling must wait for its calls"
        self.context.phase = Phase.FILLING
        yield
        self.context.phase = Phase.RUNNING

    def set_digests(self, digests: list[str], code: dict[str, Code], work: dict[str, Work]) -> None:
        """Have the next commit record these fields of `OffsetMetadata`, even if the task is idle."""
        was_filling, self._program = self._program.work, OffsetMetadata(digests=digests, code=code, work=work)
        if was_filling or any((each.digests, each.code) != (digests, code) for each in self.resumed.values()):
            self._committed = []

    def fire_wall_timers(self) -> None:
        for each in self.processes:
            each.on_wall_clock()

    def finish(self, step: Step) -> None:
        """Make a step's operator emit the results that are still waiting for event time, such as open
        windows. Call this only after the step's input has ended in all tasks.
        """
        if step in self.operators:
            self.operators[step].finish()

    def take_results(self) -> list[Write]:
        """Return and clear the records produced for output topics and the dead-letter topic since the last
        call.
        """
        results, self.context.results = self.context.results, []
        self._has_results |= bool(results)
        return results

    def prepare(self, commit: Commit) -> None:
        """Add the task's output, state changes and offsets since the last commit to `commit`."""
        state = list(self._flush())
        writes = self.take_results() + self.context.internal
        progress = self._progress()
        if state or writes or self._has_results or progress != self._committed:
            commit.writes += writes
            commit.state += state
            commit.offsets |= self._offsets()
        self.context.internal, self._committed, self._has_results = [], progress, False

    def close(self) -> None:
        for backend in self.context.backends.values():
            backend.close()

    def _tables_to_read_first(self, ready: list[Input]) -> list[Input]:
        """Return the inputs in `ready` that feed the table side of a stream-table join. They are processed
        before any stream, because the row that a stream record needs may be anywhere in the table's topic.

        Reading ahead makes a join keep more old versions of rows. Once those reach their size limit, return
        an empty list, so that the streams can catch up.
        """
        if any(each.is_full() for each in self._lookups):
            return []
        return [each for each in ready if any(each.step in lookup.table_steps for lookup in self._lookups)]

    def _progress(self) -> list[int]:
        early = [each.has_missed for each in self._joins] + [each.seen[0] for each in self._globals]
        return [*(it.position for it in self.inputs), *(it.time_at_position for it in self.sources), *early]

    def _flush(self) -> Iterator[StateChange]:
        for step, operator in self.operators.items():
            try:
                operator.flush()
                if isinstance(operator, StatefulOperator) and (changes := operator.store.take_changes()):
                    if isinstance(operator, FixedWindows):
                        operator.weigh(changes)
                    changelog = TopicPartition(step.topic, self.context.partition)
                    yield StateChange(
                        changelog, operator.store.backend, changes, self.retained.get(step.topic)
                    )
            except StateError as error:
                raise StateError(f"in step '{step.name}', {error.message}", advice=error.advice) from error

    def _offsets(self) -> dict[TopicPartition, CommittedOffset]:
        steps = {each.step.name: each.frontier.time for each in self._stateful if each.step.uses_time}
        corrected = {each.step.name: each for each in self._windows if each.window.lateness_ms}
        kept = {name: each.kept() for name, each in corrected.items()}
        recorded = {
            name: it.frontier.recorded for name, it in corrected.items() if it.frontier.recorded < steps[name]
        }
        retries = sorted(map(short_name, self.context.retries))
        program = self._with_joins(self._program)
        offsets = {}
        for each in self.inputs:
            progress = replace(program, steps=steps, kept=kept, retries=retries, recorded=recorded)
            progress.is_bounded = self._is_bounded
            if each is self.inputs[0]:
                progress.losses = self.context.losses
            if isinstance(each, Source):
                progress.time, progress.silent_ms = each.time_at_position, each.silent_ms
                progress.lead_in_end = each.lead_in_end if each.position < each.lead_in_end else 0
                progress.skipped_by, progress.first_copy = self._skipped_by(each), each.first_copy
            offsets[each.topic_partition] = with_metadata(each.position, progress)
        return offsets

    def _with_joins(self, metadata: OffsetMetadata) -> OffsetMetadata:
        return replace(
            metadata,
            watermark_dated=max((each.watermark_dated for each in self._lookups), default=None),
            early=[short_name(each.step.topic) for each in self._joins if each.has_missed],
            seen={short_name(each.step.topic): each.seen for each in self._globals if each.has_missed},
        )

    def _skipped_by(self, source: Source) -> str | None:
        if not source.step.is_table:
            return None
        if source.has_skipped:
            return self.table_types.get(source.step.topic, "unknown")
        return "" if has_failures(self.context.losses) else None

    def _resume(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        for each in self.inputs:
            committed = offsets[each.topic_partition]
            progress = metadata_of(committed)
            each.fetched = committed.offset
            self.context.losses |= progress.losses
            self.resumed[each.step] = progress
            if isinstance(each, Source):
                each.time, each.silent_ms = progress.time, progress.silent_ms
                each.lead_in_end, each.first_copy = progress.lead_in_end, progress.first_copy
                self.context.resumed_time = max(self.context.resumed_time, progress.time)
            for operator in self._stateful:
                operator.frontier.time = max(
                    operator.frontier.time, progress.steps.get(operator.step.name, NO_TIME)
                )
            for windows in self._windows:
                windows.frontier.recorded = max(
                    windows.frontier.recorded, progress.records_time(windows.step.name)
                )
        for source in self.sources:
            source.has_skipped = has_skipped_rows(self.resumed[source.step], self.resumed.values())
        for windows in self._windows:
            windows.committed = _last_kept(windows.step.name, self.resumed.values())
        self._resume_joins(self.resumed[self.inputs[0].step])
        for operator in self._stateful:
            operator.resume()

    def _resume_joins(self, first: OffsetMetadata) -> None:
        for lookup in self._lookups:
            times = [lookup.frontier.time, *(each.time for each in self.sources if each.step.is_table)]
            lookup.watermark_dated = max(times) if first.watermark_dated is None else first.watermark_dated
        for join in self._joins:
            join.has_missed = short_name(join.step.topic) in first.early
        for join in self._globals:
            join.seen = first.seen.get(short_name(join.step.topic), join.seen)


def _of_class(kind: type[T], operators: Iterable[Operator]) -> list[T]:
    return [each for each in operators if isinstance(each, kind)]


def _last_kept(step: str, inputs: Iterable[OffsetMetadata]) -> Kept | None:
    """Return what a window step kept at the last commit. An input that the program did not read for a while
    has the metadata of an earlier one.
    """
    known = [each for each in inputs if step in each.steps]
    time = max((each.steps[step] for each in known), default=NO_TIME)
    kept = [each.kept.get(step) for each in known if each.steps[step] == time]
    return None if None in kept else max(filter(None, kept), default=None)


def _inputs_in_order(operators: Iterable[Operator]) -> list[Input]:
    inputs = [each for each in operators if isinstance(each, Input)]
    return sorted(inputs, key=lambda each: (not each.step.is_table, each.step.topic))


def _connect(steps: Sequence[Step], context: Context) -> dict[Step, Operator]:
    operators: dict[Step, Operator] = context.operators
    for step in steps:
        operator = operators[step] = step.operator(step, context)
        if step.role is Role.LATE:
            window = operators[step.inputs[0]]
            assert isinstance(window, WindowOperator), "only windows have late records"
            window.late = operator
        elif step.role is not Role.RECEIVE:
            for side, source in enumerate(step.inputs):
                if source in operators:  # A merged topic may have fewer partitions than the others.
                    is_off_path = context.environment.lead_in.ends_between(source, step)
                    operators[source].outputs.append(
                        (WithoutLeadIn(operator) if is_off_path else operator, side)
                    )
        if isinstance(operator, Rollup):
            operator.follow(operators)
    watch_comparisons(operators, context)
    return operators
