"""Where a reader begins, as its caller says it. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from streamkeep_common.limits import MAX_TIMESTAMP_MS

_SECONDS_OF_OUR_TIME = range(10**9, 10**10)


class Start(NamedTuple):
    """`place` is "earliest", "latest", a cursor or a time in ms. `offsets` replace it in their partitions."""

    place: str | int
    offsets: Mapping[int, int] = {}

    @classmethod
    def of(
        cls, text: str | None, time_ms: int | None, offsets: Iterable[tuple[int, int]], *, default: str
    ) -> Start:
        """Raises ValueError for a start that is invalid or ambiguous."""
        by_partition: dict[int, int] = {}
        for partition, offset in offsets:
            if partition in by_partition:
                raise ValueError(f"partition {partition} has more than one start offset")
            if not 0 <= offset < 2**63:
                raise ValueError(f"the start offset of partition {partition} cannot be {offset}")
            by_partition[partition] = offset
        if time_ms is not None:
            if text is not None:
                raise ValueError("give either `start` or `start_time_ms`, not both")
            return cls(_checked_time_ms("start_time_ms", time_ms), by_partition)
        start = cls(("earliest" if by_partition else default) if text is None else text, by_partition)
        if by_partition and start.is_cursor:
            raise ValueError("with start offsets, `start` must be 'earliest' or 'latest', not a cursor")
        return start

    @property
    def is_cursor(self) -> bool:
        return isinstance(self.place, str) and self.place not in ("earliest", "latest")


def _checked_time_ms(name: str, time_ms: int) -> int:
    if not 0 <= time_ms <= MAX_TIMESTAMP_MS:
        raise ValueError(f"{name} must be from 0 to {MAX_TIMESTAMP_MS}, not {time_ms}")
    if time_ms in _SECONDS_OF_OUR_TIME:
        raise ValueError(f"{name} is {time_ms}, which seems to be in seconds, not in ms")
    return time_ms
