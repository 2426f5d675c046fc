"""Which tasks leave their queue's topic for a *side topic*, and in which order a worker serves its topics.

Senders write only to the queue's own topic. A worker moves on the tasks with a lower priority than the
highest, so that they hold up no others, and those with far ETAs, so that they keep no finished task on disk.
This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

Rank = tuple[int, int, str]
"""A worker serves a topic only while those with lower ranks have no task. Equal ranks take turns."""

LOWEST_PRIORITY = 9
FAR = timedelta(hours=1)
FARTHEST = timedelta(days=365)
_BANDS = {
    "--eta-days": timedelta(days=7),
    "--eta-weeks": timedelta(days=60),
    "--eta-months": FARTHEST,
}
"""A topic keeps everything from its oldest waiting task on, so it gets only tasks that wait about as long."""
_PRIORITIES = {f"--priority-{step}": step for step in range(1, LOWEST_PRIORITY + 1)}
PRIORITY_ENDINGS = tuple(_PRIORITIES)
ENDINGS = (*_BANDS, *PRIORITY_ENDINGS)
"""What a side topic adds to the name of its queue's topic, in the order of their ranks."""
_STRATEGIES = ("round_robin", "priority", "sorted")


def is_far(eta: datetime, sent: datetime) -> bool:
    return FAR < eta - sent <= FARTHEST


def ending_for_eta(eta: datetime, sent: datetime) -> str:
    assert is_far(eta, sent)
    return next(ending for ending, longest in _BANDS.items() if eta - sent <= longest)


def can_have_sides(topic: str) -> bool:
    """A side topic can be consumed as a queue of its own, and its tasks then stay in it."""
    return not topic.endswith(ENDINGS)


@dataclass(frozen=True, slots=True)
class Ordering:
    """The options `priority_steps` and `queue_order_strategy`, which mean what they do on Redis."""

    steps: tuple[int, ...] = (0, 3, 6, 9)
    strategy: str = "round_robin"

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Ordering:
        """Raises ValueError if one of the transport's options has a value that would not be honoured."""
        usual = cls()
        steps = options.get("priority_steps") or usual.steps
        is_list = isinstance(steps, list | tuple | range) and all(isinstance(each, int) for each in steps)
        if not is_list or list(steps) != sorted(steps) or steps[0] < 0:
            raise ValueError(f"priority_steps must be an ascending list such as [0, 3, 6, 9], not {steps!r}")
        strategy = options.get("queue_order_strategy") or usual.strategy
        if strategy not in _STRATEGIES:
            raise ValueError(
                f"queue_order_strategy must be one of {', '.join(_STRATEGIES)}, not {strategy!r}"
            )
        return cls(tuple(steps), strategy)

    def ending_for_priority(self, priority: Any) -> str:
        """Return "" for the highest step, which includes the tasks without a priority."""
        try:
            number = min(max(int(priority), 0), LOWEST_PRIORITY)
        except (TypeError, ValueError, OverflowError):
            number = 0
        step = min(self.steps[bisect(self.steps, number) - 1], LOWEST_PRIORITY)
        return f"--priority-{step}" if step else ""

    def rank(self, queue: str, position: int, ending: str) -> Rank:
        """`position` is the queue's place among those that the worker consumes."""
        return (
            _PRIORITIES.get(ending, 0),
            position if self.strategy == "priority" else 0,
            queue if self.strategy == "sorted" else "",
        )
