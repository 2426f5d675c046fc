"""The input and output types of assignors."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

Unit = tuple[tuple[bytes, int], ...]
"""The unit of assignment: one partition, or the equally numbered partitions of co-partitioned topics."""


class UnitKind(NamedTuple):
    """A topic as an assignor sees it: its partitions, in order, and its subscribers.

    Co-partitioned topics count as one topic.
    """

    units: tuple[Unit, ...]
    readers: tuple[str, ...]
    """The ids of the members that subscribe to this topic, in the order of `Work.members`. Never empty."""


@dataclass(frozen=True, slots=True)
class Work:
    """An assignor's input: a group's members, and the partitions to distribute among them."""

    members: tuple[str, ...]
    """Member ids, in assignment order."""
    kinds: tuple[UnitKind, ...]
    """The partitions to assign, with one entry per topic or set of co-partitioned topics, sorted by name."""
    owners: Mapping[tuple[bytes, int], str] = field(default_factory=dict)
    """The member to which each partition was previously assigned. That member may have left the group."""
    racks: Mapping[str, str] = field(default_factory=dict)
    """The rack of each member that specified one."""
    replica_racks: Mapping[Unit, frozenset[str]] = field(default_factory=dict)
    """The racks that have a replica of each partition. Empty if no member specified a rack."""


Shares = dict[str, list[Unit]]
"""The partitions assigned to each member. Every member has an entry."""
