"""The lead-in of a reset to a time: the earlier records that are read only to rebuild the open windows.

They carry a header, which survives repartition topics and buffers. They are dropped wherever they would leave
the path to those windows, so no other step or output sees them again.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from streamkeep.streams.engine.step import Role, Step

HEADER = ("streamkeep.lead-in", b"")


class Rebuilt(NamedTuple):
    """The windows of one step that the lead-in rebuilds."""

    first_start: int
    closed: Mapping[int, int]
    """The event time that each task had reached before the reset. It is empty if the step's results are
    needed only by later windows.
    """

    def was_open(self, partition: int, closing_time: int) -> bool:
        return bool(self.closed) and closing_time > self.closed.get(partition, min(self.closed.values()))


@dataclass(frozen=True, slots=True)
class LeadIn:
    starts: Mapping[str, int] = field(default_factory=dict)
    """The timestamp at which it begins in each topic."""
    path: Set[Step] = frozenset()
    """The steps that it passes."""
    windows: Mapping[Step, Rebuilt] = field(default_factory=dict)

    def ends_between(self, source: Step, reader: Step) -> bool:
        has_lead_in = source in self.path or (source.role is Role.LATE and source.inputs[0] in self.path)
        return has_lead_in and reader not in self.path
