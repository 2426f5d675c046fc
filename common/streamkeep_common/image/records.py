"""Converts between a cluster metadata image and the metadata records that make up its snapshot."""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping, Sequence

from streamkeep_common.image.apply import apply_records
from streamkeep_common.image.edit import ImageEdit
from streamkeep_common.image.history import with_terms
from streamkeep_common.image.model import BrokerImage, ClusterImage, PartitionImage, TopicImage
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerFencedRecord,
    BrokerRecord,
    BrokerRemovedRecord,
    ClusterRecord,
    CoordinatorDefaultsRecord,
    DeletionHoldRecord,
    FeatureLevelRecord,
    MetadataRecord,
    MetadataSnapshot,
    PartitionRecord,
    PredecessorsRecord,
    ProducerIdsRecord,
    ReplicaGoalRecord,
    SetAsideSwitchRecord,
    SettingRecord,
    TermStart,
    TopicClosedRecord,
    TopicRecord,
)

FREEZE_RECORDS = 20_000


def to_records(image: ClusterImage) -> Iterator[MetadataRecord]:
    """Yield the metadata records that rebuild the image, in an order in which they can be applied.

    Equal images give equal records. They are generated lazily, so that a large snapshot can be written in
    pieces without blocking the event loop.
    """
    if image.cluster_id:
        yield MetadataRecord(cluster=ClusterRecord(cluster_id=image.cluster_id))
    if image.feature_level:
        yield MetadataRecord(feature_level=FeatureLevelRecord(level=image.feature_level))
    if image.quorum is not None:
        yield MetadataRecord(quorum=image.quorum)
    if image.next_producer_id > 1:
        yield MetadataRecord(producer_ids=ProducerIdsRecord(next_producer_id=image.next_producer_id))
    for broker in image.brokers.values():
        yield from _broker_records(broker)
    for broker_id, broker_epoch in sorted(image.removed_brokers.items()):
        yield MetadataRecord(broker=BrokerRecord(broker_id=broker_id, broker_epoch=broker_epoch))
        yield MetadataRecord(broker_removed=BrokerRemovedRecord(broker_id=broker_id))
    if image.set_aside_disabled:
        yield MetadataRecord(set_aside_switch=SetAsideSwitchRecord(disabled=True))
    yield from image.access.to_records()
    yield from _bucket_records(image)
    if settings := _setting_records(image.defaults.coordinator):
        yield MetadataRecord(coordinator_defaults=CoordinatorDefaultsRecord(settings=settings))
    for each in _setting_records(image.defaults.cluster):
        each.covers_state = each.name in image.defaults.covering_state
        yield MetadataRecord(topic_default=each)
    yield from (MetadataRecord(cluster_kafka_config=each) for each in _setting_records(image.kafka_configs))
    for topic in image.topics.values():
        yield from topic_records(topic)


def to_partition_record(partition: PartitionImage) -> PartitionRecord:
    """Convert an image's partition back to its protobuf record."""
    return PartitionRecord(
        topic_id=partition.topic_id,
        partition=partition.partition,
        replicas=partition.replicas,
        directory_ids=partition.directory_ids,
        isr=partition.isr,
        elr=partition.elr,
        leader=partition.leader,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        adding_replicas=partition.adding_replicas,
        removing_replicas=partition.removing_replicas,
        last_members=partition.last_members,
        move_rate_bytes=partition.move_rate_bytes,
    )


def _bucket_records(image: ClusterImage) -> Iterator[MetadataRecord]:
    if image.tier_store is not None:
        yield MetadataRecord(tier_store=image.tier_store)
    if image.predecessors:
        yield MetadataRecord(predecessors=PredecessorsRecord(predecessors=image.predecessors))
    for _, deleted in sorted(image.deleted_folders.items()):
        yield MetadataRecord(tier_folder=deleted)


def _broker_records(broker: BrokerImage) -> Iterator[MetadataRecord]:
    yield MetadataRecord(broker=broker.registration)
    if not broker.fenced:
        yield MetadataRecord(
            broker_fenced=BrokerFencedRecord(broker_id=broker.broker_id, broker_epoch=broker.broker_epoch)
        )


def _setting_records(values: Mapping[str, str], topic_id: bytes = b"") -> list[SettingRecord]:
    return [SettingRecord(topic_id=topic_id, name=name, value=text) for name, text in sorted(values.items())]


def topic_records(topic: TopicImage) -> Iterator[MetadataRecord]:
    """Yield the records that add this topic, as it is, to an image."""
    yield MetadataRecord(topic=TopicRecord(topic_id=topic.topic_id, name=topic.name, internal=topic.internal))
    for each in _setting_records(topic.overrides, topic.topic_id):
        yield MetadataRecord(setting=each)
    for each in _setting_records(topic.kafka_configs, topic.topic_id):
        yield MetadataRecord(kafka_config=each)
    for partition in topic.partitions:
        yield MetadataRecord(partition=to_partition_record(partition))
    if topic.mirror is not None:
        yield MetadataRecord(mirror=topic.mirror)
    if topic.hold is not None:
        yield MetadataRecord(deletion_hold=DeletionHoldRecord(topic_id=topic.topic_id, hold=topic.hold))
    if topic.replica_goal:
        goal = ReplicaGoalRecord(topic_id=topic.topic_id, replication_factor=topic.replica_goal)
        yield MetadataRecord(replica_goal=goal)
    if topic.closed_at_ms:
        closed = TopicClosedRecord(topic_id=topic.topic_id, closed_at_ms=topic.closed_at_ms)
        yield MetadataRecord(topic_closed=closed)
    for _, pointer in sorted(topic.tiers.items()):
        yield MetadataRecord(tier=pointer)


class SnapshotBuilder:
    """Builds a metadata image from the records of one snapshot.

    The records are added in order, a few at a time, so that a large snapshot does not block the event loop.

    `similar` is an earlier image of the same cluster. Its topic objects are reused where they are equal,
    which saves memory and makes the two images faster to compare.
    """

    def __init__(self, similar: ClusterImage | None = None) -> None:
        self._edit = ImageEdit(ClusterImage())
        self._similar = ClusterImage() if similar is None else similar
        self._unfrozen = 0
        self._terms: list[TermStart] = []
        self._last_term = 0

    def add_terms(self, part: MetadataSnapshot) -> None:
        """Take note of what a part of the snapshot says about the log's terms."""
        self._terms = list(part.terms) or self._terms
        self._last_term = part.term

    def add(self, records: Sequence[MetadataRecord]) -> None:
        """Apply the snapshot's next records.

        Raises UnsupportedFeatureError or InconsistentMetadataError, after which the builder is unusable.
        """
        apply_records(self._edit, records, "the metadata snapshot")
        self._edit.finish_topics(self._similar, keep=1)
        self._unfrozen += len(records)
        if self._unfrozen >= FREEZE_RECORDS:
            # Otherwise the garbage collector scans everything built so far whenever it has grown by a
            # quarter, which causes pauses of hundreds of milliseconds in large clusters.
            gc.freeze()
            self._unfrozen = 0

    def finish(self, index: int) -> ClusterImage:
        """Return the image at the snapshot's log index. The builder must not be used again."""
        self._edit.finish_topics(self._similar, keep=0)
        image, _ = self._edit.finish(index)
        return with_terms(image, self._terms, self._last_term) if self._last_term else image
