"""Decides what an application reads and emits after it was reset to a time."""

from __future__ import annotations

from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.times import NO_TIME
from streamkeep.streams.topology.about import About, Reprocessing
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.windows import WindowSpec, local_day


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
    earliest: dict[Step, int] = {}
    whole_from: dict[Step, int] = {}
    for step in layout.in_flow_order():
        time = max((whole_from.get(each, NO_TIME) for each in layout.feeding(step)), default=NO_TIME)
        if step.role is Role.SOURCE and step.topic in reprocessing.topics:
            time = max(time, reprocessing.since_ms)
        if time == NO_TIME:
            continue
        if step.role is Role.WINDOW:
            earliest[step], time = time, _end_of_omitted(step.config.window, time)
        elif step.role is Role.STREAM_JOIN:
            time += step.config.within_ms
        whole_from[step] = time
    return earliest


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
