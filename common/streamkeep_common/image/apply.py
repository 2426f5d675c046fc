"""Applies metadata records to the cluster image. The records of one log entry are applied atomically.

Records are validated before they are proposed, so a record that contradicts the image means that the log is
corrupt or belongs to another cluster. The process must then stop rather than guess.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from functools import lru_cache
from typing import Any, TypeVar

from streamkeep_common.image.delta import ImageDelta
from streamkeep_common.image.edit import ImageEdit, InvalidEditError, TopicDraft
from streamkeep_common.image.features import (
    check_feature_level,
    check_known,
)
from streamkeep_common.image.model import BrokerImage, ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.settings.topic import COMPACT
from streamkeep_common.topics import is_internal
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerFencedRecord,
    BrokerRecord,
    BrokerRemovedRecord,
    ClusterRecord,
    CoordinatorDefaultsRecord,
    DeletionHoldRecord,
    FeatureLevelRecord,
    MetadataRecord,
    MirrorRecord,
    NoOpRecord,
    PartitionChangeRecord,
    PartitionChangesRecord,
    PartitionPlacementRecord,
    PartitionRecord,
    PartitionStanding,
    PredecessorsRecord,
    ProducerIdsRecord,
    QuorumRecord,
    ReplicaGoalRecord,
    SetAsideSwitchRecord,
    SettingRecord,
    TierFolderRecord,
    TierRecord,
    TierStoreRecord,
    TopicClosedRecord,
    TopicRecord,
    TopicRemovedRecord,
)

LOST_EPOCHS = 1 << 16
"""How far a forced recovery of the metadata quorum advances every leader epoch and partition epoch.

The recovery may lose the latest elections. If one of their epochs were reused, another leader would write
different records under it, and the divergence would be undetectable.
"""
LOST_PRODUCER_IDS = 1 << 32
"""How many producer ids a forced recovery of the metadata quorum skips.

Brokers may still allocate ids from blocks that the recovery lost. If a second producer got the same id, its
first record would be mistaken for a duplicate.
"""

_RAISES_EPOCHS_SINCE = 3
_AWAITS_LOGS_SINCE = 11
"""The feature levels from which a forced recovery has had each of its effects.

Replaying an old recovery must do what it did at the time, or the image would differ from the one on which the
later entries were decided. So these never follow the minimum feature level.
"""

T = TypeVar("T")


class InconsistentMetadataError(Exception):
    """A committed metadata record contradicts the cluster metadata to which it was being applied.

    The metadata is left unchanged, and the process must stop.
    """


def apply(
    image: ClusterImage, records: Iterable[MetadataRecord], index: int
) -> tuple[ClusterImage, ImageDelta]:
    """Apply the records of one committed metadata log entry, and return the new image and what changed.

    `index` is the entry's log index, and must be greater than `image.index`.

    Raises UnsupportedFeatureError for an unknown record type, field or feature level, and
    InconsistentMetadataError for a record that contradicts the image. `image` is unchanged in both cases.
    """
    if index <= image.index:
        raise InconsistentMetadataError(f"metadata entry {index} does not follow entry {image.index}")
    edit = ImageEdit(image)
    apply_records(edit, records, f"metadata entry {index}")
    return edit.finish(index)


def apply_records(edit: ImageEdit, records: Iterable[MetadataRecord], where: str) -> None:
    """Apply metadata records to an image that is being edited.

    Raises the same errors as `apply`, after which `edit` is unusable. `where` names the log entry or snapshot
    that the records come from, for error messages.
    """
    for record in records:
        kind = check_known(record, where)
        try:
            _HANDLERS[kind](edit, getattr(record, kind))
        except InvalidEditError as error:
            raise InconsistentMetadataError(f"{where}, {kind}: {error}") from None


def _no_op(edit: ImageEdit, record: NoOpRecord) -> None:
    """Apply a no-op record, which changes nothing."""


def _cluster(edit: ImageEdit, record: ClusterRecord) -> None:
    if edit.cluster_id:
        raise InvalidEditError(f"the cluster already has the id {edit.cluster_id}")
    edit.cluster_id = record.cluster_id


def _feature_level(edit: ImageEdit, record: FeatureLevelRecord) -> None:
    check_feature_level(record.level)
    if record.level < edit.feature_level:
        raise InvalidEditError(
            f"the feature level cannot decrease from {edit.feature_level} to {record.level}"
        )
    edit.feature_level = record.level


def _quorum(edit: ImageEdit, record: QuorumRecord) -> None:
    if record.cluster_epoch < max(edit.quorum.cluster_epoch if edit.quorum else 0, 1):
        raise InvalidEditError(f"the cluster epoch cannot go back to {record.cluster_epoch}")
    ids = [member.coordinator_id for member in record.members]
    if ids != sorted(set(ids)) or not any(member.voter for member in record.members):
        raise InvalidEditError(f"members {ids} must be unique, sorted by id, and include a voter")
    if any(len(member.directory_id) != ID_BYTES for member in record.members):
        raise InvalidEditError(f"the data directory id of each quorum member must have {ID_BYTES} bytes")
    is_recovered = edit.quorum is not None and record.cluster_epoch > edit.quorum.cluster_epoch
    if is_recovered and edit.feature_level >= _RAISES_EPOCHS_SINCE:
        edit.raise_epochs(LOST_EPOCHS)
        edit.next_producer_id += LOST_PRODUCER_IDS
    if is_recovered and edit.feature_level >= _AWAITS_LOGS_SINCE:
        # A replica may have left the ISR in a lost entry. If it led, the others would truncate their logs.
        edit.await_longest_logs()
    edit.quorum = QuorumRecord()
    edit.quorum.CopyFrom(record)


def _broker(edit: ImageEdit, record: BrokerRecord) -> None:
    """Apply a broker's registration record.

    A broker with a new broker epoch starts out fenced. If the epoch is unchanged, the broker stays fenced or
    unfenced as it was.
    """
    known = edit.broker(record.broker_id)
    least = known.broker_epoch if known is not None else edit.removed_brokers.get(record.broker_id, 0) + 1
    if record.broker_epoch < least:
        raise InvalidEditError(
            f"the epoch of broker {record.broker_id} cannot go back to {record.broker_epoch}"
        )
    own = BrokerRecord()  # a copy, because a submessage would keep the whole entry in memory
    own.CopyFrom(record)
    is_new = known is None or known.broker_epoch < record.broker_epoch
    edit.set_broker(BrokerImage(own, fenced=is_new or (known is not None and known.fenced)))


def _broker_fenced(edit: ImageEdit, record: BrokerFencedRecord) -> None:
    known = edit.broker(record.broker_id)
    if known is None or known.broker_epoch != record.broker_epoch:
        raise InvalidEditError(
            f"broker {record.broker_id} is not registered with epoch {record.broker_epoch}"
        )
    edit.set_broker(known._replace(fenced=record.fenced))


def _topic(edit: ImageEdit, record: TopicRecord) -> None:
    edit.add_topic(TopicImage(record.topic_id, record.name, internal=record.internal))


def _replica_goal(edit: ImageEdit, record: ReplicaGoalRecord) -> None:
    edit.draft(record.topic_id).replica_goal = record.replication_factor


def _topic_closed(edit: ImageEdit, record: TopicClosedRecord) -> None:
    edit.draft(record.topic_id).closed_at_ms = record.closed_at_ms


def _topic_removed(edit: ImageEdit, record: TopicRemovedRecord) -> None:
    edit.remove_topic(record.topic_id)


def _broker_removed(edit: ImageEdit, record: BrokerRemovedRecord) -> None:
    edit.remove_broker(record.broker_id)


def _partition(edit: ImageEdit, record: PartitionRecord) -> None:
    draft = edit.draft(record.topic_id)
    if record.partition != len(draft.partitions):
        raise InvalidEditError(
            f"{draft.name} has {len(draft.partitions)} partitions, so the next one to add must be number "
            f"{len(draft.partitions)}, not {record.partition}"
        )
    draft.put(_image(draft, record))


def _partition_placement(edit: ImageEdit, record: PartitionPlacementRecord) -> None:
    """Apply a record that replaces a partition's whole state, including its replicas.

    Raises InvalidEditError if the record's epochs cannot follow the current ones, or if it removes a replica
    without a new leader epoch.
    """
    draft = edit.draft(record.partition.topic_id)
    after = _image(draft, record.partition)
    before = _follows(draft, after.partition, after.leader_epoch, after.partition_epoch)
    if after.leader_epoch == before.leader_epoch and not set(before.replicas) <= set(after.replicas):
        raise InvalidEditError(
            f"cannot remove a replica from {draft.name}-{after.partition} without increasing its leader epoch"
        )
    draft.put(after)


def _image(draft: TopicDraft, record: PartitionRecord) -> PartitionImage:
    if len(record.replicas) != len(record.directory_ids):
        raise InvalidEditError(f"not every replica of {draft.name}-{record.partition} has a directory")
    return PartitionImage(
        topic_id=draft.topic_id,
        partition=record.partition,
        replicas=_shared(tuple(record.replicas)),
        directory_ids=_shared(tuple(record.directory_ids)),
        isr=_shared(tuple(record.isr)),
        elr=_shared(tuple(record.elr)),
        leader=record.leader,
        leader_epoch=record.leader_epoch,
        partition_epoch=record.partition_epoch,
        adding_replicas=_shared(tuple(record.adding_replicas)),
        removing_replicas=_shared(tuple(record.removing_replicas)),
        last_members=_shared(tuple(record.last_members)),
        move_rate_bytes=record.move_rate_bytes,
    )


def _partition_change(edit: ImageEdit, record: PartitionChangeRecord) -> None:
    """Apply a change to one partition's leader and ISR, stored in the old format of feature level 1."""
    draft = edit.draft(record.topic_id)
    _set_leader_and_isr(
        draft, record.partition, _leader_and_isr(record), record.leader_epoch, record.partition_epoch
    )


def _partition_changes(edit: ImageEdit, record: PartitionChangesRecord) -> None:
    """Apply a record that changes the leaders, ISRs and epochs of several partitions of one topic."""
    draft = edit.draft(record.topic_id)
    standings = [_leader_and_isr(each) for each in record.standings]
    try:
        for number, at, leader_epoch, partition_epoch in zip(
            record.partitions,
            record.standing_indexes,
            record.leader_epochs,
            record.partition_epochs,
            strict=True,
        ):
            _set_leader_and_isr(draft, number, standings[at], leader_epoch, partition_epoch)
    except (ValueError, IndexError):
        raise InvalidEditError(
            f"the metadata record that changes partitions of topic {draft.name} is malformed"
        ) from None


def _leader_and_isr(record: PartitionChangeRecord | PartitionStanding) -> LeaderAndIsr:
    isr, elr = _shared(tuple(record.isr)), _shared(tuple(record.elr))
    if isinstance(record, PartitionChangeRecord):
        return LeaderAndIsr(isr, elr, record.leader)
    return LeaderAndIsr(isr, elr, record.leader, _shared(tuple(record.last_members)))


def _set_leader_and_isr(
    draft: TopicDraft, number: int, leader_and_isr: LeaderAndIsr, leader_epoch: int, partition_epoch: int
) -> None:
    """Set a partition's leader, ISR and epochs. Raises InvalidEditError if the epochs are out of order."""
    before = _follows(draft, number, leader_epoch, partition_epoch)
    isr, elr, leader, last_members = leader_and_isr
    # The constructor takes a third of the time of _replace, and this is the hottest line when a broker dies.
    draft.put(
        PartitionImage(
            before.topic_id,
            number,
            before.replicas,
            before.directory_ids,
            isr,
            elr,
            leader,
            leader_epoch,
            partition_epoch,
            before.adding_replicas,
            before.removing_replicas,
            last_members,
            before.move_rate_bytes,
        )
    )


def _follows(draft: TopicDraft, number: int, leader_epoch: int, partition_epoch: int) -> PartitionImage:
    """Check that a partition may advance to these epochs, and return its current state.

    Raises InvalidEditError unless the partition epoch grows by exactly one and the leader epoch does not
    decrease.
    """
    if number >= len(draft.partitions):
        raise InvalidEditError(f"{draft.name} has no partition {number}")
    before = draft.partitions[number]
    if partition_epoch != before.partition_epoch + 1 or leader_epoch < before.leader_epoch:
        raise InvalidEditError(
            f"{draft.name}-{number} at leader epoch {before.leader_epoch} and partition epoch "
            f"{before.partition_epoch} cannot change to {leader_epoch} and {partition_epoch}"
        )
    return before


def _setting(edit: ImageEdit, record: SettingRecord) -> None:
    draft = edit.draft(record.topic_id)
    draft.overrides = _with_value(draft.overrides, record)


def _kafka_config(edit: ImageEdit, record: SettingRecord) -> None:
    draft = edit.draft(record.topic_id)
    draft.kafka_configs = _with_value(draft.kafka_configs, record)


def _topic_default(edit: ImageEdit, record: SettingRecord) -> None:
    covering = edit.defaults.covering_state - {record.name}
    if record.covers_state:
        covering |= {record.name}
    cluster = _with_value(edit.defaults.cluster, record)
    edit.set_defaults(edit.defaults._replace(cluster=cluster, covering_state=covering))


def _coordinator_defaults(edit: ImageEdit, record: CoordinatorDefaultsRecord) -> None:
    settings = {each.name: each.value for each in record.settings}
    edit.set_defaults(edit.defaults._replace(coordinator=settings), keeps_values=True)


def _cluster_kafka_config(edit: ImageEdit, record: SettingRecord) -> None:
    edit.kafka_configs = _with_value(edit.kafka_configs, record)


def _with_value(values: Mapping[str, str], record: SettingRecord) -> dict[str, str]:
    """Return `values` with the record's value, or without its name if it has none."""
    others = {name: text for name, text in values.items() if name != record.name}
    return others | {record.name: record.value} if record.HasField("value") else others


def _mirror(edit: ImageEdit, record: MirrorRecord) -> None:
    draft = edit.draft(record.topic_id)
    if draft.mirror is not None and record.version != draft.mirror.version + 1:
        raise InvalidEditError(
            f"a change to the mirroring state of topic {draft.name} is out of order: version "
            f"{record.version} cannot follow version {draft.mirror.version}"
        )
    before = draft.resolved(edit.defaults)
    draft.mirror = MirrorRecord()  # a copy, because a submessage would keep the whole entry in memory
    draft.mirror.CopyFrom(record)
    if before.mirror is not None:  # A promoted mirror takes more defaults, which must not delete its records.
        draft.keep_values(before, edit.defaults)


def _deletion_hold(edit: ImageEdit, record: DeletionHoldRecord) -> None:
    if record.topic_id:
        edit.draft(record.topic_id).hold = deepcopy(record.hold) if record.hold.cause else None
        return
    for draft in edit.all_drafts():
        if not (is_internal(draft.name) and draft.overrides.get("cleanup_policy") == COMPACT):
            draft.hold = deepcopy(draft.hold or record.hold)
            draft.hold.cause = record.hold.cause


def _set_aside_switch(edit: ImageEdit, record: SetAsideSwitchRecord) -> None:
    edit.set_aside_disabled = record.disabled


def _tier_store(edit: ImageEdit, record: TierStoreRecord) -> None:
    edit.tier_store = TierStoreRecord()  # a copy, as in `_mirror`
    edit.tier_store.CopyFrom(record)


def _predecessors(edit: ImageEdit, record: PredecessorsRecord) -> None:
    edit.predecessors = tuple(deepcopy(record).predecessors)


def _tier(edit: ImageEdit, record: TierRecord) -> None:
    draft = edit.draft(record.topic_id)
    if record.partition >= len(draft.partitions):
        raise InvalidEditError(f"{draft.name} has no partition {record.partition}")
    pointer = draft.tiers[record.partition] = TierRecord()
    pointer.CopyFrom(record)


def _tier_folder(edit: ImageEdit, record: TierFolderRecord) -> None:
    folders = edit.deleted_folders = {**edit.deleted_folders, record.folder: deepcopy(record)}
    if not record.deleted_at_ms:
        del folders[record.folder]


def _producer_ids(edit: ImageEdit, record: ProducerIdsRecord) -> None:
    if record.next_producer_id < edit.next_producer_id:
        if edit.quorum is not None and edit.quorum.cluster_epoch > 1:
            return  # written by a coordinator that predates LOST_PRODUCER_IDS
        raise InvalidEditError(
            f"the next producer id cannot decrease from {edit.next_producer_id} to {record.next_producer_id}"
        )
    edit.next_producer_id = record.next_producer_id


_HANDLERS: dict[str, Callable[[ImageEdit, Any], None]] = {
    "no_op": _no_op,
    "cluster": _cluster,
    "feature_level": _feature_level,
    "broker": _broker,
    "broker_fenced": _broker_fenced,
    "broker_removed": _broker_removed,
    "topic": _topic,
    "topic_removed": _topic_removed,
    "partition": _partition,
    "partition_placement": _partition_placement,
    "partition_change": _partition_change,
    "partition_changes": _partition_changes,
    "setting": _setting,
    "kafka_config": _kafka_config,
    "topic_default": _topic_default,
    "coordinator_defaults": _coordinator_defaults,
    "cluster_kafka_config": _cluster_kafka_config,
    "mirror": _mirror,
    "deletion_hold": _deletion_hold,
    "replica_goal": _replica_goal,
    "topic_closed": _topic_closed,
    "set_aside_switch": _set_aside_switch,
    "tier_store": _tier_store,
    "predecessors": _predecessors,
    "tier": _tier,
    "tier_folder": _tier_folder,
    "producer_ids": _producer_ids,
    "quorum": _quorum,
    "user": lambda edit, record: edit.access().set_user(record),
    "acl": lambda edit, record: edit.access().add_acl(record),
    "acl_removed": lambda edit, record: edit.access().remove_acl(record),
    "quota": lambda edit, record: edit.access().set_quota(record),
}


@lru_cache(maxsize=4096)
def _shared(value: tuple[T, ...]) -> tuple[T, ...]:
    """Return one shared instance of each distinct tuple, to save memory.

    Many partitions have equal lists of replicas and log directories.
    """
    return value
