"""Derives brokers and topics from the inventories of log directories, after all coordinators were lost.

The directories tell which broker has which partition, which logs continue in a bucket and which topics are
copies of others, and nothing else. Every partition therefore starts without a leader, so that its replicas
compare their logs, and every topic keeps all its records until an operator has configured it again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from streamkeep_common.balance import INTERNAL_REPLICAS
from streamkeep_common.errors import ClusterMismatchError, InvalidRequestError
from streamkeep_common.image import MAX_FEATURE_LEVEL, MIN_FEATURE_LEVEL
from streamkeep_common.image.apply import LOST_EPOCHS
from streamkeep_common.inventory import Inventory, TierNote
from streamkeep_common.limits import TOPIC_ID_PREFIX_BYTES
from streamkeep_common.topics import (
    INTERNAL_TOPICS,
    KEEP_EVERYTHING,
    OFFSETS_PARTITIONS,
    OFFSETS_TOPIC,
    TRANSACTIONS_PARTITIONS,
)
from streamkeep_coordinator.metadata.internal_topics import INTERNAL_SETTINGS
from streamkeep_proto.v1.metadata_pb2 import (
    BUCKET_REBUILT,
    HOLD_REBUILD,
    BrokerRecord,
    DeletionHold,
    DeletionHoldRecord,
    MetadataRecord,
    MirrorRecord,
    PartitionRecord,
    SettingRecord,
    TierRecord,
    TierStoreRecord,
    TopicRecord,
)

MAX_CLUSTER_EPOCH = 60
"""The highest cluster epoch that is certain to have producer ids left."""


@dataclass(slots=True)
class FoundTopic:
    """A topic, with the log directory of each replica that was found, by partition and broker id."""

    topic_id: bytes
    name: str
    replicas: dict[int, dict[int, bytes]] = field(default_factory=dict)
    leader_epoch: int = 0
    tier: TierNote | None = None
    """The latest note of any of its logs, if it was tiered."""
    may_be_tiered: bool = False
    """Whether records that its logs lack may be in a bucket, although none has a note. It then gets
    `tier=on`, so that they do not count as deleted."""
    was_mirror: bool = False
    origin_id: bytes = b""

    @property
    def has_lost_origin(self) -> bool:
        """Whether the topic is a copy of another one, whose id none of its logs records."""
        return self.was_mirror and not self.origin_id

    @property
    def is_internal(self) -> bool:
        return self.name in INTERNAL_TOPICS

    @property
    def partitions(self) -> int:
        """The partition count. It is too low if no replica of the topic's last partition was found."""
        fixed = OFFSETS_PARTITIONS if self.name == OFFSETS_TOPIC else TRANSACTIONS_PARTITIONS
        return max(max(self.replicas) + 1, fixed if self.is_internal else 0)

    @property
    def replica_count(self) -> int:
        return sum(map(len, self.replicas.values()))

    @property
    def missing(self) -> list[int]:
        """The partitions of which no replica was found. They start empty."""
        return [each for each in range(self.partitions) if each not in self.replicas]

    @property
    def replication_factors(self) -> list[int]:
        """The different numbers of replicas that were found of a partition, in ascending order."""
        return sorted(set(map(len, self.replicas.values())))

    def sign_of_omission(self, broker_count: int) -> str:
        """Say what suggests that some of the topic's logs were not listed, or return "" if nothing does."""
        factors = self.replication_factors
        if missing := self.missing:
            return (
                f"{self.name}: {len(missing)} of its {self.partitions} partitions, such as number "
                f"{missing[0]}, would start empty, because no replica was found"
            )
        if len(factors) > 1:
            fewest = min(self.replicas, key=lambda each: (len(self.replicas[each]), each))
            return (
                f"{self.name}: some partitions have {factors[-1]} replicas, but number {fewest} has only "
                f"{factors[0]}"
            )
        if self.is_internal and factors[0] < (usual := min(INTERNAL_REPLICAS, broker_count)):
            return f"{self.name}: its replication factor would be {factors[0]} instead of the usual {usual}"
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rebuilt:
    """A cluster as its log directories describe it, in a new cluster epoch.

    `renamed` maps the new name of each topic that could not keep its own to the reason.
    """

    cluster_id: str
    cluster_epoch: int
    directories: dict[int, list[bytes]]
    topics: list[FoundTopic]
    renamed: dict[str, str]
    store: TierStoreRecord | None = None
    """The bucket that the logs name, if any is tiered."""

    @property
    def signs_of_omission(self) -> list[str]:
        """What suggests that a broker or a log directory was left out, with internal topics last.

        An empty list proves nothing: no directory records the other brokers or a topic's size.
        """
        topics = sorted(self.topics, key=lambda topic: topic.is_internal)
        signs = [topic.sign_of_omission(len(self.directories)) for topic in topics]
        return [each for each in (_skipped_brokers(sorted(self.directories)), *signs) if each]

    def records(self) -> Iterator[MetadataRecord]:
        """Yield the records of the brokers, which start fenced and without an address, and of the topics."""
        for broker_id, directory_ids in sorted(self.directories.items()):
            broker = BrokerRecord(
                broker_id=broker_id,
                broker_epoch=1,
                directory_ids=directory_ids,
                min_feature_level=MIN_FEATURE_LEVEL,
                max_feature_level=MAX_FEATURE_LEVEL,
            )
            yield MetadataRecord(broker=broker)
        if self.store is not None:
            yield MetadataRecord(tier_store=self.store)
        raised_before = (self.cluster_epoch - 2) * LOST_EPOCHS  # by earlier recoveries
        for topic in self.topics:
            yield from _topic_records(topic, max(topic.leader_epoch, raised_before) + LOST_EPOCHS)


def rebuild(inventories: Sequence[Inventory], *, ignores_bucket: bool = False) -> Rebuilt:
    """Raises ClusterMismatchError or InvalidRequestError if the directories do not make up one cluster."""
    _check(inventories)
    directories: defaultdict[int, list[bytes]] = defaultdict(list)
    for inventory in inventories:
        directories[inventory.broker_id].append(inventory.directory_id)
    topics = _find_topics(inventories)
    renamed = _name_uniquely(topics)
    store = _store(_latest(*(each.tier for each in topics)))
    for topic in topics:
        if topic.tier is not None or topic.is_internal or (store is None and ignores_bucket):
            topic.may_be_tiered = False
    return Rebuilt(
        cluster_id=inventories[0].cluster_id,
        cluster_epoch=max(1, *(each.cluster_epoch for each in inventories)) + 1,
        directories=dict(directories),
        topics=sorted(topics, key=lambda topic: topic.name),
        renamed=renamed,
        store=store,
    )


def _latest(*notes: TierNote | None) -> TierNote | None:
    return max(filter(None, notes), key=lambda each: (each.cluster_epoch, each.metadata_index), default=None)


def _store(note: TierNote | None) -> TierStoreRecord | None:
    if note is None:
        return None
    return TierStoreRecord(
        url=note.url,
        folder=note.folder,
        marker=note.marker,
        delete_delay_ms=note.delete_delay_ms,
        choice=BUCKET_REBUILT,
    )


def _skipped_brokers(ids: Sequence[int]) -> str:
    """Name the gaps between the sorted broker ids, unless they are mostly gaps, as with 101, 201 and 301."""
    if not len(ids) < ids[-1] - ids[0] + 1 <= 2 * len(ids):
        return ""
    skipped = sorted(set(range(ids[0], ids[-1])) - set(ids))
    return f"Broker ids: no log directory was given for {', '.join(map(str, skipped))}"


def _check(inventories: Sequence[Inventory]) -> None:
    if not inventories:
        raise InvalidRequestError("no log directory was given", advice="Name those of all brokers.")
    seen: dict[bytes, Inventory] = {}
    for each in inventories:
        where = f"{each.path} of broker {each.broker_id}"
        if each.cluster_id != inventories[0].cluster_id:
            raise ClusterMismatchError(
                f"{where} belongs to cluster {each.cluster_id}, not to {inventories[0].cluster_id}",
                advice="Name only the log directories of one cluster.",
            )
        if each.directory_id in seen:
            raise InvalidRequestError(
                f"{where} and {seen[each.directory_id].path} are the same log directory, or copies of one",
                advice="Name each directory once.",
            )
        seen[each.directory_id] = each
        if each.cluster_epoch >= MAX_CLUSTER_EPOCH:
            raise InvalidRequestError(
                f"{where} is at cluster epoch {each.cluster_epoch}",
                advice="The cluster has no producer ids left for another recovery.",
            )


def _find_topics(inventories: Sequence[Inventory]) -> list[FoundTopic]:
    topics: dict[bytes, FoundTopic] = {}
    logs = [(log, inventory) for inventory in inventories for log in inventory.logs]
    # Of two logs of one partition on one broker, that of the later epoch comes last and wins.
    for log, inventory in sorted(logs, key=lambda each: each[0].leader_epoch):
        topic = topics.setdefault(log.topic_id, FoundTopic(log.topic_id, log.topic))
        topic.replicas.setdefault(log.partition, {})[inventory.broker_id] = inventory.directory_id
        topic.leader_epoch, topic.tier = log.leader_epoch, _latest(topic.tier, log.tier)
        topic.may_be_tiered |= log.may_be_tiered
        topic.was_mirror |= log.was_mirror
        topic.origin_id = log.origin_id or topic.origin_id
    return list(topics.values())


def _name_uniquely(topics: list[FoundTopic]) -> dict[str, str]:
    """Append its id to the name of each topic that cannot keep the name, and return the reasons."""
    renamed: dict[str, str] = {}
    taken: set[str] = set()
    # An id ends with the index of its topic's creation.
    for topic in sorted(topics, key=lambda each: each.topic_id[TOPIC_ID_PREFIX_BYTES:], reverse=True):
        name = topic.name
        if name.endswith("~") or name in taken:
            topic.name = f"{name.removesuffix('~')}-{topic.topic_id.hex()}"
            renamed[topic.name] = (
                "the directories hold only the start of its name"
                if name.endswith("~")
                else f"another topic named {name} seems to have been created later"
            )
        taken.add(topic.name)
    return renamed


def _topic_records(topic: FoundTopic, epoch: int) -> Iterator[MetadataRecord]:
    topic_id = topic.topic_id
    yield MetadataRecord(topic=TopicRecord(topic_id=topic_id, name=topic.name, internal=topic.is_internal))
    if topic.origin_id not in (b"", topic_id):
        yield MetadataRecord(mirror=MirrorRecord(topic_id=topic_id, version=1, origin_id=topic.origin_id))
    tier = {"tier": "on"} if topic.may_be_tiered or (topic.tier is not None and topic.tier.is_on) else {}
    for name, value in (INTERNAL_SETTINGS if topic.is_internal else KEEP_EVERYTHING | tier).items():
        yield MetadataRecord(setting=SettingRecord(topic_id=topic_id, name=name, value=value))
    if not topic.is_internal:
        hold = DeletionHold(cause=HOLD_REBUILD)
        yield MetadataRecord(deletion_hold=DeletionHoldRecord(topic_id=topic_id, hold=hold))
    widest = max(topic.replicas.values(), key=len)
    for number in range(topic.partitions):
        found = topic.replicas.get(number, widest)
        brokers = sorted(found)
        first = number % len(brokers)  # spreads the preferred leaders
        replicas = brokers[first:] + brokers[:first]
        partition = PartitionRecord(
            topic_id=topic_id,
            partition=number,
            replicas=replicas,
            directory_ids=[found[each] for each in replicas],
            leader_epoch=epoch,
            partition_epoch=epoch,
            last_members=replicas,
        )
        yield MetadataRecord(partition=partition)
        if topic.tier is not None:  # from no cluster epoch, so that its leader looks in the bucket
            yield MetadataRecord(tier=TierRecord(topic_id=topic_id, partition=number))
