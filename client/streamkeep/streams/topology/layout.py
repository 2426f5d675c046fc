"""Derives the partition counts and the tasks of a topology from the topics in the cluster."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter

from streamkeep.streams.engine.key_checks import MOVED_ROWS
from streamkeep.streams.engine.step import READING, STATEFUL, TIMED, Role, Step
from streamkeep.streams.engine.task import TaskSpec
from streamkeep.streams.errors import Refusal
from streamkeep.streams.refusals import refuse
from streamkeep.streams.topology.graph import Graph


class Layout:
    """Computes the partition counts and the tasks of a topology.

    `existing` has the partition counts of the topics that already exist. Raises TopologyError if a source
    topic is missing, if joined topics have different partition counts, or if a changelog's count differs from
    that of its step's input.
    """

    def __init__(self, graph: Graph, existing: Mapping[str, int]) -> None:
        self.graph = graph
        self.external = external_topics(graph)
        """The source topics that the application does not write itself."""
        self.topic_partitions = dict(existing)
        """The partition count of each topic, including those still to be created."""
        self.partitions: dict[Step, int] = {}
        """The number of tasks that run each step."""
        refuse(self._missing_sources())
        default = max((existing[topic] for topic in self.external), default=1)
        self.copartitioned = _merge_overlapping(
            _read_by(step) for step in graph.steps if step.role in STATEFUL | READING
        )
        """Groups of input topics in which equal keys must have the same partition."""
        refuse(each for topics in self.copartitioned for each in self._copartition(topics, default))
        refuse(each for step in graph.steps for each in self._size(step))
        self.tied = _merge_overlapping(map(_read_by, graph.steps))
        """Groups of input topics that are read together: one task reads the same partition number of each."""
        self.tasks = [spec for topics in self.tied for spec in self._tasks(topics)]

    def finishing_order(self) -> list[Step]:
        """Return the steps that hold back results until event time advances, such as windows, with upstream
        steps first. At the end of the input, they must emit their remaining results in this order.
        """
        return [step for step in self.in_flow_order() if step.role in TIMED]

    def in_flow_order(self) -> list[Step]:
        """Return the steps in topological order, including dependencies through topics that the application
        both writes and reads."""
        steps = self.graph.steps
        feeding = {step: self.feeding(step) for step in steps}
        with suppress(CycleError):  # A topology with a cycle keeps the order of declaration.
            steps = list(TopologicalSorter(feeding).static_order())
        return steps

    def feeding(self, step: Step) -> list[Step]:
        """Return a step's inputs or, for a source, the steps that write its topic."""
        if step.role is not Role.SOURCE:
            return list(step.inputs)
        return [each for each in self.graph.steps if each.role is Role.SINK and each.topic == step.topic]

    def _missing_sources(self) -> Iterator[Refusal]:
        sources = {each.topic: each for each in self.graph.steps if each.role is Role.SOURCE}
        for topic in [*self.external, *self.graph.global_topics]:
            if topic not in self.topic_partitions and topic not in self.graph.output_topics:
                # With the default policy, retention would delete a table's unchanged rows.
                is_stream = topic in sources and not sources[topic].is_table
                settings = "" if is_stream else " --set cleanup_policy=compact"
                yield Refusal(
                    f"application '{self.graph.app}' reads topic '{topic}', which does not exist",
                    f"Create it: streamctl topic create {topic}{settings}",
                    self.graph.source_lines[topic],
                )

    def _copartition(self, topics: list[str], default: int) -> Iterator[Refusal]:
        known = {topic: self.topic_partitions[topic] for topic in topics if topic in self.topic_partitions}
        count = max(known.values(), default=default)
        self.topic_partitions |= dict.fromkeys(topics, count)
        if len(set(known.values())) <= 1:
            return
        counts = ", ".join(f"'{topic}' has {each}" for topic, each in known.items())
        smallest = min(known, key=known.__getitem__)
        keyed = {step.topic for step in self.graph.steps if step.role is Role.RECEIVE}
        stateful = (each for each in self.graph.steps if each.role in STATEFUL)
        join = next(each for each in stateful if smallest in _read_by(each) and len(_read_by(each)) > 1)
        if len({each for topic, each in known.items() if topic not in keyed}) <= 1:
            yield Refusal(
                f"a repartition topic needs the same number of partitions as what it joins, but {counts}",
                self._reset_advice(topics),
                join.declared_at,
            )
        else:
            yield Refusal(
                f"topics that are joined need the same number of partitions, but {counts}",
                "Put a key_by before the join, read the table with "
                f"everywhere=True (a full copy in every process), or, while '{smallest}' is still empty: "
                f"streamctl topic add-partitions {smallest} {count}\n{self._table_advice(topics)}".rstrip(),
                join.declared_at,
            )

    def _reset_advice(self, topics: Container[str]) -> str:
        reset = f"Drop the state and start over: streamctl streams reset {self.graph.app}"
        return self._table_advice(topics) + reset

    def _table_advice(self, topics: Container[str]) -> str:
        tables = (each for each in self.graph.steps if each.role is Role.SOURCE and each.is_table)
        return f"{MOVED_ROWS} " if any(each.topic in topics for each in tables) else ""

    def _size(self, step: Step) -> Iterator[Refusal]:
        count = self.partitions[step] = max(self.topic_partitions[topic] for topic in _read_by(step))
        if step.topic:
            self.topic_partitions.setdefault(step.topic, count)
        if step.role in STATEFUL and self.topic_partitions[step.topic] != count:
            yield Refusal(
                f"the state of step '{step.name}' has {self.topic_partitions[step.topic]} partitions, "
                f"but its input now has {count}, so keys have moved",
                self._reset_advice(_read_by(step)),
                step.declared_at,
            )

    def _tasks(self, topics: list[str]) -> list[TaskSpec]:
        steps = [step for step in self.graph.steps if not _read_by(step).isdisjoint(topics)]
        return [
            TaskSpec(tuple(step for step in steps if number < self.partitions[step]), number)
            for number in range(max(self.partitions[step] for step in steps))
        ]


def external_topics(graph: Graph) -> list[str]:
    written = graph.output_topics
    return [step.topic for step in graph.steps if step.role is Role.SOURCE and step.topic not in written]


def _read_by(step: Step) -> set[str]:
    return {each.topic for each in step.upstream(within_task=True) if each.role in READING}


def _merge_overlapping(sets: Iterable[set[str]]) -> list[list[str]]:
    """Merge the sets that overlap, and return the resulting groups as sorted lists."""
    groups: list[set[str]] = []
    for each in sets:
        touched = [group for group in groups if group & each]
        groups = [group for group in groups if not group & each] + [each.union(*touched)]
    return sorted(map(sorted, groups))
