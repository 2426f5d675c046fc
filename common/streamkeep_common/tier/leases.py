"""The lease under which a backup is taken, which keeps the records of tiered topics from being removed."""

from __future__ import annotations

from streamkeep_common.errors import UnavailableError
from streamkeep_proto.v1.metadata_pb2 import TierStoreRecord


def is_leased(store: TierStoreRecord | None, now_ms: int) -> bool:
    return store is not None and any(lease.expires_at_ms > now_ms for lease in store.leases)


def backup_in_progress(partition: str) -> UnavailableError:
    """Return the retriable error for a deletion during a backup."""
    return UnavailableError(
        f"records of {partition} cannot be deleted while a backup is being taken",
        advice="Try again when the backup has finished.",
    )
