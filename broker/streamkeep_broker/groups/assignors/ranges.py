"""The range assignor (Kafka's RangeAssignor).

Each member gets a consecutive range of each topic's partitions, and the first members get the remainder.
Topics with the same partition count are assigned identically, so equal partition numbers go to the same
member.
"""

from __future__ import annotations

from streamkeep_broker.groups.assignors.work import Shares, Work


def assign_by_range(work: Work) -> Shares:
    """Give each subscriber a consecutive range of a topic's partitions, ignoring the previous assignment."""
    shares: Shares = {member: [] for member in work.members}
    for units, readers in work.kinds:
        size, more = divmod(len(units), len(readers))
        begin = 0
        for number, reader in enumerate(readers):
            end = begin + size + (number < more)
            shares[reader].extend(units[begin:end])
            begin = end
    return shares
