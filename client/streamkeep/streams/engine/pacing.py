"""The modes in which a task takes its input. Its owner chooses them once, with `Task.pace`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from streamkeep.streams.engine.step import Step


@dataclass(frozen=True, slots=True)
class Pacing:
    """By default, a task processes whole batches and waits for the calls of each, as in the test driver."""

    first_slice: int = sys.maxsize
    """How many records each input processes at once, until `Input.resize` adapts that."""
    defers_calls: bool = False
    """Whether `map_async` returns before its calls have finished. The task's owner must collect them."""
    resumable: Mapping[Step, Sequence[Step]] = field(default_factory=dict)
    """For each source, the `map_async` steps whose pending records count as unread, upstream ones first."""

    def __post_init__(self) -> None:
        assert self.defers_calls or not self.resumable, "only deferred calls leave records pending"


UNPACED = Pacing()
