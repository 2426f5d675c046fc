"""The type of the options that set a duration in milliseconds."""

from __future__ import annotations

from typing import Any

import click

from streamctl.ui.output import note


class Milliseconds(click.ParamType):
    """A duration such as `7d`. A bare number is milliseconds, as in settings, and the user is told so,
    because other options take seconds.
    """

    name = "duration"

    def __init__(self, maximum_ms: int) -> None:
        self._maximum_ms = maximum_ms

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from streamkeep_common.settings.types import duration

        text = str(value).strip()
        try:
            length_ms = duration(0, self._maximum_ms).parse(text)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if length_ms and text[-1].isdigit():
            note(f"Warning: {text} has no unit, so it means {length_ms:,} ms. For seconds, write {text}s.")
        return length_ms
