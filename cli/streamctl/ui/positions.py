"""Parses options that name a position in a partition, such as an offset or a time.

Relative times such as `@-1h` are resolved with this machine's clock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.ui.output import note

if TYPE_CHECKING:
    from streamctl.selection.offset_grammar import OffsetRange, Position


def parse_position(text: str, option: str, *, discards: bool = False) -> Position:
    """Parse one position in a partition, such as an offset or `end`. Raises BadParameter for a range.

    `discards` says that the command deletes or skips the records before the position.
    """
    wanted = _parsed(text, None, option, discards=discards)
    if wanted.stop is not None:
        raise click.BadParameter(f"'{text}' is a range; expected a single position", param_hint=option)
    return wanted.start


def parse_range(offset: str, since: str | None, until: str | None) -> OffsetRange:
    """Parse --offset or --since, and --until, into a range. Raises BadParameter."""
    from streamctl.selection import offset_grammar as grammar

    options = ["--offset" if since is None else "--since", *([] if until is None else ["--until"])]
    try:
        start = offset if since is None else grammar.since(since)
    except grammar.OffsetSyntaxError as error:
        raise click.BadParameter(str(error), param_hint="--since") from error
    return _parsed(start, until, ", ".join(options))


def _parsed(start: str, until: str | None, options: str, *, discards: bool = False) -> OffsetRange:
    """Parse a range, and warn on stderr if a timestamp appears to be in another unit."""
    from streamctl.selection import offset_grammar as grammar
    from streamkeep_common.seams.real.clock import RealClock

    try:
        wanted = grammar.parse_span(start, until, now_ms=RealClock().now_ms())
        if discards:
            grammar.refuse_misread_time(wanted, start)
    except grammar.OffsetSyntaxError as error:
        raise click.BadParameter(str(error), param_hint=options) from error
    if question := grammar.unit_question(wanted, f"{start} {until or ''}"):
        note(question)
    return wanted
