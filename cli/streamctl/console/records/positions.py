"""Parses the fields From and Until, in the grammar of `consume -O`. This module performs no I/O."""

from __future__ import annotations

import re

from streamctl.console.rendering import time_text
from streamctl.selection.offset_grammar import Kind, Position, parse_position


def parse_bounds(start: str, until: str, *, now_ms: int) -> tuple[Position | None, Position | None]:
    """Parse both fields, of which either may be empty. Raises ValueError."""
    first, last = typed_position(start.strip(), now_ms), typed_position(until.strip(), now_ms)
    if first and last and first.kind is last.kind in (Kind.OFFSET, Kind.TIME) and first.value > last.value:
        raise ValueError(
            f"the range from {position_text(first)} until {position_text(last)} ends before it starts"
        )
    return first, last


def position_text(position: Position) -> str:
    """Say how a position was understood."""
    match position.kind:
        case Kind.TIME:
            return f"{time_text(position.value).removesuffix('.000')} UTC"
        case Kind.OFFSET:
            return f"offset {position.value}"
        case Kind.LAST:
            return f"the last {position.value} of each partition"
        case _:
            return f"the {position.kind.value}"


def typed_position(text: str, now_ms: int) -> Position | None:
    """Parse a field that has one position, or is empty. Raises ValueError."""
    is_grouped = re.fullmatch(r"\d{1,3}(,\d{3})+", text)  # The console shows offsets as 2,632.
    return parse_position(text.replace(",", "") if is_grouped else text, now_ms=now_ms) if text else None
