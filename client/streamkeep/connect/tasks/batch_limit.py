"""Finds how many records a sink can write within the time that its external system allows. No I/O."""

from __future__ import annotations

_QUICK_FRACTION = 0.25


class BatchLimit:
    """Halves after a write has timed out, and doubles after a quick one. At first there is no limit."""

    def __init__(self) -> None:
        self.records: int | None = None
        self._timeout_s = 0.0

    def allows(self, records: int) -> bool:
        return self.records is None or records <= self.records

    def timed_out(self, records: int, elapsed_s: float) -> None:
        self.records, self._timeout_s = (records + 1) // 2, elapsed_s

    def succeeded(self, records: int, elapsed_s: float) -> None:
        if self.records is not None and elapsed_s < self._timeout_s * _QUICK_FRACTION:
            self.records = max(self.records, 2 * records + 1)
