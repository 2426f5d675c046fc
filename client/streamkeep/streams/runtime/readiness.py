"""Tracks which local state is still incomplete, so that a query does not report an existing key as
missing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep.streams.engine.inputs import Input
from streamkeep.streams.engine.step import STATEFUL, Role
from streamkeep.streams.engine.task import TaskSpec
from streamkeep.streams.topology.layout import Layout
from streamkeep.topic_partition import TopicPartition
from streamkeep_proto.v1.groups_pb2 import MemberInfo

_SETTLE_S = 3.0
"""How long a process waits for more tasks after joining its group, before it may consider itself ready.

A task arrives only after its previous owner has released it. Until then, the process cannot tell whether that
task will be its own.
"""
_MEMBER_CHECK_S = 0.5


class Readiness:
    """Tracks which of this process's state is not yet ready for queries. A new instance is used each time the
    process joins its consumer group.
    """

    def __init__(self, layout: Layout, now_s: float) -> None:
        self.is_joining = True
        """True until the process has joined its consumer group and begun to restore all its
        assigned tasks.
        """
        self.loading_joins: set[str] = set()
        """The changelog topics of the foreign-key joins that still lack rows which their tables had."""
        self._layout = layout
        self._task_count = len(layout.tasks)
        self._partitions = {each for spec in layout.tasks for each in spec.inputs}
        self._topics = ["", *(step.topic for step in layout.graph.steps if step.role in STATEFUL)]
        """The changelog topics whose readiness is tracked, plus "" for the application as a whole."""
        self._tables = {
            step.inputs[0].topic: step.topic for step in layout.graph.steps if step.role is Role.TABLE
        }
        self._joined_s = now_s
        self._checked_s = float("-inf")
        self._is_settled = False
        self._running: Sequence[TaskSpec] = ()
        self._restoring: Sequence[TaskSpec] = ()
        self._loading: dict[TopicPartition, int | None] = {}
        """The input partitions of tables that are still being loaded for the first time.

        Each maps to the end offset that completes the load, or to None until that offset is known.
        """

    def set_tasks(self, running: Sequence[TaskSpec], restoring: Sequence[TaskSpec]) -> None:
        before = {each for spec in self._running for each in spec.inputs}
        self._loading = {
            each: self._loading.get(each)
            for spec in running
            for each in spec.inputs
            if each.topic in self._tables and (each in self._loading or each not in before)
        }
        self._running, self._restoring = running, restoring

    def note_commit(self, inputs: Mapping[TopicPartition, Input], ends: Mapping[TopicPartition, int]) -> None:
        """After a commit, mark each table partition whose initial load is complete. The load is complete once
        the task reaches the end offset that the partition had when loading began. `ends` has the current end
        offsets, where known, and `inputs` are those that were committed.
        """
        for each, first_end in list(self._loading.items()):
            end = self._loading[each] = ends.get(each) if first_end is None else first_end
            if end is not None and each in inputs and inputs[each].position >= end:
                del self._loading[each]

    def should_check_members(self, now_s: float) -> bool:
        """Return whether it is time to check again which other processes are in the consumer group."""
        due_s = max(self._joined_s + _SETTLE_S, self._checked_s + _MEMBER_CHECK_S)
        return not (self.is_joining or self._is_settled) and now_s >= due_s

    def note_members(self, others: Sequence[MemberInfo], asked_s: float) -> None:
        """Decide from the group's other members whether this process's assignment is final. It is final if
        every input partition is assigned either to this process or to a live member.

        A member counts as live only if it has sent a heartbeat since this process joined. Otherwise it may be
        a crashed process whose session has yet to expire.
        """
        self._checked_s = asked_s
        live = [each for each in others if each.silent_ms < (asked_s - self._joined_s) * 1_000]
        assigned = (each for member in live for each in member.assigned)
        elsewhere = {TopicPartition(each.topic, number) for each in assigned for number in each.partitions}
        here = {each for spec in (*self._running, *self._restoring) for each in spec.inputs}
        self._is_settled = self._partitions <= here | elsewhere

    def loading(self) -> set[TopicPartition]:
        """Return the changelog partitions of the tables that are still on their initial load, and so may have
        stale rows."""
        tables = {TopicPartition(self._tables[topic], partition) for topic, partition in self._loading}
        counts = self._layout.topic_partitions
        return tables | {TopicPartition(it, each) for it in self.loading_joins for each in range(counts[it])}

    def pending(self, now_s: float) -> dict[str, str]:
        """Return the changelog topics whose state is not ready for queries, each with the reason."""
        if self.is_joining:
            self._joined_s = now_s
        elif len(self._running) + len(self._restoring) == self._task_count:
            self._is_settled = True
        if self.is_joining or not self._is_settled:
            return dict.fromkeys(self._topics, "it is waiting for its tasks")
        pending = {self._tables[each.topic]: f"it is loading {each}" for each in self._loading}
        pending |= {
            topic: f"it is loading the join or aggregate in '{topic}'" for topic in sorted(self.loading_joins)
        }
        for spec in self._restoring:
            reason = f"it is restoring the task for {spec.inputs[0]}"
            pending |= dict.fromkeys(["", *(each.topic for each in spec.changelogs)], reason)
        return pending
