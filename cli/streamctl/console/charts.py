"""Prepares the data of the web console's charts, and draws its sparklines. This module performs no I/O."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from streamctl.console.history import History, Key, Points
from streamctl.escaping import escape_line

SPANS_S = {"15m": 900, "1h": 3_600, "1d": 86_400}
SPARKLINE_SPAN_S = 300
_SPARKLINE_WIDTH, _SPARKLINE_HEIGHT = 80, 20


@dataclass(frozen=True, slots=True)
class Chart:
    """The data of a chart that the browser draws: named series, each with one value for each of `times_s`.

    `figure` is the current value, as text to show beside the title. `unit` is `bytes` or `count`.
    """

    title: str
    figure: str
    times_s: Sequence[float]
    series: Mapping[str, Points]
    unit: str = "count"
    as_bars: bool = False

    @property
    def json(self) -> str:
        labels = [escape_line(name) for name in self.series]
        data = [self.times_s, *self.series.values()]
        fields = {"unit": self.unit, "bars": self.as_bars, "labels": labels, "data": data}
        return json.dumps(fields, separators=(",", ":"))


def history_chart(
    history: History,
    span: str,
    title: str,
    figure: str,
    lines: Mapping[str, Iterable[Key]],
    *,
    unit: str = "count",
) -> Chart:
    """Chart the cluster's metrics over a recent period, such as the `span` "15m".

    `lines` maps the name of each line to the keys of the series that are summed to draw it.
    """
    span_s = SPANS_S.get(span, SPANS_S["15m"])
    ring = history.ring(span_s)
    return Chart(
        title,
        figure,
        ring.times_s(span_s),
        {name: ring.total(keys, span_s) for name, keys in lines.items()},
        unit,
    )


def sparkline(history: History, key: Key) -> str:
    """Return an SVG path of a time series' last five minutes, or "" if there is nothing to plot."""
    points = history.ring(SPARKLINE_SPAN_S).total([key], SPARKLINE_SPAN_S)
    top = max((each for each in points if each is not None), default=0)
    if not top or len(points) < 2:
        return ""
    step = _SPARKLINE_WIDTH / (len(points) - 1)
    corners = [
        None if value is None else f"{index * step:.1f} {(1 - value / top) * (_SPARKLINE_HEIGHT - 4) + 2:.1f}"
        for index, value in enumerate(points)
    ]
    runs = (run for is_known, run in groupby(corners, key=bool) if is_known)
    return "".join("M" + "L".join(filter(None, run)) for run in runs)
