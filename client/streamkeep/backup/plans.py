"""Decides which topics and groups a restore creates, and what it warns of. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from streamkeep.backup.reports import BackupError, BackupInfo
from streamkeep.mirror.operations.plans import listed
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.mirroring import LOCAL_SETTINGS, MIRROR_STATES, RESTORE_LINK_PREFIX, is_being_restored
from streamkeep_common.settings.topic import TIER_SETTINGS, TopicSettings
from streamkeep_common.topics import check_topic_name
from streamkeep_proto.v1.backup_pb2 import BackupTopic, StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import NewTopic, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, TOPIC_MIRROR
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TopicPoint


def link_name(backup: BackupInfo, *, latest: bool) -> str:
    """Return the link name that marks the topics of this restore, so that only it continues them."""
    return RESTORE_LINK_PREFIX + backup.name.replace(":", "") + ("-latest" if latest else "")


def new_names(backup: BackupInfo, topics: Collection[str], rename_to: str | None) -> dict[str, str]:
    """Return the name in the backup of each topic to restore, by its name in the cluster."""
    if isinstance(topics, str):
        raise TypeError("topics must be a collection of names, not one string")
    if unknown := set(topics).difference(backup.topics):
        raise BackupError(
            f"backup {backup.name} does not have {listed(unknown)}",
            advice="If the topic was deleted, choose an earlier backup with --at.",
        )
    if rename_to is None:
        return {each: each for each in topics or backup.topics}
    if len(topics) != 1:
        raise ValueError("a new name needs exactly one topic")
    check_topic_name(rename_to)
    return dict.fromkeys([rename_to], *topics)


def finished_topics(
    backup: StoredBackup, names: Mapping[str, str], existing: Mapping[str, TopicInfo], link: str
) -> set[str]:
    """Return the topics that this restore has finished. Raises BackupError if it did not create one."""
    ids = {each.topic: each.topic_id for each in backup.point.topics}
    taken = {
        name: each.mirror
        for name, each in existing.items()
        if (each.mirror.link, each.mirror.peer_topic_id) != (link, ids[names[name]])
    }
    if taken:
        advice = (
            "Nothing was changed. Delete them, choose others with --topic, or give one a new name with --as."
        )
        for other in taken.values():
            if is_being_restored(other):
                advice = (
                    f"Repeat the unfinished {other.link} with its backup and options, or delete its topics."
                )
        raise BackupError(
            f"a restore never overwrites a topic, and the cluster has {listed(taken)}", advice=advice
        )
    return {name for name, each in existing.items() if each.mirror.state not in MIRROR_STATES}


def new_topic(
    backup: StoredBackup, source: str, name: str, link: str, *, starts: Mapping[int, int], now_ms: int
) -> NewTopic:
    """Return the request that creates the mirror `name`. `starts` has the first offsets to append."""
    point, saved = next(_topics(backup, {source}))
    # The other local settings depend on the brokers and disks that the cluster had.
    settings = {
        key: value for key, value in saved.settings.items() if key not in LOCAL_SETTINGS - TIER_SETTINGS
    }
    if _has_expired(settings, now_ms - backup.point.time_ms):
        settings["retention_ms"] = "-1"
    topic = NewTopic(name=name, partitions=len(point.partitions), settings=settings)
    mirror = topic.mirror
    mirror.state, mirror.link, mirror.generation = TOPIC_MIRROR, link, saved.generation
    mirror.peer_cluster_id, mirror.peer_topic_id = backup.point.cluster_id, point.topic_id
    if name == source:  # Under another name it is another topic, and the original may still exist.
        mirror.origin_id = saved.origin_id
    for number, each in enumerate(point.partitions):
        if offset := starts.get(number, each.end_offset):
            mirror.cuts.add(partition=number, offset=offset, kind=CUT_RESTART)
    return topic


def without_tier(topic: NewTopic) -> NewTopic:
    """Remove the settings that need a bucket, and return the topic."""
    for name in TIER_SETTINGS:
        topic.settings.pop(name, None)
    return topic


def groups_point(backup: StoredBackup, names: Mapping[str, str]) -> RestorePoint:
    """Return the groups and queues to restore: those of the topics that keep their names."""
    point = RestorePoint()
    for group in backup.point.groups:
        if offsets := [each for each in group.topics if names.get(each.topic) == each.topic]:
            point.groups.append(group)
            del point.groups[-1].topics[:]
            point.groups[-1].topics.extend(offsets)
    return point


def warnings(
    backup: StoredBackup, names: Mapping[str, str], now_ms: int, *, latest: bool, is_tiered: bool
) -> Iterator[str]:
    """Yield what the operator should know before these topics are restored."""
    topics = {point.topic: saved.settings for point, saved in _topics(backup, set(names.values()))}
    if topics and 0 < backup.expires_ms <= now_ms:
        yield "the backup has expired, so its cluster may delete its objects at any time"
    if topics and latest:
        yield (
            "the records that were uploaded after the backup may include parts of transactions, and groups "
            "will process them again"
        )
    if topics and not is_tiered:
        yield "this cluster has no bucket, so the topics get tier=off and must fit on its disks"
    if topics.keys() - names.keys():
        yield "under a new name, the topic gets no group offsets and no queues, and counts as another topic"
    if expired := [
        name for name, each in topics.items() if _has_expired(each, now_ms - backup.point.time_ms)
    ]:
        yield (
            f"the backup is older than the retention_ms of {listed(expired)}, which would delete all their "
            "records immediately, so they get retention_ms=-1; set it again when you no longer need those"
        )


def growth_warning(topic: str, partitions: int) -> str:
    return (
        f"partitions were added to {topic} after the backup, so it gets {partitions}, up to the last one "
        "with uploads; groups have no offsets in the added ones"
    )


def _has_expired(settings: Mapping[str, str], age_ms: int) -> bool:
    try:
        values = TopicSettings.of(settings)
    except StreamkeepError:  # Creating the topic reports the invalid setting.
        return False
    return values.deletes and 0 <= values.retention_ms < age_ms


def _topics(backup: StoredBackup, names: Collection[str]) -> Iterator[tuple[TopicPoint, BackupTopic]]:
    return (pair for pair in zip(backup.point.topics, backup.topics, strict=True) if pair[0].topic in names)
