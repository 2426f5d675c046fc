"""Finds the aggregates that receive several versions of one window or row, and those that count it once."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from streamkeep.streams.engine.columns import Headers
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.reach import feeding_topics
from streamkeep.streams.engine.reducers import FoldReducer
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.errors import Refusal

_AGGREGATING = (Role.WINDOW, Role.AGGREGATE)
_REPLACING = (Role.TABLE, Role.PROCESS)
"""A table keeps only the latest result, and a process may well do the same."""


def repeats_windows(step: Step) -> bool:
    """Return whether a step can emit several results for one window."""
    window = step.config.window if step.role is Role.WINDOW else None
    return window is not None and bool(window.emits_updates or window.lateness_ms)


def refusals_of_replaceable_rows(topic: str, steps: Collection[Step]) -> Iterator[Refusal]:
    """Refuse the aggregates of a topic in which another application replaces its earlier results."""
    if any(each.role is Role.SINK and each.topic == topic for each in steps):
        return  # The application's own graph has been checked.
    for step in steps:
        if step.role in _AGGREGATING and topic in feeding_topics(step, ("group_by", "records", "process")):
            yield Refusal(
                f"a corrected row, or that of a window or group, replaces an earlier one in topic '{topic}', "
                f"and step '{step.name}' would count both",
                "Read the topic as app.table(topic, key=dict, value=dict), and aggregate it with group_by. "
                "Then reset the application. To choose yourself, begin with .records(), where such a row "
                "has the header streamkeep.replaceable.",
                step.declared_at,
            )


def refusals_of_updated_rows(source: Step, steps: Collection[Step]) -> Iterator[Refusal]:
    """Refuse the aggregates that would take the update of a captured row for another event."""
    if source.is_table:
        return
    chosen = ("group_by", "records", "process", "changes")
    for step in steps:
        if step.role in _AGGREGATING and source.topic in feeding_topics(step, chosen):
            yield Refusal(
                f"topic '{source.topic}' has an update of a database's row, and step '{step.name}' would "
                "count the row again",
                "To count each row once, use app.table(...).group_by(...).agg(...), and group by the hour or "
                "day instead of a window. If every change is an event, begin with "
                ".records().map(lambda it: it.value), where an update has the header op=u.",
                step.declared_at,
            )


def is_update(headers: Headers) -> bool:
    """Return whether these are the headers of a row that the `postgres` source has seen updated."""
    return ("op", b"u") in headers and "lsn" in dict(headers)


def rolled_up_window(step: Step) -> Step | None:
    """Return the window step whose corrections `step` can put in the place of the earlier results. That needs
    them at once, and under their own keys.
    """
    if step.role is not Role.WINDOW or step.config.window.kind != "fixed":
        return None
    source = step.inputs[0]
    while source.role is Role.STATELESS and source.operator is not MapAsync:
        source = source.inputs[0]
    is_final = source.role is Role.WINDOW and not source.config.window.emits_updates
    return source if is_final and not isinstance(step.config.reducer, FoldReducer) else None


def recounted_windows(step: Step, steps: Sequence[Step]) -> Iterator[Step]:
    """Yield the window steps whose corrections or running results `step` would add to the earlier ones."""
    if step.role not in _AGGREGATING or rolled_up_window(step) is not None:
        return
    seen, waiting = {step}, list(step.inputs)
    while waiting:
        if (each := waiting.pop()) in seen:
            continue
        seen.add(each)
        if each.role is Role.WINDOW:
            yield each
        elif each.role is Role.LATE:
            waiting += each.inputs[0].inputs
        elif each.role is Role.SOURCE:
            waiting += (it for it in steps if it.role is Role.SINK and it.topic == each.topic)
        elif each.role not in (*_AGGREGATING, *_REPLACING):
            waiting += each.inputs
