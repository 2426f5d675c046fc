"""Estimates percentiles with the logarithmic bins of Datadog's DDSketch. This module performs no I/O.

The library's sketches change in place, and have a counter for every bin between their extremes. An
aggregate's state must be immutable and small, so it holds only the bins that have values.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from itertools import accumulate
from math import ceil, copysign
from typing import Any

from ddsketch import LogarithmicMapping

Bins = dict[float, int]
"""The number of values in each bin: by that value while they are all equal, and then by the bin's middle."""

_RELATIVE_ERROR = 0.01
_MAPPING = LogarithmicMapping(_RELATIVE_ERROR)


def bins_of(values: Iterable[Any]) -> Bins:
    return merge_bins({}, Counter(map(_number, values)))


def merge_bins(one: Bins, other: Bins) -> Bins:
    merged = one.copy()
    known: dict[float, float] = {}
    for value, count in other.items():
        if value in merged:
            merged[value] += count
        elif (middle := _middle(value)) in merged:
            merged[middle] += count
        else:
            known = known or dict(zip(map(_middle, merged), merged, strict=True))
            if (neighbor := known.setdefault(middle, value)) == value:
                merged[value] = count
            else:
                merged[middle] = merged.pop(neighbor) + count
    return merged


def estimate(bins: Bins, percent: float) -> float:
    """Estimate the least value that `percent` of the values do not exceed."""
    # A process of an earlier release can leave one bin under both its middle and a value.
    values, counts = zip(*sorted(merge_bins({}, bins).items()), strict=True)
    rank = max(1, ceil(Fraction(str(percent)) * sum(counts) / 100))
    return float(values[bisect_left(list(accumulate(counts)), rank)])


def _number(value: Any) -> float:
    if not isinstance(value, int | float | Decimal):
        raise TypeError(f"percentile() takes numbers, not a {type(value).__name__}")
    if abs(number := float(value)) > _MAPPING.max_possible / 2:
        raise ValueError(f"percentile() cannot take {value}, which is too large")
    return number if abs(number) > _MAPPING.min_possible else 0.0


@lru_cache(maxsize=16_384)
def _middle(value: float) -> float:
    return value and copysign(_MAPPING.value(_MAPPING.key(abs(value))), value)
