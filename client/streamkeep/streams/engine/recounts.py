"""Finds the aggregates that receive several results for one window, and those of them that count it once."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.reducers import FoldReducer
from streamkeep.streams.engine.step import Role, Step

_AGGREGATING = (Role.WINDOW, Role.AGGREGATE)
_REPLACING = (Role.TABLE, Role.PROCESS)
"""A table keeps only the latest result, and a process may well do the same."""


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
