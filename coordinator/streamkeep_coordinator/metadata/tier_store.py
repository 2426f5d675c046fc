"""Commands that name the cluster's bucket and lease it to backups, and the rules for topics that use it."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.errors import InternalTopicError, InvalidRequestError, InvalidSettingError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.tier.names import is_token
from streamkeep_common.tier.recovery import CHOOSE, HELD, choose, is_held
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.defaults import tier_all_topics
from streamkeep_proto.v1.coordinator_pb2 import (
    EnableTierRequest,
    EnableTierResponse,
    LeaseBackupRequest,
    LeaseBackupResponse,
)
from streamkeep_proto.v1.metadata_pb2 import (
    BACKUP_NOT_NEEDED,
    BUCKET_ADOPTED,
    BUCKET_IGNORED,
    BUCKET_LOST,
    BUCKET_REBUILT,
    BackupOutcome,
    MetadataRecord,
    TierStoreRecord,
)

DEFAULT_DELETE_DELAY_MS = 7 * 86_400_000
DELETE_DELAYS_MS = range(1_000, 2**53 + 1)
BACKUP_INTERVALS_MS = range(2**53 + 1)
MAX_LEASE_MS = 30 * 60_000
MAX_LEASES = 16

_NOT_ENABLED = "the cluster has no bucket for tiered storage"
_ENABLE = "Run `streamctl tier enable URL` first."


def enable_tier(
    image: ClusterImage, request: EnableTierRequest, *, now_ms: int = 0
) -> Decision[EnableTierResponse]:
    """Store the bucket's URL, the delete delay or the operator's choice. A broker then writes the marker.

    `now_ms` is needed only for a request that has a backup interval.
    """
    store = TierStoreRecord(delete_delay_ms=DEFAULT_DELETE_DELAY_MS)
    if image.tier_store is not None:
        store.CopyFrom(image.tier_store)
    if request.HasField("choice"):
        _choose(image, store, request)
    else:
        _name_bucket(image, store, request)
    if request.HasField("delete_delay_ms"):
        if request.delete_delay_ms not in DELETE_DELAYS_MS:
            raise InvalidRequestError(
                f"the delete delay must be from 1 s to 2^53 ms, not {request.delete_delay_ms} ms"
            )
        store.delete_delay_ms = request.delete_delay_ms
    if request.HasField("backup_interval_ms"):
        _expect_backups(store, request.backup_interval_ms, now_ms)
    draft = Draft(image)
    if store != image.tier_store:
        draft.write(MetadataRecord(tier_store=store))
    if image.tier_store is None:
        draft.write(*tier_all_topics(image))
    return draft.decide(EnableTierResponse(store=store), validate_only=request.validate_only)


def _expect_backups(store: TierStoreRecord, interval_ms: int, now_ms: int) -> None:
    if interval_ms not in BACKUP_INTERVALS_MS:
        raise InvalidRequestError(f"the backup interval must be from 0 to 2^53 ms, not {interval_ms} ms")
    # Repeating the request, or changing the interval, must not excuse backups that are already overdue.
    was_off = store.HasField("backup_interval_ms") and not store.backup_interval_ms
    if interval_ms and (was_off or not (store.last_backup_ms or store.backups_due_since_ms)):
        store.backups_due_since_ms = now_ms
    store.backup_interval_ms = interval_ms


def _name_bucket(image: ClusterImage, store: TierStoreRecord, request: EnableTierRequest) -> None:
    url = _checked_url(request.url)
    if is_held(store):
        # A script that sets a cluster up also runs on its copy, and must not hand it the original's bucket.
        if not (request.is_moved if url != store.url else store.choice == BUCKET_REBUILT):
            raise InvalidRequestError(
                f"the cluster was recovered, and has yet to be told what to do with {store.url}",
                advice=f"Either {CHOOSE}. If that bucket is gone, enable a new one with --lost.",
            )
        store.choice = BUCKET_ADOPTED
    if url != store.url and not request.is_moved:
        if _has_objects(image):
            raise InvalidRequestError(
                f"the cluster already has objects in {store.url}",
                advice="Copy all of them to the new URL, and then enable it with --moved. If they are gone, "
                "enable it with --lost.",
            )
        store.marker = ""
    store.url = url


def _choose(image: ClusterImage, store: TierStoreRecord, request: EnableTierRequest) -> None:
    if request.choice not in (BUCKET_ADOPTED, BUCKET_IGNORED, BUCKET_LOST):
        raise InvalidRequestError(f"{request.choice} is not a choice about a bucket")
    if request.choice != BUCKET_ADOPTED and not is_token(request.folder_token):
        raise InvalidRequestError("folder_token must be 16 hexadecimal digits")
    if request.choice == BUCKET_LOST:
        store.url = _checked_url(request.url)
    elif image.tier_store is None:
        raise InvalidRequestError(_NOT_ENABLED, advice=_ENABLE)
    elif not is_held(store):
        if request.choice != store.choice:
            raise InvalidRequestError(
                f"the cluster already uses {store.url}/{store.folder or image.cluster_id}",
                advice="A bucket is adopted or ignored once, after `coordinator recover` or `rebuild`.",
            )
        return
    choose(store, request.choice, cluster_id=image.cluster_id, token=request.folder_token)


def _checked_url(url: str) -> str:
    try:
        return checked_bucket_url(url)
    except ValueError as error:
        raise InvalidRequestError(str(error)) from None


def lease_backup(
    image: ClusterImage, request: LeaseBackupRequest, *, now_ms: int
) -> Decision[LeaseBackupResponse]:
    """Take, renew or end a backup's lease, and forget the leases that have expired."""
    store = changeable_store(image)
    if len(request.lease_id) != ID_BYTES:
        raise InvalidRequestError(f"lease_id has {len(request.lease_id)} bytes, not {ID_BYTES}")
    if not 0 <= request.duration_ms <= MAX_LEASE_MS:
        raise InvalidRequestError(f"a backup lease lasts 0 to {MAX_LEASE_MS} ms, not {request.duration_ms}")
    others = [it for it in store.leases if it.lease_id != request.lease_id and it.expires_at_ms > now_ms]
    del store.leases[:]
    store.leases.extend(others)
    expires_at_ms = now_ms + request.duration_ms
    if request.duration_ms:
        if is_held(store):
            raise InvalidRequestError(HELD, advice="Then make the backup.")
        if len(others) >= MAX_LEASES:
            raise InvalidRequestError(f"{MAX_LEASES} backups are already in progress")
        store.leases.add(lease_id=request.lease_id, expires_at_ms=expires_at_ms)
    elif request.is_complete:
        store.last_backup_ms = now_ms
    if request.outcome and not request.duration_ms:
        _note_outcome(store, request.outcome, now_ms)
    return Decision((MetadataRecord(tier_store=store),), LeaseBackupResponse(expires_at_ms=expires_at_ms))


def _note_outcome(store: TierStoreRecord, outcome: BackupOutcome.ValueType, now_ms: int) -> None:
    if outcome not in BackupOutcome.values():
        raise InvalidRequestError(f"{outcome} is not an outcome of a backup")
    store.last_outcome, store.last_outcome_ms = outcome, now_ms
    if outcome == BACKUP_NOT_NEEDED:
        store.backups_due_since_ms = now_ms


def changeable_store(image: ClusterImage) -> TierStoreRecord:
    """Return a copy of the cluster's record. Raises InvalidRequestError if it has none."""
    if image.tier_store is None:
        raise InvalidRequestError(_NOT_ENABLED, advice=_ENABLE)
    store = TierStoreRecord()
    store.CopyFrom(image.tier_store)
    return store


def check_tier_settings(image: ClusterImage, topic: TopicImage, settings: Mapping[str, str]) -> None:
    """Raise an error unless the topic may be given these settings."""
    if settings.get("tier") != "on":
        return
    if topic.internal:
        raise InternalTopicError(f"{topic.name} is an internal topic and cannot be tiered")
    if image.tier_store is None:
        raise InvalidSettingError(f"cannot set tier=on, because {_NOT_ENABLED}", advice=_ENABLE)


def _has_objects(image: ClusterImage) -> bool:
    """Return whether the bucket has, or may be about to get, objects other than the marker."""
    if image.tier_store is None or not image.tier_store.marker:
        return False
    return bool(image.deleted_folders) or any(topic.tiers for topic in image.topics.values())
