"""The broker's metrics of tiered storage and backups."""

from __future__ import annotations

from streamkeep_broker.services.tier import describe_uploads
from streamkeep_broker.tier.tiers import Tiers
from streamkeep_common.server.metrics import Metrics


def watch_tiers(metrics: Metrics, tiers: Tiers) -> None:
    """Export the broker's use of the bucket, and the state of the tiered partitions that it leads."""
    _watch_bucket(metrics, tiers)
    gauge = metrics.gauge
    pending = gauge(
        "tier_pending_bytes", "Bytes of the tiered partitions led here that are not in the bucket"
    )
    overdue = gauge("tier_upload_overdue_seconds", "The longest time for which an upload has been due")
    unreadable = gauge(
        "tier_unreadable_partitions", "Partitions in which a read or a check met a missing or damaged object"
    )
    blocked = gauge("tier_blocked_sweeps", "Folders in the bucket that this broker could not sweep")
    backup = gauge(
        "backup_last_success_timestamp_seconds", "When the cluster's latest backup ended; 0 = never"
    )

    def refresh() -> None:
        uploads, store = describe_uploads(tiers), tiers.image().tier_store
        pending.set(sum(each.pending_bytes for each in uploads))
        overdue.set(max((each.overdue_ms for each in uploads), default=0) / 1000)
        unreadable.set(sum(bool(tier.read_problem) for tier in tiers))
        blocked.set(
            sum(bool(each.sweep_problem) for each in uploads)
            + len(tiers.sweeper.shared_folders)
            + bool(tiers.sweeper.failure)
        )
        backup.set(0 if store is None else store.last_backup_ms / 1000)

    metrics.before_render(refresh)


def _watch_bucket(metrics: Metrics, tiers: Tiers) -> None:
    store = tiers.store
    usable = metrics.gauge(
        "tier_bucket_usable", "0 if the cluster has a bucket whose marker cannot be read here"
    )
    usable.set_function(lambda: tiers.image().tier_store is None or not store.problem)
    cached = metrics.gauge("tier_cache_bytes", "Memory used by downloads from the bucket")
    cached.set_function(lambda: tiers.downloads.used_bytes)
    counters = [
        metrics.counter("tier_uploaded_bytes", "Bytes written to the bucket"),
        metrics.counter("tier_downloaded_bytes", "Bytes read from the bucket"),
        metrics.counter("tier_errors", "Requests to the bucket that failed"),
    ]
    counted = [0, 0, 0]

    def refresh() -> None:
        totals = [store.uploaded_bytes, store.downloaded_bytes, store.errors]
        for counter, total, before in zip(counters, totals, counted, strict=True):
            counter.inc(total - before)
        counted[:] = totals

    metrics.before_render(refresh)
