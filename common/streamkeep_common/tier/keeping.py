"""Decides for how long the bucket keeps what the cluster no longer uses. This module performs no I/O.

That is the delete delay, and longer for the newest backup: it must stay restorable until another replaces it,
because the job that makes them can stop unnoticed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from streamkeep_common.settings import COMPACT
from streamkeep_proto.v1.metadata_pb2 import TierFolderRecord, TierStoreRecord

NEWEST_BACKUP_MS: Final = 30 * 86_400_000
"""How long beyond the delete delay the newest backup is kept."""
LONGEST_BACKUP_MS: Final = 3_600_000
"""The cluster knows only when a backup ended. It began less than this before, as its lease is half as long,
and also less than one delete delay before, or it would have expired."""


class Cutoffs(NamedTuple):
    """What a partition has used since these times must stay. `manifests_ms` is never the later one."""

    objects_ms: int
    manifests_ms: int


def needed_since_ms(store: TierStoreRecord, now_ms: int) -> int:
    """Return the time from which on the backups are kept, and all that a restore of one may read."""
    delay_ms, ended_ms = store.delete_delay_ms, store.last_backup_ms
    if not ended_ms or now_ms - ended_ms > delay_ms + NEWEST_BACKUP_MS:
        return now_ms - delay_ms
    return min(now_ms - delay_ms, ended_ms - min(delay_ms, LONGEST_BACKUP_MS))


def has_erasure_deadline(settings: Mapping[str, str]) -> bool:
    """Return whether somebody has set by when a topic's values must go. Pass `TopicImage.settings`."""
    return _is_limited(settings, "max_compaction_lag_ms") or (
        _is_limited(settings, "retention_ms") and settings.get("cleanup_policy") != COMPACT
    )


def _is_limited(settings: Mapping[str, str], name: str) -> bool:
    return settings.get(name, "-1") != "-1"


def cutoffs(store: TierStoreRecord, settings: Mapping[str, str], now_ms: int) -> Cutoffs:
    """Return what the sweep of a topic with these settings must keep.

    A value with a deadline leaves the bucket two delete delays after the log, whatever a backup needs.
    Compaction spends the first of those before it replaces its objects. Manifests, which have none, stay.
    """
    since_ms = needed_since_ms(store, now_ms)
    if not has_erasure_deadline(settings):
        return Cutoffs(since_ms, since_ms)
    is_erased_late = COMPACT in settings.get("cleanup_policy", "") and _is_limited(
        settings, "max_compaction_lag_ms"
    )
    return Cutoffs(max(since_ms, now_ms - (1 if is_erased_late else 2) * store.delete_delay_ms), since_ms)


def may_be_emptied(deleted: TierFolderRecord, store: TierStoreRecord, now_ms: int) -> bool:
    """Return whether a deleted topic's folder has been kept for long enough."""
    cutoff_ms = needed_since_ms(store, now_ms) if deleted.waits_for_backup else now_ms - store.delete_delay_ms
    return deleted.deleted_at_ms <= cutoff_ms
