"""The one way for reports and the console to say that a figure is unknown: not read, not permitted, or stale.

Such a figure is None in data, null in JSON, and `UNKNOWN` in a table. It is never 0, which would reassure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

N = TypeVar("N", int, float)
T = TypeVar("T")


class Unknown(str):
    """The cell of a figure that exists but is not known. An empty cell says that there is no such figure."""

    __slots__ = ()


UNKNOWN = Unknown("unknown")


def or_unknown(figure: T | None) -> T | Unknown:
    return UNKNOWN if figure is None else figure


def figure_text(figure: N | None, text_of: Callable[[N], str]) -> str:
    return UNKNOWN if figure is None else text_of(figure)


def total_text(figures: Iterable[N | None], text_of: Callable[[N], str], *, is_whole: bool = True) -> str:
    """Return the sum of the figures as text. If any is unknown or left out, the sum is only a lower bound."""
    listed = list(figures)
    known = [each for each in listed if each is not None]
    total = sum(known)
    if is_whole and len(known) == len(listed):
        return text_of(total)
    return f"at least {text_of(total)}" if total else UNKNOWN
