"""Decides what an application reads and emits after it was reset to a time."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep.streams.engine.lead_in import LeadIn, Rebuilt
from streamkeep.streams.engine.stateless import WithHeaders
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep.streams.topology.about import About, Reprocessing
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.windows import WindowSpec, local_day

_KEEP_HEADERS = frozenset(
    {Role.STATELESS, Role.REKEY, Role.MERGE, Role.LATE, Role.ORDER, Role.LOOKUP, Role.SEND, Role.RECEIVE}
)


def incomplete_steps(about: About) -> list[str]:
    """Return the steps whose state would lack the earlier records. Tables and their joins are read whole,
    windows are complete or left out, and buffers only pass records on.
    """
    return sorted(it.step for it in about.internal.values() if it.kind == "other")


def stream_topics(about: About) -> list[str]:
    tables = {it.step for it in about.internal.values() if it.kind == "table"}
    return [topic for topic in about.sources if f"{topic}.table" not in tables]


def read_from(layout: Layout, reprocessing: Reprocessing) -> dict[str, int]:
    """Return the timestamp from which each stream is read. Only the gap before the time of the reset shows
    whether a session begins after it, so the input of sessions includes that gap.
    """
    gaps_ms: dict[Step, int] = {}
    for step in reversed(layout.in_flow_order()):
        needed_ms = gaps_ms.get(step, 0) + (step.config.window.size_ms if _is_session(step) else 0)
        for each in layout.feeding(step):
            gaps_ms[each] = max(gaps_ms.get(each, 0), needed_ms)
    return {
        step.topic: max(0, reprocessing.since_ms - gaps_ms.get(step, 0))
        for step in layout.graph.steps
        if step.role is Role.SOURCE and not step.is_table and step.topic in reprocessing.topics
    }


def earliest_windows(layout: Layout, reprocessing: Reprocessing | None) -> dict[Step, int]:
    """Return for each window step the earliest start of a window that has all its records."""
    if reprocessing is None:
        return {}
    return _whole_windows(layout, dict.fromkeys(reprocessing.topics, reprocessing.since_ms))


def first_intact_windows(layout: Layout, reprocessing: Reprocessing) -> dict[Step, int]:
    """Return for each step whose input has lost records the earliest start of a window that lacks none. Only
    the gap before a session shows that it is not the rest of an earlier one.
    """
    return {
        step: time + (step.config.window.size_ms if _is_session(step) else 0)
        for step, time in _whole_windows(layout, reprocessing.intact_from).items()
    }


def _whole_windows(layout: Layout, starts: Mapping[str, int]) -> dict[Step, int]:
    """Return the start of each step's first whole window, if these topics are read from these times."""
    earliest: dict[Step, int] = {}
    whole_from: dict[Step, int] = {}
    for step in layout.in_flow_order():
        time = max((whole_from.get(each, NO_TIME) for each in layout.feeding(step)), default=NO_TIME)
        if step.role is Role.SOURCE and step.topic in starts:
            time = max(time, starts[step.topic])
        if time == NO_TIME:
            continue
        if step.role is Role.WINDOW:
            earliest[step], time = time, _end_of_omitted(step.config.window, time)
        elif step.role is Role.STREAM_JOIN:
            time += step.config.within_ms
        whole_from[step] = time
    return earliest


def plan_lead_in(layout: Layout, reprocessing: Reprocessing | None) -> LeadIn:
    """Work backwards from the windows that were open, to the times from which their input is needed."""
    if reprocessing is None:
        return LeadIn()
    wanted = _first_rebuilt_windows(layout, reprocessing)
    needed: dict[Step, int] = {}
    windows: dict[Step, Rebuilt] = {}
    for step in reversed(layout.graph.steps):
        if step not in needed and step not in wanted:
            continue
        time = needed.get(step, END_OF_TIME)
        if step.role is Role.WINDOW:
            window = step.config.window
            time = min(wanted.get(step, END_OF_TIME), _first_with(window, time) if step in needed else time)
            windows[step] = Rebuilt(
                time, reprocessing.open_windows[step.name].closed if step in wanted else {}
            )
            time -= window.size_ms if _is_session(step) else 0
        for each in (each for each in step.inputs if not each.is_table):
            needed[each] = min(time, needed.get(each, END_OF_TIME))
    starts = {step.topic: max(0, time) for step, time in needed.items() if step.role is Role.SOURCE}
    return LeadIn(starts, needed.keys() | windows.keys(), windows)


def first_open_windows(layout: Layout, reprocessing: Reprocessing) -> dict[Step, int]:
    """Return the start of each step's first open window, if it needs records from before the reset's time."""
    firsts = {}
    for step, earliest in earliest_windows(layout, reprocessing).items():
        if (known := reprocessing.open_windows.get(step.name)) is not None:
            window = step.config.window
            times = [each - window.grace_ms for each in known.closed.values() if each != NO_TIME]
            times += [] if known.first_stored is None else [known.first_stored]
            if (first := _first_with(window, min(times, default=reprocessing.since_ms))) < earliest:
                firsts[step] = first
    return firsts


def _first_rebuilt_windows(layout: Layout, reprocessing: Reprocessing) -> dict[Step, int]:
    """Like `first_open_windows`, for the windows that a lead-in can make whole."""
    earliest, intact = earliest_windows(layout, reprocessing), first_intact_windows(layout, reprocessing)
    return {
        step: max(first, intact.get(step, first))
        for step, first in first_open_windows(layout, reprocessing).items()
        if _can_rebuild(layout, step) and intact.get(step, first) < earliest[step]
    }


def _can_rebuild(layout: Layout, step: Step) -> bool:
    """Return whether a lead-in gives a step the input that it had, without any other effect."""
    return all(_passes_lead_in(layout, each) for each in step.inputs)


def _passes_lead_in(layout: Layout, step: Step) -> bool:
    if step.is_table:
        return all(each.is_table for each in step.upstream() if each.role is Role.SOURCE)
    if step.role is Role.SOURCE:
        return step.topic in layout.external
    if step.role is Role.WINDOW:
        return not _is_session(step) and _can_rebuild(layout, step)
    return step.role in _KEEP_HEADERS and step.operator is not WithHeaders and _can_rebuild(layout, step)


def _first_with(window: WindowSpec, time: int) -> int:
    """Return the start of the first window that includes `time`. A session counts from its last record."""
    if window.zone:
        return local_day(window.zone, max(0, time))[0]
    start = time - window.size_ms + 1
    return start + -start % window.every_ms if window.kind == "fixed" else start


def cuts_window(step: Step, time: int) -> bool:
    """Return whether a window of the step can begin before `time` and end after it."""
    return _first_with(step.config.window, time) < time


def after_sessions(step: Step) -> bool:
    """Return whether a step depends on sessions. One that is left out can end at any later time."""
    return any(_is_session(each) for each in step.upstream() if each is not step)


def _is_session(step: Step) -> bool:
    return step.role is Role.WINDOW and step.config.window.kind == "session"


def _end_of_omitted(window: WindowSpec, time: int) -> int:
    """Return the end of the last window that begins before `time`."""
    last = time - 1
    if window.zone:
        return local_day(window.zone, last)[1]
    return window.end_of(last - last % window.every_ms if window.kind == "fixed" else last)
