"""Evens out a count between brokers, when an item cannot move between every two of them.

Racks may forbid a replica's move, and only a follower can take over as leader. If the busiest broker cannot
give an item to an idle one, a chain of brokers may each pass one on. When no chain is left, the counts are as
even as they can be. This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable
from itertools import pairwise

from streamctl.commands.rebalance.layout import Edit, Layout

FindMove = Callable[[int, int], Edit | None]
"""Returns an edit that passes one item from the first broker to the second, or None if none can."""


def level(layout: Layout, counts: Counter[int], find: FindMove) -> None:
    """Edit the layout until `counts`, which it keeps up to date, cannot be made more even.

    Two brokers that could not exchange an item are not tried again, although later edits may allow it. So the
    result is final only if nothing was edited.
    """
    unsettled = dict(layout.racks.members)
    blocked: set[tuple[int, int]] = set()

    def can_pass(source: int, destination: int) -> bool:
        if (source, destination) not in blocked and find(source, destination) is None:
            blocked.add((source, destination))
        return (source, destination) not in blocked

    while unsettled:
        source = max(unsettled, key=counts.__getitem__)
        idlest = min(unsettled, key=counts.__getitem__)
        if counts[source] - counts[idlest] < 2:
            return
        if (source, idlest) not in blocked and (edit := find(source, idlest)):
            layout.apply(edit)
            continue
        blocked.add((source, idlest))
        chain, reached = _chain(source, sorted(unsettled, key=counts.__getitem__), counts, can_pass)
        if not chain:
            unsettled = {each: None for each in unsettled if each not in reached}
        elif failed := _pass_along(layout, chain, find):
            blocked.add(failed)


def _chain(
    source: int, brokers: list[int], counts: Counter[int], can_pass: Callable[[int, int], bool]
) -> tuple[list[int], Iterable[int]]:
    """Search breadth first for a broker that has two fewer than `source`, and return the chain to it.

    If there is none, the chain is empty, and the brokers that were reached have nothing to give away either.
    """
    chains = {source: [source]}
    waiting = deque([source])
    while waiting:
        last = waiting.popleft()
        for each in brokers:
            if each not in chains and can_pass(last, each):
                chains[each] = [*chains[last], each]
                if counts[each] <= counts[source] - 2:
                    return chains[each], chains
                waiting.append(each)
    return [], chains


def _pass_along(layout: Layout, chain: list[int], find: FindMove) -> tuple[int, int] | None:
    """Pass an item over each link. If one link fails, undo the others and return it."""
    undo: Edit = {}
    for link in pairwise(chain):
        edit = find(*link)
        if edit is None:
            layout.apply(undo)
            return link
        undo = {**{at: layout.replicas[at] for at in edit}, **undo}
        layout.apply(edit)
    return None
