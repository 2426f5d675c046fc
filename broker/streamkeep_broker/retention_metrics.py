"""The metrics of `retain_for` in the partitions that this broker leads, computed at each scrape."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from streamkeep_broker.log.retention import FOR_EVER
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.services.retained_groups import RetainedGroups
from streamkeep_common.server.metrics import Metrics

MAX_SERIES = 1_000
"""How many pairs of a topic and a group each metric has at most. Those with the greatest values are kept."""


class RetentionMetrics:
    """Exports how much each named group keeps beyond retention, and which names match no reader."""

    def __init__(
        self, metrics: Metrics, partitions: Partitions, groups: RetainedGroups, clock: RetentionClock
    ) -> None:
        self._partitions = partitions
        self._groups = groups
        self._clock = clock
        labels = ("topic", "group")
        self._bytes = metrics.gauge(
            "retained_for_bytes", "Bytes past retention_ms that wait for a group in retain_for", labels
        )
        self._unmatched = metrics.gauge(
            "retain_for_unmatched", "1 if a name in retain_for has no offset in the topic", labels
        )
        metrics.before_render(self._refresh)

    def _refresh(self) -> None:
        sizes, unmatched = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
        now_ms = self._clock.now_ms()
        for partition in self._partitions:
            log = partition.log
            if not (log.settings.retain_for and partition.leads) or log.is_mirror:
                continue
            expired = list(_expired(partition, now_ms))
            # A last marker keeps its segment, but no reader could do anything about that.
            records_end = log.high_watermark - (log.transactions.markers_end == log.high_watermark)
            for name in log.settings.retain_for:
                offset = log.progress.needed_from([name])
                sizes[log.topic, name] += sum(size for end, size in expired if offset < min(end, records_end))
                if log.partition == 0:
                    unmatched[log.topic, name] = (name, log.topic_id) in self._groups.unmatched
        for gauge, values in ((self._bytes, sizes), (self._unmatched, unmatched)):
            gauge.clear()
            for labels, value in values.most_common(MAX_SERIES):
                gauge.labels(*labels).set(value)


def _expired(partition: Partition, now_ms: int) -> Iterator[tuple[int, int]]:
    """Yield the end offset and size of each object and segment that only `retain_for` keeps.

    This reads neither the disk nor the bucket, because retention has loaded what it needs.
    """
    log, tier = partition.log, partition.tier
    if not log.settings.deletes or log.settings.retention_ms == FOR_EVER:
        return
    oldest_ms, end_offset = now_ms - log.settings.retention_ms, log.start_offset
    for entry in tier.remote.last_manifest.objects if tier is not None and tier.serves else ():
        if entry.end_offset > end_offset:
            if entry.largest_timestamp_ms >= oldest_ms:
                return
            yield (end_offset := entry.end_offset), entry.frames_bytes
    for segment in log.segments:
        if segment.next_offset > end_offset:
            if segment.known_largest is None or segment.known_largest.timestamp_ms >= oldest_ms:
                return
            yield segment.next_offset, segment.size
