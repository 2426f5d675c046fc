"""Decides which steps after `changes()` get a result that changed code has altered.

Such a result is no event: its row has passed before, so a step that adds records up would count it twice.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator
from itertools import takewhile

from streamkeep.streams.engine.step import ACCUMULATING, Role, Step, underlying_table


def has_foreign_key_join(table: Step) -> bool:
    """Return whether the rows of `table` come from a foreign-key join, directly or through other joins."""
    is_derived = table.role in (Role.STATELESS, Role.TABLE_JOIN)
    return table.role is Role.FOREIGN_KEY or (is_derived and any(map(has_foreign_key_join, table.inputs)))


def readers_of(step: Step, steps: Collection[Step]) -> list[Step]:
    """Return the steps that receive the output of `step`, also as the stream of a topic that it writes."""
    if step.role is Role.SINK:
        return [it for it in steps if it.role is Role.SOURCE and it.topic == step.topic and not it.is_table]
    return [each for each in steps if step in each.inputs]


def reach_of(stream: Step, steps: Collection[Step], *, has_row_keys: bool = True) -> set[Step]:
    """Return the steps after `stream` that may get an altered result.

    A `process` with the row's own key gets it, because only that can take the earlier result back. A topic or
    a buffer stores it as an ordinary record, and so gets it only if nothing after it adds records up.
    """
    reach = set()
    for step in readers_of(stream, steps):
        if step.role in ACCUMULATING:
            if step.role is Role.PROCESS and has_row_keys:
                reach.add(step)
        elif step.role in (Role.SEND, Role.ORDER, Role.SINK):
            later = set(_until_accumulated(step, steps, set()))
            if all(each.role not in ACCUMULATING for each in later):
                reach |= later
        else:
            later = reach_of(step, steps, has_row_keys=has_row_keys and step.role is not Role.REKEY)
            if later or not readers_of(step, steps):
                reach |= {step, *later}
    return reach


def left_out(changes: Step, steps: Collection[Step], reach: Collection[Step]) -> list[str]:
    """Name the outputs, final steps and accumulating steps after `changes` that are not in `reach`."""
    return [
        f"topic '{step.topic}'" if step.role is Role.SINK and step.topic else f"step '{step.label}'"
        for step in _until_accumulated(changes, steps, set())
        if step not in reach and (step.role in (*ACCUMULATING, Role.SINK) or not readers_of(step, steps))
    ]


def feeding_topics(step: Step, unless_through: Container[str] = (), *, past_maps: bool = False) -> set[str]:
    """Return the topics whose records reach a step, on paths without a step that has one of these actions.
    A table that is only looked up sends none.

    `past_maps` goes through a `records` that a `map` follows, which takes every record whatever its headers.
    """
    if step.role is Role.SOURCE:
        return {step.topic}
    if step.action in unless_through:
        return set()
    inputs = step.inputs[:1] if step.role in (Role.LOOKUP, Role.ORDER) else step.inputs
    if past_maps and step.action == "map" and inputs[0].action == "records":
        inputs = inputs[0].inputs
    return set().union(*(feeding_topics(each, unless_through, past_maps=past_maps) for each in inputs))


def paths_to_sinks(table: Step, steps: Collection[Step]) -> list[list[Step]]:
    """Return the steps between a stored table and each of its output topics, beginning with the sink."""
    sinks = (each for each in steps if each.role is Role.SINK and each.is_table)
    return [
        list(takewhile(lambda step: step is not table, sink.upstream()))
        for sink in sinks
        if underlying_table(sink.inputs[0]) is table
    ]


def _until_accumulated(step: Step, steps: Collection[Step], seen: set[Step]) -> Iterator[Step]:
    if step not in seen:
        seen.add(step)
        yield step
        for reader in () if step.role in ACCUMULATING else readers_of(step, steps):
            yield from _until_accumulated(reader, steps, seen)
