"""Partition assignors, one per module, selected by name. This package performs no I/O."""

from collections.abc import Callable, Mapping

from streamkeep_broker.groups.assignors.ranges import assign_by_range
from streamkeep_broker.groups.assignors.round_robin import assign_by_round_robin
from streamkeep_broker.groups.assignors.sticky import assign_sticky
from streamkeep_broker.groups.assignors.work import Shares, Unit, UnitKind, Work

STICKY = "sticky"

ASSIGNORS: Mapping[str, Callable[[Work], Shares]] = {
    STICKY: assign_sticky,
    "range": assign_by_range,
    "round-robin": assign_by_round_robin,
}

__all__ = ["ASSIGNORS", "STICKY", "Shares", "Unit", "UnitKind", "Work"]
