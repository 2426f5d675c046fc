"""A mutable view of the cluster metadata image, to which metadata records are applied.

Each changed topic gets one mutable copy, called a draft, so that its partitions are copied once per log entry
rather than once per record. The view also tracks what changed. The module `apply` defines what each record
does.
"""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_common.image.access import AccessEdit
from streamkeep_common.image.defaults import changed_values, resolve
from streamkeep_common.image.delta import ImageDelta, has_other_rules
from streamkeep_common.image.model import BrokerImage, ClusterImage, Defaults, PartitionImage, TopicImage
from streamkeep_common.image.partition_counts import PartitionCounts
from streamkeep_proto.v1.metadata_pb2 import TierRecord


class InvalidEditError(Exception):
    """A metadata record contradicts the cluster metadata to which it is being applied."""


class TopicDraft:
    """A mutable copy of a topic's metadata. `changed` holds the indexes of new and changed partitions."""

    __slots__ = (
        "changed",
        "closed_at_ms",
        "has_new_defaults",
        "hold",
        "kafka_configs",
        "mirror",
        "name",
        "overrides",
        "partitions",
        "replica_goal",
        "tiers",
        "topic_id",
        "was",
    )

    def __init__(self, topic: TopicImage) -> None:
        self.was = topic
        self.topic_id = topic.topic_id
        self.name = topic.name
        self.partitions = list(topic.partitions)
        self.mirror = topic.mirror
        self.hold = topic.hold
        self.replica_goal = topic.replica_goal
        self.closed_at_ms = topic.closed_at_ms
        self.overrides = topic.overrides
        self.has_new_defaults = False
        self.kafka_configs = topic.kafka_configs
        self.changed: dict[int, None] = {}
        self.tiers: dict[int, TierRecord] = {}
        """The new and changed pointers into the bucket."""

    def resolved(self, defaults: Defaults) -> TopicImage:
        """Return the topic with its settings and its mirror state as they are now."""
        return resolve(self.was._replace(overrides=self.overrides, mirror=self.mirror), defaults)

    def keep_values(self, before: TopicImage, defaults: Defaults) -> None:
        """Override each setting whose value in effect would differ from the one that it had `before`."""
        if kept := changed_values(before, self.resolved(defaults)):
            self.overrides = {**self.overrides, **kept}

    def put(self, partition: PartitionImage) -> None:
        """Append the next partition, or replace an existing one."""
        number = partition.partition
        if number == len(self.partitions):
            self.partitions.append(partition)
        else:
            self.partitions[number] = partition
        self.changed[number] = None

    def count_into(self, counts: PartitionCounts) -> None:
        """Update the cluster's leader and replica `counts` with this topic's changed partitions."""
        before, after = self.was.partitions, self.partitions
        known = len(before)
        changed = [n for n in self.changed if n < known]
        moved = [n for n in changed if _is_moved(before[n], after[n])]
        counts.change((before[n].leader, after[n].leader) for n in changed)
        counts.move([before[n] for n in moved], [after[n] for n in moved])
        counts.add(after[known:])

    def freeze(self, defaults: Defaults) -> TopicImage:
        was = self.was
        # Most drafts change only partitions, and a broker's failure makes one of nearly every topic.
        is_resolved = (
            not self.has_new_defaults and self.overrides is was.overrides and self.mirror is was.mirror
        )
        return (was if is_resolved else self.resolved(defaults))._replace(
            partitions=tuple(self.partitions) if self.changed else self.was.partitions,
            hold=self.hold,
            replica_goal=self.replica_goal,
            closed_at_ms=self.closed_at_ms,
            kafka_configs=self.kafka_configs,
            tiers={**self.was.tiers, **self.tiers} if self.tiers else self.was.tiers,
        )


def _is_moved(before: PartitionImage, after: PartitionImage) -> bool:
    """Return whether the partition's replicas or log directories may have changed.

    For speed, the tuples are compared by identity. A mere change of leader reuses the same tuples, and so
    returns False.
    """
    return before.replicas is not after.replicas or before.directory_ids is not after.directory_ids


class ImageEdit:
    """Collects changes to one metadata image. Reads reflect the changes made so far."""

    def __init__(self, image: ClusterImage) -> None:
        self._image = image
        self.cluster_id = image.cluster_id
        self.feature_level = image.feature_level
        self.quorum = image.quorum
        self.next_producer_id = image.next_producer_id
        self.tier_store = image.tier_store
        self.predecessors = image.predecessors
        self.set_aside_disabled = image.set_aside_disabled
        self.deleted_folders = image.deleted_folders
        self.defaults = image.defaults
        self.kafka_configs = image.kafka_configs
        self._topics = image.topics.edit()
        self._topic_ids = image.topic_ids.edit()
        self._drafts: dict[bytes, TopicDraft] = {}
        self._removed: dict[bytes, None] = {}
        self._brokers: dict[int, BrokerImage | None] = {}
        self.removed_brokers: Mapping[int, int] = image.removed_brokers
        self._counts = PartitionCounts(image)
        self._access: AccessEdit | None = None

    def access(self) -> AccessEdit:
        """Return the mutable view of the users, ACLs and quotas."""
        if self._access is None:
            self._access = AccessEdit(self._image.access)
        return self._access

    def draft(self, topic_id: bytes) -> TopicDraft:
        """Return the mutable copy of a topic's metadata. Raises InvalidEditError for an unknown topic."""
        draft = self._drafts.get(topic_id)
        if draft is None:
            topic = self._topics.get(topic_id)
            if topic is None:
                raise InvalidEditError(f"there is no topic {topic_id.hex()}")
            draft = self._drafts[topic.topic_id] = TopicDraft(topic)
        return draft

    def all_drafts(self) -> list[TopicDraft]:
        """Return a mutable copy of every topic's metadata."""
        for topic_id in self._image.topics:
            if topic_id not in self._removed:
                self.draft(topic_id)
        return list(self._drafts.values())

    def add_topic(self, topic: TopicImage) -> None:
        """Add a topic. Raises InvalidEditError if its name or id is in use."""
        if topic.name in self._topic_ids or topic.topic_id in self._topics:
            raise InvalidEditError(
                f"a topic with the name {topic.name} or the id {topic.topic_id.hex()} already exists"
            )
        self._topics.set(topic.topic_id, topic)
        self._topic_ids.set(topic.name, topic.topic_id)
        self.draft(topic.topic_id).has_new_defaults = True

    def remove_topic(self, topic_id: bytes) -> None:
        """Remove a topic. Raises InvalidEditError if it does not exist."""
        draft = self._drafts.pop(topic_id, None)
        topic = self._topics.get(topic_id) if draft is None else draft.was
        if topic is None:
            raise InvalidEditError(f"there is no topic {topic_id.hex()}")
        self._counts.remove(topic.partitions)
        self._topics.remove(topic_id)
        self._topic_ids.remove(topic.name)
        if topic_id in self._image.topics:
            self._removed[topic_id] = None

    def broker(self, broker_id: int) -> BrokerImage | None:
        return self._brokers[broker_id] if broker_id in self._brokers else self._image.brokers.get(broker_id)

    def set_broker(self, broker: BrokerImage) -> None:
        self._brokers[broker.broker_id] = broker
        if broker.broker_id in self.removed_brokers:
            self.removed_brokers = {
                broker_id: epoch
                for broker_id, epoch in self.removed_brokers.items()
                if broker_id != broker.broker_id
            }

    def remove_broker(self, broker_id: int) -> None:
        """Remove a broker from the cluster metadata, and remember its last broker epoch.

        Raises InvalidEditError if the broker is unknown, is not fenced, or had replicas when this edit began.
        """
        broker = self.broker(broker_id)
        if broker is None or not broker.fenced or broker_id in self._image.hosted:
            raise InvalidEditError(f"broker {broker_id} is unknown, is not fenced, or still has replicas")
        self._brokers[broker_id] = None
        self.removed_brokers = {**self.removed_brokers, broker_id: broker.broker_epoch}

    def raise_epochs(self, by: int) -> None:
        """Increase the leader epoch and partition epoch of every partition that existed before this edit."""
        for topic_id in self._image.topics:
            if topic_id not in self._removed:
                draft = self.draft(topic_id)
                for known in list(draft.partitions):
                    epochs = known.leader_epoch + by, known.partition_epoch + by
                    draft.put(known._replace(leader_epoch=epochs[0], partition_epoch=epochs[1]))

    def set_defaults(self, defaults: Defaults, *, keeps_values: bool = False) -> None:
        """Replace the defaults. With `keeps_values`, each topic gets overrides where it would change."""
        for draft in self.all_drafts():
            draft.has_new_defaults = True
            if keeps_values:
                draft.keep_values(draft.resolved(self.defaults), defaults)
        self.defaults = defaults

    def await_longest_logs(self) -> None:
        """Leave every partition without a leader until its replicas have compared their logs.

        Call this after `raise_epochs`, which makes a draft of every topic.
        """
        for draft in self._drafts.values():
            for known in list(draft.partitions):
                draft.put(known._replace(leader=0, isr=(), elr=(), last_members=known.replicas))

    def finish_topics(self, similar: ClusterImage, *, keep: int) -> None:
        """Make all but the newest `keep` edited topics immutable, to save memory while a snapshot loads.

        A topic that is unchanged from `similar`, an earlier image of the cluster, reuses that image's object.
        `finish` will not report these topics as changed.
        """
        while len(self._drafts) > keep:
            draft = self._drafts.pop(next(iter(self._drafts)))
            draft.count_into(self._counts)
            topic = draft.freeze(self.defaults)
            # Share the object with the earlier image if the topic is the same there.
            known = similar.topics.get(draft.topic_id)
            self._topics.set(draft.topic_id, known if known is not None and known == topic else topic)

    def finish(self, index: int) -> tuple[ClusterImage, ImageDelta]:
        """Return the edited metadata image and what changed in it. The edit must not be used again."""
        for topic_id, draft in self._drafts.items():
            draft.count_into(self._counts)
            self._topics.set(topic_id, draft.freeze(self.defaults))
        brokers: Mapping[int, BrokerImage] = self._image.brokers
        if self._brokers:
            changed = sorted({**brokers, **self._brokers}.items())
            brokers = {broker_id: broker for broker_id, broker in changed if broker is not None}
        after = ClusterImage(
            index=index,
            cluster_id=self.cluster_id,
            feature_level=self.feature_level,
            quorum=self.quorum,
            next_producer_id=self.next_producer_id,
            brokers=brokers,
            removed_brokers=self.removed_brokers,
            topics=self._topics.freeze(),
            topic_ids=self._topic_ids.freeze(),
            leader_counts=self._counts.leaders.freeze(),
            replica_counts=self._counts.replicas.freeze(),
            directory_counts=self._counts.directories.freeze(),
            hosted=self._counts.hosted(),
            successors=self._counts.successors(),
            access=self._image.access if self._access is None else self._access.freeze(),
            tier_store=self.tier_store,
            predecessors=self.predecessors,
            set_aside_disabled=self.set_aside_disabled,
            deleted_folders=self.deleted_folders,
            defaults=self.defaults,
            kafka_configs=self.kafka_configs,
            terms=self._image.terms,
        )
        return after, self._delta(after)

    def _delta(self, after: ClusterImage) -> ImageDelta:
        before = self._image
        drafts = self._drafts.values()
        known = [draft for draft in drafts if draft.topic_id in before.topics]
        return ImageDelta(
            before=before,
            after=after,
            removed_topics=tuple(before.topics[key] for key in self._removed),
            changed_partitions=tuple(draft.partitions[n] for draft in drafts for n in draft.changed),
            changed_settings=tuple(
                draft.topic_id for draft in known if has_other_rules(draft.was, after.topics[draft.topic_id])
            ),
            changed_brokers=tuple(self._brokers),
            quorum_changed=before.quorum != after.quorum,
            changed_tiers=tuple(pointer for draft in drafts for pointer in draft.tiers.values()),
        )
