"""Charts a topic's records over time, by looking up the offsets of evenly spaced timestamps."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import accumulate, pairwise

from streamctl.cluster import Cluster
from streamctl.console.charts import Chart
from streamctl.console.records.ranges import Bounds
from streamctl.selection.partition_offsets import PartitionOffsets, find_offsets
from streamctl.text import seconds_text
from streamkeep import AtTime, TopicPartition
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

MAX_BARS = 48
_MIN_BARS = 12
"""A shorter span is padded, since the axis has no labels for parts of a second."""
MAX_PARTITIONS = 6
"""The most partitions that the histogram samples, because each lookup by time makes a broker decode a batch.

A topic with more is estimated from its largest partitions.
"""
_CONCURRENT_CALLS = 8
_MAX_TIME_MS = 253_402_300_799_000
"""The end of the year 9999, after which browsers cannot label an axis."""
_STEPS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400)


async def records_over_time(cluster: Cluster, topic: TopicInfo, bounds: Bounds) -> Chart | None:
    """Return a bar chart of the topic's records by timestamp, or None if there are no records to chart.

    `bounds` limit the chart if they are times. The bars count offsets, so they are approximate after
    compaction or with unordered timestamps.
    """
    led = [TopicPartition(topic.name, each.partition) for each in topic.partitions if each.leader]
    found = await find_offsets(cluster, led)
    known = {name: each for name, each in found.items() if isinstance(each, PartitionOffsets)}
    sizes = {name: each.latest - each.earliest for name, each in known.items() if each.latest > each.earliest}
    sampled = sorted(sizes, key=lambda name: -sizes[name])[:MAX_PARTITIONS]
    edges_ms = await _edges_ms(cluster, sampled, bounds)
    if not edges_ms:
        return None

    async def offsets_before(edge_ms: int) -> int:
        at = (await cluster.admin.list_offsets(dict.fromkeys(sampled, AtTime(edge_ms)))).values_or_raise()
        return sum(known[name].latest if each.offset < 0 else each.offset for name, each in at.items())

    totals: list[int] = []
    for start in range(0, len(edges_ms), _CONCURRENT_CALLS):
        totals += await asyncio.gather(*map(offsets_before, edges_ms[start : start + _CONCURRENT_CALLS]))
    scale = sum(sizes.values()) / sum(sizes[name] for name in sampled)
    counts = [round((after - before) * scale) for before, after in pairwise(accumulate(totals, max))]
    step = seconds_text((edges_ms[1] - edges_ms[0]) / 1_000).replace(".0", "")
    title = f"Records per {step}" + (", estimated" if len(sampled) < len(sizes) else "")
    return Chart(title, "", [each / 1_000 for each in edges_ms], {"records": [*counts, None]}, as_bars=True)


async def _edges_ms(cluster: Cluster, partitions: Sequence[TopicPartition], bounds: Bounds) -> Sequence[int]:
    """Return the timestamps of the boundaries between the histogram's bars, which fall on round times."""
    firsts = await cluster.admin.list_offsets(dict.fromkeys(partitions, AtTime(0)))
    lasts = await cluster.admin.list_offsets(dict.fromkeys(partitions, "max_timestamp"))
    times_ms = [
        each.timestamp_ms
        for found in (firsts, lasts)
        for each in found.succeeded.values()
        if each.offset >= 0
    ]
    if not times_ms:
        return []
    first_ms, last_ms = min(times_ms), min(max(times_ms), _MAX_TIME_MS)
    first_ms = max(first_ms, bounds.since_ms or 0)
    if bounds.until_ms is not None:
        last_ms = min(last_ms, bounds.until_ms - 1)
    if first_ms > last_ms:
        return []
    least_s = (last_ms - first_ms) / 1_000 / MAX_BARS
    step_ms = 1_000 * next(
        (each for each in _STEPS_S if each >= least_s), int(least_s // 86_400 + 1) * 86_400
    )
    first, last = first_ms // step_ms, last_ms // step_ms + 1
    padding = max(0, _MIN_BARS - (last - first) + 1) // 2
    return range(max(0, first - padding) * step_ms, (last + padding) * step_ms + 1, step_ms)
