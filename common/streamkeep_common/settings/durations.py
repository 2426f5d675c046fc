"""The one grammar for durations, in settings, options and Streams. This module performs no I/O."""

from __future__ import annotations

import re

UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_PART = re.compile(r"([0-9]{1,19})\s*(ms|[smhdw])")
_DURATION = re.compile(f"(?:{_PART.pattern})+")


def parse_duration_ms(text: str) -> int | None:
    """Return the length of a duration such as `250ms`, `2w` or `1h30m`, or None if the text is not one."""
    if not _DURATION.fullmatch(text):
        return None
    return sum(int(number) * UNITS_MS[unit] for number, unit in _PART.findall(text))
