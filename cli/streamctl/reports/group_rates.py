"""Estimates a consumer group's rates and its time to catch up, from two samples of its lag.

This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass

from streamctl.reports.groups import GroupView
from streamctl.reports.table import Cell, Table
from streamctl.reports.unknown import or_unknown
from streamctl.text import seconds_text


@dataclass(frozen=True, slots=True)
class Rates:
    """A group's lag in some partitions, and the records per second that are produced and committed."""

    in_per_s: float
    out_per_s: float
    lag: int

    @property
    def catch_up_s(self) -> float | None:
        """The seconds until the lag reaches zero at these rates, or None if it never does."""
        if not self.lag:
            return 0.0
        gained_per_s = self.out_per_s - self.in_per_s
        return self.lag / gained_per_s if gained_per_s > 0 else None


def rates_between(before: GroupView, after: GroupView, seconds: float) -> dict[tuple[str, int], Rates]:
    """Return the rates of each partition whose offsets are known in both samples."""
    earlier = {(each.topic, each.partition): each for each in before.partitions}
    rates = {}
    for each in after.partitions:
        then = earlier.get((each.topic, each.partition))
        if then is None or each.end is None or then.end is None or each.lag is None or then.lag is None:
            continue
        read = each.position - then.position
        rates[each.topic, each.partition] = Rates((each.end - then.end) / seconds, read / seconds, each.lag)
    return rates


def total_rates(rates: dict[tuple[str, int], Rates]) -> Rates:
    """Return a group's rates and lag, summed over all its partitions."""
    return Rates(
        sum(each.in_per_s for each in rates.values()),
        sum(each.out_per_s for each in rates.values()),
        sum(each.lag for each in rates.values()),
    )


def rates_fields(rates: Rates | None) -> dict[str, Cell]:
    """Return the rates as JSON fields. All are None if `rates` is None, as it is until the second sample."""
    return {
        "in_per_s": None if rates is None else round(rates.in_per_s, 1),
        "out_per_s": None if rates is None else round(rates.out_per_s, 1),
        "catch_up_s": None if rates is None or rates.catch_up_s is None else round(rates.catch_up_s, 1),
    }


def with_rates(table: Table, view: GroupView, rates: dict[tuple[str, int], Rates]) -> Table:
    """Extend the lag table with rate columns and a row of totals."""
    total = total_rates(rates) if rates else None
    is_catching_up = total is not None and total.catch_up_s is not None
    rows = [
        (*row, *_cells(rates.get((each.topic, each.partition)), is_catching_up=is_catching_up))
        for row, each in zip(table.rows, view.partitions, strict=True)
    ]
    lag = or_unknown(view.whole_lag)
    rows.append(("all", None, None, None, None, lag, *_cells(total, is_catching_up=is_catching_up)))
    optional = [*table.optional, "END", "COMMITTED", "IN/S", "OUT/S"]
    return Table((*table.columns, "IN/S", "OUT/S", "CAUGHT UP IN"), rows, optional)


def _cells(rates: Rates | None, *, is_catching_up: bool) -> tuple[Cell, ...]:
    """Return the table cells for one partition's rates and time to catch up.

    A partition that is not catching up shows "waiting" if the group as a whole is catching up, and "never"
    otherwise.
    """
    if rates is None:
        return (None, None, None)
    stalled = "waiting" if is_catching_up else "never"
    left = stalled if rates.catch_up_s is None else seconds_text(rates.catch_up_s)
    return (round(rates.in_per_s), round(rates.out_per_s), left if rates.lag else None)
