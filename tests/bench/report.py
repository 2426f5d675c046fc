"""What the benchmark compares, and the table."""

from __future__ import annotations

import os
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from tests.bench.rounds import SHAPES


@dataclass(slots=True)
class Figures:
    """All figures of one system, one entry a counted round."""

    values: dict[str, list[float]] = field(default_factory=dict)

    def add(self, name: str, figure: float) -> None:
        self.values.setdefault(name, []).append(figure)

    def median(self, name: str) -> float:
        return statistics.median(self.values[name])

    def spread(self, name: str) -> float:
        """Least over greatest: 1 is a quiet machine."""
        return min(self.values[name]) / max(self.values[name])


class Rate(NamedTuple):
    """A way of ours to move records, against which of Kafka's."""

    operation: str
    ours: str
    theirs: str


class Latency(NamedTuple):
    """A figure of ours in ms, against which of Kafka's."""

    ours: str
    theirs: str


RATES: Mapping[int, Sequence[Rate]] = {
    1: [
        Rate("produce", "send_many", "plain"),
        Rate("produce", "send_nowait", "plain"),
        Rate("produce", "keyed", "keyed"),
        Rate("consume", "batches", "records"),
        Rate("consume", "async_for", "records"),
    ],
    3: [
        Rate("produce", "send_many", "plain"),
        Rate("produce", "send_nowait", "plain"),
        Rate("consume", "batches", "records"),
    ],
}
"""By the number of nodes, which is also that of replicas."""

LATENCIES = [
    Latency("sync/p50", "sync/p50"),
    Latency("sync/p99", "sync/p99"),
    Latency("sync-os/p50", "sync/p50"),
    Latency("sync-os/p99", "sync/p99"),
    Latency("paced/p50", "paced/p50"),
    Latency("paced/p99", "paced/p99"),
    Latency("paced-os/p50", "paced/p50"),
    Latency("paced-os/p99", "paced/p99"),
]
"""`sync`: one record, its acknowledgement, the next. `paced`: from producer to consumer, at 1,000 a second.
`os`: acknowledged when the page caches of all replicas in sync have it, as Kafka does."""

LATENCY_TOPICS: Mapping[str, Mapping[str, str]] = {
    "sync": {},
    "sync-os": {"durability": "os"},
    "paced": {},
    "paced-os": {"durability": "os"},
}


def report(nodes: int, theirs: Figures, mine: Figures, *, disk_mb_s: float) -> None:
    """Print the tables: the median of each figure's rounds. `disk_mb_s` is what the disk flushes for each
    replica; where a rate is near that pace, it is the disk that is measured."""
    print(f"{'':26}{'Streamkeep':>14}{'Kafka':>14}{'ratio':>8}   spread (ours, Kafka's)")
    for rate in RATES[nodes]:
        for partitions, size in SHAPES:
            name = f"{rate.ours} {size} B, {partitions}p"
            ours, other = f"{rate.ours}/{partitions}/{size}", f"{rate.theirs}/{partitions}/{size}"
            figures = mine.median(ours), theirs.median(other)
            remarks = f"{mine.spread(ours):.2f}, {theirs.spread(other):.2f}"
            if rate.operation == "produce":
                remarks += f"   {figures[0] * size / 1e6 / disk_mb_s:>4.0%} of the disk's pace"
            print(f"{name:26}{figures[0]:>12,.0f}/s{figures[1]:>12,.0f}/s{_ratio(*figures)}   {remarks}")
    for latency in LATENCIES:
        figures = mine.median(latency.ours), theirs.median(latency.theirs)
        remarks = f"{mine.spread(latency.ours):.2f}, {theirs.spread(latency.theirs):.2f}"
        print(f"{latency.ours:26}{figures[0]:>11.2f} ms{figures[1]:>11.2f} ms{_ratio(*figures)}   {remarks}")
    print(f"64 callers, one 100 B record each: {mine.median('callers'):,.0f} acks/s")


def resident_mib(pids: list[int]) -> float:
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return pages * os.sysconf("SC_PAGESIZE") / 2**20


def _ratio(ours: float, theirs: float) -> str:
    return f"{ours / theirs:>7.2f}x"
