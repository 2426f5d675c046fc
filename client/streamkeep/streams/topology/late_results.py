"""Decides which windows take corrections, and refuses the programs that no default would make right."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from streamkeep.streams.engine.recounts import recounted_windows, repeats_windows
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.engine.windows.rollup import is_replaced
from streamkeep.streams.errors import Refusal

DEFAULT_LATENESS_MS = 86_400_000


def with_default_lateness(step: Step, steps: Sequence[Step]) -> Any:
    """Return the configuration of a new step. Where corrections do no harm, windows take them for a day."""
    if step.role is not Role.WINDOW or step.config.window.states_lateness or not is_replaced(step, steps):
        return step.config
    return replace(step.config, window=replace(step.config.window, lateness_ms=DEFAULT_LATENESS_MS))


def lateness_refusals(steps: Sequence[Step], *, lacks_finish: bool = False) -> Iterator[Refusal]:
    """Refuse the steps that would miss late records without the program's consent, or count them twice."""
    for step in steps:
        if not step.is_inherited and _lacks_grace(step):
            is_fixed = step.role is Role.WINDOW and step.config.window.kind == "fixed"
            others = ", or allowed_lateness= if readers replace earlier results, or write them with to_rows"
            yield Refusal(
                f"step '{step.name}' cannot correct its results, and does not say how long to wait",
                f'Pass grace= with the longest delay to expect, such as "10m"{others if is_fixed else ""}.',
                step.declared_at,
            )
        for each in recounted_windows(step, steps):
            if repeats_windows(each):
                yield Refusal(
                    f"step '{step.name}' would take each further result of a window of '{each.name}' for a "
                    "new record, and so count it more than once",
                    "Aggregate the original records instead, or give that window only one result, with "
                    'emit="final", allowed_lateness="0s" and a longer grace=.',
                    step.declared_at,
                )
        if lacks_finish and not step.is_inherited and _is_final(step, steps):
            yield Refusal(
                f"the end of this run would publish results of step '{step.name}' that more input may change",
                "Pass --finish (finish=True) if the input is complete, or --no-finish (finish=False) to "
                "leave them to the next run.",
                step.declared_at,
            )


def _is_final(step: Step, steps: Sequence[Step]) -> bool:
    """Return whether the step holds results that cannot be taken back once they are published."""
    if step.role is Role.WINDOW:
        return not (step.config.window.lateness_ms and is_replaced(step, steps))
    return step.role is Role.STREAM_JOIN and step.config.keeps_unmatched(0)


def _lacks_grace(step: Step) -> bool:
    if step.role is Role.WINDOW:
        window = step.config.window
        return not (window.states_grace or window.states_lateness or window.lateness_ms)
    return step.role is Role.STREAM_JOIN and not step.config.states_grace
