"""Changes the pointers that say which records of a partition are in the bucket.

A pointer changes in the same log as the partition's leader, so a deposed leader's upload is never committed.
It always satisfies start_offset <= released_offset <= end_offset.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from streamkeep_common.errors import (
    FencedLeaderEpochError,
    InvalidRequestError,
    InvalidSettingError,
    NotLeaderError,
    StalePartitionEpochError,
    StreamkeepError,
    UnavailableError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.settings import COMPACT
from streamkeep_common.tier.leases import backup_in_progress, is_leased
from streamkeep_common.tier.names import is_marker_name, parse_manifest_name
from streamkeep_common.tier.recovery import HELD, is_held, may_have_lost_pointers
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.deletion import finished_removals
from streamkeep_coordinator.metadata.find import Found, current_broker, find_partition
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.tier_store import changeable_store
from streamkeep_coordinator.metadata.topic_settings import CLEANUP_POLICY
from streamkeep_proto.v1.coordinator_pb2 import AlterTiersRequest, AlterTiersResponse, TierChange
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_RESTART,
    MetadataRecord,
    MirrorCut,
    TierFolderRecord,
    TierRecord,
)


def alter_tiers(
    image: ClusterImage, request: AlterTiersRequest, *, now_ms: int
) -> Decision[AlterTiersResponse]:
    """Apply a broker's uploads and deletions, and return one outcome per partition."""
    current_broker(image, request.broker_id, request.broker_epoch)
    if len({(each.topic_id, each.partition) for each in request.changes}) < len(request.changes):
        raise InvalidRequestError("a partition appears twice in the request")
    draft, response, new_epochs = Draft(image), AlterTiersResponse(), PartitionChanges()
    draft.write(*_store_records(image, request))
    for change in request.changes:
        try:
            found = find_partition(image, change.topic_id, change.partition)
            check_leader(found, request.broker_id, change.leader_epoch)
            pointer = _changed(image, found, change, now_ms)
        except StreamkeepError as error:
            response.outcomes.append(to_proto(error))
            continue
        response.outcomes.add()
        if change.HasField("final_offset") and found.topic.closed_at_ms:
            pointer.is_final = pointer.end_offset >= change.final_offset  # it may have been emptied since
        if pointer != found.topic.tiers.get(change.partition):
            draft.write(MetadataRecord(tier=pointer))
        if change.adopts and pointer.manifest:  # the leader must compare its log with this pointer
            new_epochs.add(Change(found.partition, found.partition.leader_and_isr, new_leader_epoch=True))
    draft.write(*new_epochs.records())
    closing = dict.fromkeys(each.topic_id for each in request.changes if each.HasField("final_offset"))
    draft.write(*finished_removals(draft.image, closing, now_ms))
    return draft.decide(response)


def _store_records(image: ClusterImage, request: AlterTiersRequest) -> Iterator[MetadataRecord]:
    store = changeable_store(image)
    if (request.url, request.folder) != (store.url, store.folder) or is_held(store):
        return
    if is_marker_name(request.marker) and not store.marker:
        store.marker = request.marker
        yield MetadataRecord(tier_store=store)
    for folder in sorted(image.deleted_folders.keys() & set(request.emptied_folders)):
        yield MetadataRecord(tier_folder=TierFolderRecord(folder=folder))


def check_leader(found: Found, broker_id: int, leader_epoch: int) -> None:
    if leader_epoch != found.partition.leader_epoch:
        raise FencedLeaderEpochError(f"{found.name} is at leader epoch {found.partition.leader_epoch}")
    if found.partition.leader != broker_id:
        raise NotLeaderError(f"the leader of {found.name} is now broker {found.partition.leader}")


def _changed(image: ClusterImage, found: Found, change: TierChange, now_ms: int) -> TierRecord:
    known, folder = found.topic.tiers.get(change.partition), _check_may_change(image, found, change)
    before = known or TierRecord(is_backup_only=_compacts(found.topic))
    is_exact = before.has_exact_start or _sets_exact_start(before, change)
    if change.forgets:
        pointer = _forgotten(found.name, before, change, folder)
        pointer.has_exact_start = is_exact
        return pointer
    is_deletion = known is not None and not known.is_backup_only and change.start_offset > known.start_offset
    if is_deletion and is_leased(image.tier_store, now_ms):
        raise backup_in_progress(found.name)
    pointer = _uploaded(found.name, before, change, now_ms) if change.HasField("uploaded") else _copy(before)
    pointer.topic_id, pointer.partition = change.topic_id, change.partition
    pointer.cluster_epoch, pointer.has_exact_start = image.cluster_epoch, is_exact
    raise_start(pointer, max(change.start_offset, pointer.start_offset))
    if change.released_offset > pointer.released_offset:
        if pointer.is_backup_only or change.released_offset > pointer.end_offset:
            raise InvalidRequestError(f"{found.name} must stay on disk up to offset {change.released_offset}")
        pointer.released_offset = change.released_offset
        pointer.ClearField("released_timestamp_ms")
        if change.HasField("released_timestamp_ms"):
            pointer.released_timestamp_ms = change.released_timestamp_ms
    return pointer


def _sets_exact_start(before: TierRecord, change: TierChange) -> bool:
    """Return whether the change may forget objects for whose sake a replica has removed its segments."""
    return (change.adopts or change.forgets) and not before.is_backup_only


def _check_may_change(image: ClusterImage, found: Found, change: TierChange) -> str:
    """Raise an error unless the pointer may change in this way now, and return the cluster's folder."""
    known, store = found.topic.tiers.get(change.partition), image.tier_store
    assert store is not None, "`_store_records` has checked it"
    if is_held(store):
        raise UnavailableError(HELD)
    if change.adopts:
        return store.folder
    if known is None and (change.forgets or found.topic.settings.get("tier") != "on"):
        raise InvalidRequestError(f"{found.name} has tier=off, or no pointer")
    if known.cluster_epoch < image.cluster_epoch if known else may_have_lost_pointers(image, found.topic):
        raise StalePartitionEpochError(f"the pointer of {found.name} is from before a forced recovery")
    if change.HasField("uploaded") and change.uploaded.folder != store.folder:
        raise StalePartitionEpochError(f"{found.name} was uploaded to a folder that the cluster has left")
    return store.folder


def _uploaded(name: str, before: TierRecord, change: TierChange, now_ms: int) -> TierRecord:
    """Return the pointer to a new manifest, keeping the deletions that were committed during its upload."""
    pointer = _copy(change.uploaded)
    manifest = parse_manifest_name(pointer.manifest)
    if manifest is None or manifest.generation != pointer.generation:
        raise InvalidRequestError(f"the new manifest of {name} has an invalid name")
    if not 0 <= pointer.start_offset <= pointer.end_offset:
        raise InvalidRequestError(f"the new manifest of {name} has invalid offsets")
    step = pointer.generation - before.generation
    if step < 1 or (step > 1 and not change.adopts) or pointer.is_backup_only != before.is_backup_only:
        raise StalePartitionEpochError(
            f"the pointer of {name} has changed, at generation {before.generation}"
        )
    pointer.committed_at_ms = max(now_ms, before.committed_at_ms)
    pointer.released_offset = 0
    if before.HasField("released_timestamp_ms") and not change.adopts:
        pointer.released_timestamp_ms = before.released_timestamp_ms
    if not pointer.is_backup_only:  # otherwise the manifest may start over
        if before.start_offset < before.end_offset > pointer.end_offset and not change.adopts:
            raise InvalidRequestError(f"the new manifest of {name} ends below offset {before.end_offset}")
        pointer.released_offset = min(before.released_offset, pointer.end_offset)
        raise_start(pointer, max(before.start_offset, pointer.start_offset))
    return pointer


def _forgotten(name: str, before: TierRecord, change: TierChange, folder: str) -> TierRecord:
    """Return an empty pointer. In its old folder it keeps the manifest, whose history the sweep follows."""
    if change.released_offset != before.released_offset:
        raise StalePartitionEpochError(f"the replicas of {name} may no longer have what its leader had")
    pointer = _copy(before)
    if pointer.folder != folder:
        pointer.folder, pointer.manifest = folder, ""
    pointer.start_offset = pointer.released_offset = max(change.start_offset, before.start_offset)
    pointer.size_bytes = 0
    _move_end(pointer, pointer.start_offset)
    return pointer


def raise_start(pointer: TierRecord, offset: int) -> None:
    """Make the pointer start at `offset`, and raise its other offsets to at least that.

    If the end stayed below the start, a leader with a short log could acknowledge records below the start.
    """
    pointer.start_offset = offset
    pointer.released_offset = max(pointer.released_offset, offset)
    if offset > pointer.end_offset:
        _move_end(pointer, offset)


def cut_pointers(topic: TopicImage, cuts: Iterable[MirrorCut]) -> Iterator[MetadataRecord]:
    """Yield the pointers that a mirror's new cuts lower. Otherwise a leader would restore void records."""
    for cut in cuts:
        known = topic.tiers.get(cut.partition)
        if known is None or (cut.kind != CUT_RESTART and cut.offset >= known.end_offset):
            continue
        pointer = _copy(known)
        _move_end(pointer, cut.offset)
        is_emptied = cut.kind == CUT_RESTART or known.is_backup_only
        pointer.start_offset = cut.offset if is_emptied else min(known.start_offset, cut.offset)
        pointer.released_offset = max(pointer.start_offset, min(known.released_offset, cut.offset))
        yield MetadataRecord(tier=pointer)


def repurposed_pointers(before: TopicImage, after: TopicImage) -> list[MetadataRecord]:
    """Return the pointers of a topic whose settings change, if it starts or stops being compacted.

    Raises InvalidSettingError if compaction would have to deal with records that are only in the bucket.
    """
    if _compacts(before) == _compacts(after):
        return []
    records = []
    for number, known in sorted(before.tiers.items()):
        pointer = _copy(known)
        pointer.is_backup_only, pointer.has_exact_start = _compacts(after), False
        if not pointer.is_backup_only:  # elections have ignored it, so the logs may not continue it
            pointer.start_offset = pointer.released_offset = 0
            _move_end(pointer, 0)
        elif known.released_offset > known.start_offset:
            raise InvalidSettingError(
                f"cannot compact {before.name}: the records of partition {number} below offset "
                f"{known.released_offset} are only in the bucket",
                advice="Delete those records, or copy the topic into a compacted one.",
            )
        records.append(MetadataRecord(tier=pointer))
    return records


def _move_end(pointer: TierRecord, offset: int) -> None:
    pointer.end_offset, pointer.last_epoch, pointer.is_final = offset, 0, False
    pointer.compacted_end = min(pointer.compacted_end, offset)
    pointer.markers_end = min(pointer.markers_end, offset)
    del pointer.outcomes[:]


def _compacts(topic: TopicImage) -> bool:
    return COMPACT in topic.settings.get(CLEANUP_POLICY, "")


def _copy(pointer: TierRecord) -> TierRecord:
    copy = TierRecord()
    copy.CopyFrom(pointer)
    return copy
