"""Parses the options that set a duration in milliseconds."""

from __future__ import annotations

from dataclasses import dataclass

import click

from streamctl.ui.output import note


@dataclass(frozen=True)
class Milliseconds:
    """The callback of an option for a duration such as `7d`. A bare number is milliseconds, as in settings,
    and the user is told so, because other options take seconds.
    """

    maximum_ms: int
    minimum_ms: int = 0
    needs_unit: bool = False
    """Whether to refuse a bare number, because a mistake would delete something."""

    def __call__(self, _context: object, _parameter: object, text: str | None) -> int | None:
        from streamkeep_common.settings.types import duration

        if text is None:
            return None
        if self.needs_unit and text.strip()[-1:].isdigit():
            raise click.BadParameter("it needs a unit, as in 30d")
        try:
            length_ms = duration(self.minimum_ms, self.maximum_ms).parse(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
        if length_ms and (number := text.strip())[-1].isdigit():
            note(
                f"Warning: {number} has no unit, so it means {length_ms:,} ms. For seconds, write {number}s."
            )
        return length_ms
