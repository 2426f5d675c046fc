"""Moves tasks from a queue's topic to its side topics, which `sides.py` explains.

A move stores a copy, and then acknowledges the original. The copy's key is the original's id, so a worker
that gets the original again can tell whether its predecessor had got that far.
"""

from __future__ import annotations

import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import NamedTuple

from kombu.exceptions import OperationalError

from streamkeep.errors import StreamkeepError
from streamkeep_celery import envelopes, sides
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.errors import RefusedError
from streamkeep_celery.tasks import Outcome, Task, store_outcomes
from streamkeep_celery.topics import LARGE_BYTES

ALMOST_DUE = timedelta(minutes=1)
"""A task that is due this soon waits in Celery. So does one that has slept, whatever the clocks say."""
REFUSAL_LASTS_S = 60.0

_logger = logging.getLogger(__name__)


class Sorted(NamedTuple):
    staying: list[Task]
    last_offsets: dict[str, int]
    """The offset of the last copy that is due at once, by the ending of its topic."""


class Mover:
    """Sorts the tasks of one queue. `join` makes the caller a worker of the side topic with that ending."""

    def __init__(
        self, cluster: Cluster, topic: str, ordering: sides.Ordering, join: Callable[[str], object]
    ) -> None:
        self._cluster, self._topic, self._ordering, self._join = cluster, topic, ordering, join
        self._usual_ending = ordering.ending_for_priority(0)
        self._refused_until_s: dict[str, float] = {}

    def sort(self, tasks: list[Task]) -> Sorted:
        outcomes = self._finish_earlier_moves([task for task in tasks if task.job.delivery_count > 1])
        last_offsets = {}
        for ending, group in self._moves([task for task in tasks if task not in outcomes]):
            try:
                if (offset := self._copy(group, ending)) is not None:
                    last_offsets[ending] = offset
                outcomes |= {task: "ack" if task.job.is_confirmed else "retry" for task in group}
            except (StreamkeepError, OperationalError, ValueError) as error:
                if not self._is_refusal(ending, error):
                    outcomes |= dict.fromkeys(group, "retry")  # The next attempt looks for the copies.
        store_outcomes([(outcome, task) for task, outcome in outcomes.items()])
        return Sorted([task for task in tasks if task not in outcomes], last_offsets)

    def _moves(self, tasks: list[Task]) -> list[tuple[str, list[Task]]]:
        """Return the tasks of each write of copies, with the ending of its topic."""
        leaving: defaultdict[str, list[Task]] = defaultdict(list)
        for task in tasks:
            if (ending := self._destination(task)) is not None:
                leaving[ending].append(task)
        return [(ending, part) for ending, each in leaving.items() for part in _parts(each)]

    def _finish_earlier_moves(self, tasks: list[Task]) -> dict[Task, Outcome]:
        """Return the outcomes of the tasks that have a copy already, or of which that is unknown.

        Their earlier worker may have moved tasks that this one would move elsewhere, or not at all.
        """
        suspects: defaultdict[str, list[Task]] = defaultdict(list)
        for task in tasks:
            for ending in self._possible_endings(task):
                suspects[ending].append(task)
        if not suspects:
            return {}
        topics = self._cluster.topics
        outcomes: dict[Task, Outcome] = {}
        try:
            existing = ["", *topics.sides([self._topic])[self._topic]]
        except StreamkeepError as error:
            _logger.warning("cannot look for copies of tasks of '%s', will retry: %s", self._topic, error)
            return {task: "retry" for group in suspects.values() for task in group}
        for ending in filter(suspects.__contains__, existing):
            by_key = {task.job.id.encode(): task for task in suspects[ending]}
            since_ms = min(task.job.timestamp_ms for task in by_key.values())
            try:
                found = topics.find_keys(self._topic + ending, set(by_key), since_ms=since_ms)
                outcomes |= {by_key[key]: "ack" for key in found}
            except StreamkeepError as error:
                if not self._is_refusal(ending, error):
                    outcomes |= {task: "retry" for task in by_key.values() if task not in outcomes}
        return outcomes

    def _possible_endings(self, task: Task) -> list[str]:
        """Return the endings of the topics to which any worker may have copied the task."""
        has_priority = self._usual_ending or task.envelope["properties"].get("priority")
        endings = list(sides.PRIORITY_ENDINGS) if has_priority else []
        eta = envelopes.eta_of(task.envelope) if task.name else None
        if eta is not None and sides.is_far(eta, _sent(task)):
            endings.append(sides.ending_for_eta(eta, _sent(task)))
        return [*endings, ""] if _far_eta(task) is not None else endings

    def _destination(self, task: Task) -> str | None:
        """Return the ending of the topic that gets a copy of the task, or None if it is to run from here."""
        if task.revoked_id is None and (eta := _far_eta(task)) is not None:
            ending = sides.ending_for_eta(eta, _sent(task))
            # In its own topic, a copy with a due time at least takes no worker's memory.
            return next((each for each in (ending, "") if self._is_open(each)), None)
        priority = task.envelope["properties"].get("priority")
        ending = self._ordering.ending_for_priority(priority) if priority else self._usual_ending
        return ending if ending and self._is_open(ending) else None

    def _is_open(self, ending: str) -> bool:
        if time.monotonic() < self._refused_until_s.get(ending, float("-inf")):
            return False
        if not ending:
            return True
        crew = self._cluster.workforce.of(self._topic)
        return crew is not None and not crew.has_older and sides.can_have_sides(self._topic)

    def _copy(self, tasks: list[Task], ending: str) -> int | None:
        """Store the copies. Returns the last one's offset if that is due at once."""
        topics, topic = self._cluster.topics, self._topic + ending
        if ending:
            self._join(ending)  # No task may go where this worker cannot follow.
        if not (tasks := [task for task in tasks if task.job.is_confirmed]):
            return None
        due = [_far_eta(task) for task in tasks]
        offset = topics.store_copies(topic, [task.job for task in tasks], due)
        return None if any(due) else offset

    def _is_refusal(self, ending: str, error: Exception) -> bool:
        """Log why no copies were confirmed, and return whether it is sure that trying again will not help."""
        topic = self._topic + ending
        if isinstance(error, RefusedError | ValueError) or not getattr(error, "retriable", True):
            self._refused_until_s[ending] = time.monotonic() + REFUSAL_LASTS_S
            _logger.error(
                "tasks cannot wait in '%s', so this worker takes them out of turn: %s", topic, error
            )
            return True
        _logger.warning("tasks could not be moved to '%s', and will be tried again: %s", topic, error)
        return False


def _parts(tasks: list[Task]) -> Iterator[list[Task]]:
    """Give each large task a write of its own. Its refusal then leaves no doubt about the others."""
    for is_large, run in groupby(tasks, lambda task: len(task.job.value or b"") > LARGE_BYTES):
        part = list(run)
        yield from [[each] for each in part] if is_large else [part]


def _sent(task: Task) -> datetime:
    return datetime.fromtimestamp(task.job.timestamp_ms / 1_000, UTC)


def _far_eta(task: Task) -> datetime | None:
    if not task.name or (eta := envelopes.eta_of(task.envelope)) is None:
        return None
    return eta if sides.is_far(eta, _sent(task)) and eta - datetime.now(UTC) > ALMOST_DUE else None
