"""Runs all tasks of an application against in-memory topics, for the test driver."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Any, TypeVar

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.async_calls import AsyncCalls
from streamkeep.streams.engine.columns import group_indexes, picker
from streamkeep.streams.engine.context import Environment, Write
from streamkeep.streams.engine.inputs import Input
from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.state.latest import LatestRows
from streamkeep.streams.engine.state.store import MemoryBackend
from streamkeep.streams.engine.task import Commit, Task, TaskSpec
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.options import Options
from streamkeep.streams.placement import Placements
from streamkeep.streams.times import END_OF_TIME
from streamkeep.streams.topology.key_forms import forms_without_records
from streamkeep.streams.topology.layout import Layout
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.partitioning import KeyHashes

T = TypeVar("T")


class MemoryRun(Queries):
    """Runs all tasks of an application on in-memory topics, encoding and committing as it would with a
    cluster."""

    def __init__(self, layout: Layout, options: Options, now_ms: int = END_OF_TIME) -> None:
        self.layout = layout
        self.now_ms = now_ms
        self._wall_start_ms = END_OF_TIME if now_ms == END_OF_TIME else 0
        self._address = options.address
        self.topics: defaultdict[str, list[Write]] = defaultdict(list)
        metrics = Metrics(tasks=len(layout.tasks))
        self._async_calls = AsyncCalls(metrics)
        self._latest = {topic: LatestRows(key.canonical) for topic, key in layout.graph.global_topics.items()}
        self.global_tables = {topic: each.rows for topic, each in self._latest.items()}
        self.environment = Environment(
            options,
            layout.partitions,
            layout.topic_partitions,
            self._latest,
            lambda: self.now_ms,
            self._async_calls,
            lambda _story: None,
            metrics,
            lambda: self.now_ms - self._wall_start_ms,
            placements=Placements(forms_without_records(layout)),
        )
        self._logs: dict[TopicPartition, list[ConsumedBatch]] = {
            each: [] for spec in layout.tasks for each in spec.inputs
        }
        self._offsets = dict.fromkeys(self._logs, CommittedOffset(0))
        self._backends = {each: MemoryBackend() for spec in layout.tasks for each in spec.changelogs}
        self._inputs: dict[TopicPartition, Input] = {}
        self._hashes = KeyHashes()
        self.tasks: dict[TaskSpec, Task] = {}
        for spec in layout.tasks:
            self.start(spec)

    def start(self, spec: TaskSpec) -> None:
        """Start a task from its last commit, replacing its running instance if it has one."""
        backends = {each.topic: self._backends[each] for each in spec.changelogs}
        task = self.tasks[spec] = Task(spec, self.environment, backends, self._offsets)
        for each in task.inputs:
            self._inputs[each.topic_partition], each.has_more = each, False
            for batch in self._logs[each.topic_partition]:
                if batch.next_offset > each.fetched:
                    self._deliver(batch.split(each.fetched)[1])

    def write(self, write: Write) -> None:
        """Append records to an in-memory topic, and queue them for the tasks that read it. Records with
        neither a key nor a partition go to partition 0.
        """
        self.topics[write.topic].append(write)
        keys = write.keys or [None] * len(write.values)
        if (table := self._latest.get(write.topic)) is not None:
            records = zip(keys, write.values, write.times or [0] * len(keys), strict=True)
            headers = dict(enumerate(write.headers or ()))
            table.apply(write.partition or 0, self.layout.topic_partitions[write.topic], records, headers)
        if (write.topic, 0) not in self._logs:
            return
        if write.partition is not None:
            self._append(write, write.partition, lambda column: column)
            return
        count = self.layout.topic_partitions[write.topic]
        chosen = (0 if key is None else self._hashes[key] % count for key in keys)
        for partition, indexes in group_indexes(chosen).items():
            self._append(write, partition, picker(indexes))

    def commit(self, task: Task) -> bool:
        """Commit a task's output, state and offsets. Return False if there was nothing to commit."""
        commit = Commit()
        task.prepare(commit)
        self._offsets |= commit.offsets
        for change in commit.state:
            change.apply(0)
        for write in commit.writes:
            self.write(write)
        self.environment.metrics.commits += bool(commit.offsets)
        return bool(commit.offsets)

    def settle(self) -> None:
        """Process records and commit, until no task has any input left."""
        is_busy = True
        while is_busy:
            is_busy = False
            for task in self.tasks.values():
                while task.step():
                    pass
                is_busy |= self.commit(task)

    def note_time(self, time: int) -> None:
        """In a test without a start time, keep the results of wall-clock timers from being dated before
        `time`. The timers still count only the time that `advance_clock` adds.
        """
        environment = self.environment
        if self._wall_start_ms:
            environment.wall_shift_ms = max(environment.wall_shift_ms, time - environment.wall_clock_ms())

    def advance_clock(self, by_ms: int) -> None:
        """Advance the wall clock, and fire each wall-clock timer at its own time."""
        end_ms = self.now_ms + by_ms
        while True:
            times = (each.wall_timers.earliest() for task in self.tasks.values() for each in task.processes)
            due_ms = min((each + self._wall_start_ms for each in times if each is not None), default=None)
            if due_ms is None or due_ms > end_ms:
                break
            self.now_ms = max(self.now_ms, due_ms)
            for task in self.tasks.values():
                task.fire_wall_timers()
            self.settle()
        self.now_ms = end_ms

    def finish(self) -> None:
        """Process all remaining records, then close all windows and fire pending timers."""
        self.settle()
        for step in self.layout.finishing_order():
            for task in self.tasks.values():
                task.finish(step)
            self.settle()

    def query(self, _topic: str, _key: bytes, find: Callable[[Collection[Task]], T | None]) -> T | None:
        return find(self.tasks.values())

    def scan(
        self, _topics: Sequence[str], _partition: int | None, copy: Callable[[Collection[Task]], T]
    ) -> T:
        return copy(self.tasks.values())

    def partition_count(self, topic: str) -> int:
        return self.layout.topic_partitions[topic]

    def hash_of(self, topic: str, key: bytes) -> int:
        return self.environment.placements.hashes(topic)[key]

    def addresses(self, _topic: str, partitions: Sequence[int]) -> list[str]:
        assert self._address is not None, "the caller has checked that there is an address"
        return [self._address] * len(partitions)

    def close(self) -> None:
        self._async_calls.close()

    def _append(self, write: Write, partition: int, pick: Callable[[Sequence[Any]], Sequence[Any]]) -> None:
        topic_partition = TopicPartition(write.topic, partition)
        log, values = self._logs[topic_partition], pick(write.values)
        start = log[-1].next_offset if log else 0
        batch = ConsumedBatch[bytes, bytes](
            topic_partition,
            offsets=range(start, start + len(values)),
            timestamps_ms=pick(write.times) if write.times else [0] * len(values),
            keys=pick(write.keys) if write.keys else None,
            values=values,
            headers=dict(enumerate(pick(write.headers))) if write.headers else {},
            leader_epoch=0,
            next_offset=start + len(values),
            size_bytes=0,
        )
        log.append(batch)
        self._deliver(batch)

    def _deliver(self, batch: ConsumedBatch) -> None:
        reader = self._inputs[batch.topic_partition]
        reader.add(batch)
        reader.fetched = batch.next_offset
