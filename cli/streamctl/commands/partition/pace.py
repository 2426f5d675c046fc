"""The options that set the speed of moves."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeVar

import click

F = TypeVar("F", bound=Callable[..., object])

FEW_AT_ONCE, MOST_AT_ONCE = 4, 100


class Pace(NamedTuple):
    """How many partitions are copied at a time, and at what total rate (0 for no limit).

    With `is_given`, the user has chosen the rate, so it also applies to the moves in progress.
    """

    at_once: int
    rate_bytes: int
    is_given: bool = False


def _rate_bytes(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    from streamkeep_common.settings.types import size

    if text is None:
        return None
    try:
        return 0 if text == "none" else size(1024, 2**53).parse(text)
    except ValueError:
        raise click.BadParameter(f"'{text}' is not a size of at least 1KiB, such as 20MiB, or none") from None


def rate_option(text: str) -> Callable[[F], F]:
    """Return the option --rate, whose value is None if it is not given."""
    return click.option("--rate", "rate_bytes", metavar="SIZE", callback=_rate_bytes, help=text)


def total_rate_option(default: str) -> Callable[[F], F]:
    return rate_option(
        "Bytes per second for all copies together, or none. It also applies to the moves in progress. New "
        f"writes are replicated in addition.  [default: {default}]"
    )


def at_once_option(default: str) -> Callable[[F], F]:
    text = f"How many partitions are copied at a time.  [default: {default}]"
    return click.option("--at-once", type=click.IntRange(1, MOST_AT_ONCE), help=text)
