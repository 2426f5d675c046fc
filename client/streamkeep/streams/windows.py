"""The four kinds of windows, and the result of one window."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, Literal, TypeVar

from msgspec import Struct

from streamkeep.streams.times import Duration, duration_ms, duration_text

V = TypeVar("V")

MAX_OVERLAP = 10_000
"""The most hopping windows that one record may belong to."""


class Window(Struct, Generic[V]):
    """The result for one key, from `start_ms` up to but not including `end_ms`."""

    start_ms: int
    end_ms: int
    value: V


@dataclass(frozen=True, slots=True)
class WindowSpec:
    """What `tumbling`, `hopping`, `sliding` and `session` return. The size of a session is its gap."""

    kind: Literal["fixed", "sliding", "session"]
    size_ms: int
    every_ms: int = 0
    grace_ms: int = 0
    emits_updates: bool = False

    @property
    def name(self) -> str:
        size = duration_text(self.size_ms)
        if self.kind != "fixed":
            return f"{self.kind}-{size}"
        return size if self.every_ms == self.size_ms else f"{size}-every-{duration_text(self.every_ms)}"


def tumbling(size: Duration) -> WindowSpec:
    """Windows of one size without gaps or overlap, aligned to 1970-01-01 00:00 UTC."""
    return hopping(size, size)


def hopping(size: Duration, every: Duration) -> WindowSpec:
    """Overlapping windows of one size. A new one starts `every` so often."""
    size_ms, every_ms = duration_ms(size, "size", minimum=1), duration_ms(every, "every", minimum=1)
    if not every_ms <= size_ms <= every_ms * MAX_OVERLAP:
        raise ValueError(f"the size of hopping windows must be 1 to {MAX_OVERLAP} times `every`")
    return WindowSpec("fixed", size_ms, every_ms)


def sliding(size: Duration) -> WindowSpec:
    """One window for each timestamp that a key has. It ends with that timestamp and looks back by `size`."""
    return WindowSpec("sliding", duration_ms(size, "size", minimum=1))


def session(gap: Duration) -> WindowSpec:
    """Records of a key that are less than `gap` apart. The window ends `gap` after the last of them."""
    return WindowSpec("session", duration_ms(gap, "gap", minimum=1))
