"""Estimates percentiles with Datadog's DDSketch. This module performs no I/O.

The library's sketches change in place, and have a counter for every bin between their extremes. An
aggregate's state must be immutable and small, so it holds only the bins that have values.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from fractions import Fraction
from math import ceil, copysign
from typing import Any

from ddsketch import DDSketch, LogarithmicMapping

Bins = dict[float, int]
"""The number of values in each bin, by the value that represents the bin."""

_RELATIVE_ERROR = 0.01
_MAPPING = LogarithmicMapping(_RELATIVE_ERROR)


def bins_of(values: Iterable[Any]) -> Bins:
    return dict(Counter(map(_bin_of, values)))


def merge_bins(one: Bins, other: Bins) -> Bins:
    return one | {value: count + one.get(value, 0) for value, count in other.items()}


def estimate(bins: Bins, percent: float) -> float | None:
    """Estimate the least value that `percent` of the values do not exceed."""
    sketch, size = DDSketch(_RELATIVE_ERROR), sum(bins.values())
    for value, count in bins.items():
        sketch.add(value, count)
    rank = max(1, ceil(Fraction(str(percent)) * size / 100))
    # The library rounds ranks down, by which the 99th percentile of two values would be the smaller one.
    found = sketch.get_quantile_value(1 if rank == size else (rank - 0.5) / (size - 1))
    return None if found is None else float(found)


def _bin_of(value: Any) -> float:
    if not isinstance(value, int | float | Decimal):
        raise TypeError(f"percentile() takes numbers, not a {type(value).__name__}")
    magnitude = abs(float(value))
    if magnitude > _MAPPING.max_possible / 2:
        raise ValueError(f"percentile() cannot take {value}, which is too large")
    if magnitude <= _MAPPING.min_possible:
        return 0.0
    return copysign(_MAPPING.value(_MAPPING.key(magnitude)), value)
