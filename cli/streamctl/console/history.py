"""Keeps recent metric samples in ring buffers, for the web console's charts. This module performs no I/O."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Mapping, Sequence
from math import isfinite, isnan, nan

Key = tuple[str, str]
"""Identifies a time series: the metric's name, and the topic or group that it is measured for."""
RATE, DISK, LAG = "rate", "disk", "lag"

Points = list[float | None]
"""Consecutive values of a time series, with None where no value was sampled."""


class Ring:
    """A ring buffer of many time series, which keeps the last `size` time steps of each.

    The value of a step is the mean of the samples that were taken during it.
    """

    def __init__(self, step_s: int, size: int) -> None:
        self.step_s = step_s
        self.size = size
        self._series: dict[Key, array[float]] = {}
        self._first = self._last = -1
        self._samples_in_step = 0

    def record(self, values: Mapping[Key, float | None], since_s: float, now_s: float) -> None:
        """Record each series' value for the time from `since_s` to `now_s`.

        A series that is missing from `values` is deleted.
        """
        step = max(int(now_s // self.step_s), self._last)
        if self._first < 0:
            self._first, self._last = step, step - 1
        new_steps = range(max(self._last + 1, step - self.size + 1), step + 1)
        self._samples_in_step = 1 if new_steps else self._samples_in_step + 1
        self._series = {key: self._series.get(key) or array("f", [nan]) * self.size for key in values}
        for key, value in values.items():
            series = self._series[key]
            for each in new_steps:
                is_covered = value is not None and each >= since_s // self.step_s
                series[each % self.size] = value if value is not None and is_covered else nan
            if not new_steps and value is not None:
                mean = series[step % self.size]
                series[step % self.size] = (
                    value if isnan(mean) else mean + (value - mean) / self._samples_in_step
                )
        self._last = step

    def times_s(self, span_s: int) -> list[int]:
        """Return the start time of each time step in the `span_s` seconds up to the latest sample."""
        return [step * self.step_s for step in self._steps(span_s)]

    def total(self, keys: Iterable[Key], span_s: int) -> Points:
        """Return the sum of the series in `keys` at each time step of the last `span_s` seconds.

        A step without any data gives None.
        """
        steps = self._steps(span_s)
        start = steps.start % self.size
        known = (self._series[key] for key in keys if key in self._series)
        windows = [(series[start:] + series[:start])[: len(steps)] for series in known]
        if not windows:
            return [None] * len(steps)
        return list(map(_sum_of_known, zip(*windows, strict=True)))

    def _steps(self, span_s: int) -> range:
        count = min(span_s // self.step_s, self.size)
        return (
            range(max(self._first, self._last - count + 1), self._last + 1) if self._last >= 0 else range(0)
        )


def _sum_of_known(values: Sequence[float]) -> float | None:
    total = sum(values)
    if isnan(total):
        known = list(filter(isfinite, values))
        return round(sum(known), 2) if known else None
    return round(total, 2)


class History:
    """The recent values of the cluster's metrics, for charts.

    It keeps the last hour in steps of five seconds, and the last day in steps of one minute.
    """

    def __init__(self) -> None:
        self._hour, self._day = Ring(5, 720), Ring(60, 1_440)

    def record(self, values: Mapping[Key, float | None], since_s: float, now_s: float) -> None:
        for ring in (self._hour, self._day):
            ring.record(values, since_s, now_s)

    def latest(self, keys: Iterable[Key]) -> float | None:
        """Return the sum of the series in `keys` at the latest sample, if it is known."""
        return next(iter(self._hour.total(keys, self._hour.step_s)), None)

    def ring(self, span_s: int) -> Ring:
        """Return the ring buffer with the shortest time steps that still covers the last `span_s` seconds."""
        return self._hour if span_s <= self._hour.step_s * self._hour.size else self._day
