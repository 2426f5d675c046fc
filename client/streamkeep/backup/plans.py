"""Decides which topics and groups a restore creates, and what it warns of. This module performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from streamkeep.backup import findings
from streamkeep.backup.reports import BackupError, BackupInfo
from streamkeep.mirror.config import DRILL_PREFIX, STATE_PREFIX
from streamkeep.mirror.durability import Durability, weakenings
from streamkeep.mirror.planning import settings_in
from streamkeep.mirror.progress.queue_states import jobs_at_risk
from streamkeep_common.findings import Finding, listed
from streamkeep_common.holds import SETTINGS_IN_DOUBT, hold_of
from streamkeep_common.mirroring import RESTORE_LINK_PREFIX, is_being_restored
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS
from streamkeep_common.settings.topic import LOCAL_SETTINGS, TIER_SETTINGS, TopicSettings, retained_for
from streamkeep_common.topics import KEEP_EVERYTHING, SCHEMAS_TOPIC, check_topic_name
from streamkeep_common.waiting import is_unset
from streamkeep_proto.v1.backup_pb2 import BackupTopic, StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import NewTopic, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_RESTART,
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_WRITABLE,
    HeldRetention,
)
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TopicPoint

_RESTORE_LINK: Final = re.compile(
    RESTORE_LINK_PREFIX + r"([0-9-]{10}T[0-9]{2})([0-9]{2})([0-9]{2}Z-[0-9a-f]{16})(?:-latest)?"
)


def is_local(topic: str) -> bool:
    """Return whether the topic serves a mirror link or its drills, and so means nothing elsewhere."""
    return topic.startswith((STATE_PREFIX, DRILL_PREFIX))


def link_name(backup_name: str, *, latest: bool) -> str:
    """Return the link name that marks the topics of this restore, so that only it continues them."""
    return RESTORE_LINK_PREFIX + backup_name.replace(":", "") + ("-latest" if latest else "")


def backup_in_link(link: str) -> str | None:
    """Return the name of the backup for which `link_name` gives this link, or None for any other link."""
    match = _RESTORE_LINK.fullmatch(link)
    return None if match is None else ":".join(match.groups())


def unfinished_choice(backup: BackupInfo, topics: Iterable[TopicInfo]) -> bool | None:
    """Return whether an unfinished restore of this backup adds later uploads, or None if there is none."""
    links = {each.mirror.link for each in topics if each.mirror.state != TOPIC_WRITABLE}
    return next((each for each in (True, False) if link_name(backup.name, latest=each) in links), None)


def new_names(topics: Collection[str], rename_to: str | None) -> dict[str, str]:
    """Return the name in the backup of each of these topics, by its name in the cluster."""
    if isinstance(topics, str):
        raise TypeError("topics must be a collection of names, not one string")
    if rename_to is None:
        return {each: each for each in topics}
    if len(topics) != 1:
        raise ValueError("a new name needs exactly one topic")
    check_topic_name(rename_to)
    return dict.fromkeys([rename_to], *topics)


def foreign_topics(
    backup: StoredBackup, names: Mapping[str, str], existing: Mapping[str, TopicInfo], link: str
) -> dict[str, TopicInfo]:
    """Return those of the `existing` topics that this restore has not created or taken over."""
    ids = {each.topic: each.topic_id for each in backup.point.topics}
    return {
        name: each
        for name, each in existing.items()
        if each.mirror.peer_topic_id != ids[names[name]] or not _is_of_restore(each, link)
    }


def _is_of_restore(topic: TopicInfo, link: str) -> bool:
    """Once a topic is finished, it does not matter whether its restore added later uploads to others."""
    if topic.mirror.state == TOPIC_WRITABLE:
        return backup_in_link(topic.mirror.link) == backup_in_link(link)
    return topic.mirror.link == link


def may_be_replaced(topic: TopicInfo, link: str) -> bool:
    """Return whether the restore may take the topic over if it never had a record."""
    mirror = topic.mirror
    return mirror.state == TOPIC_WRITABLE or (mirror.state, mirror.link) == (TOPIC_FROZEN, link)


def taken_error(taken: Collection[TopicInfo]) -> BackupError:
    advice = "Nothing was changed. Delete them, choose others with --topic, or give one a new name with --as."
    if any(each.name == SCHEMAS_TOPIC for each in taken):
        advice += (
            f" Without the backup's {SCHEMAS_TOPIC}, its records' ids name this cluster's other schemas."
        )
    for other in (each.mirror for each in taken if is_being_restored(each.mirror)):
        advice = f"Repeat the unfinished {other.link} with its backup and options, or delete its topics."
    names = listed(each.name for each in taken)
    return BackupError(f"a restore never overwrites a topic, and the cluster has {names}", advice=advice)


def held_retention(backup: StoredBackup, source: str) -> HeldRetention | None:
    """Return the limits by which the topic would delete records, if it has any.

    A `retention_ms` that was unset counts as -1, which stands for nothing to set again. It stays unset, so
    that it still waits for readers, and only the hold suspends it.
    """
    saved = next(_topics(backup, {source}))[1].settings
    values = TopicSettings.of(saved)
    if not values.deletes or values.retention_ms == values.retention_bytes == -1:
        return None
    retention_ms = -1 if is_unset("retention_ms", saved) else values.retention_ms
    return HeldRetention(retention_ms=retention_ms, retention_bytes=values.retention_bytes)


def limits_of(held: HeldRetention) -> dict[str, str]:
    return {"retention_ms": str(held.retention_ms), "retention_bytes": str(held.retention_bytes)}


def held_limits(topic: TopicInfo) -> dict[str, str]:
    """Return the limits that a restore has replaced with -1, except for those that have been set since."""
    hold, values = hold_of(topic), settings_in(topic)
    limits = limits_of(hold.retention) if hold.HasField("retention") else {}
    return {name: limit for name, limit in limits.items() if values[name] == KEEP_EVERYTHING[name]}


def new_topic(
    backup: StoredBackup, source: str, name: str, link: str, *, starts: Mapping[int, int]
) -> NewTopic:
    """Return the request that creates the mirror `name`. `starts` has the first offsets to append."""
    point, saved = next(_topics(backup, {source}))
    # The other local settings depend on the brokers and disks that the cluster had.
    settings = {
        key: value for key, value in saved.settings.items() if key not in LOCAL_SETTINGS - TIER_SETTINGS
    }
    if held_retention(backup, source) is not None:
        settings |= KEEP_EVERYTHING
        if is_unset("retention_ms", saved.settings):
            del settings["retention_ms"]
    topic = NewTopic(name=name, partitions=len(point.partitions), settings=settings)
    # A config that stands for a setting is only another spelling of its value, which may differ here.
    topic.kafka_configs.update(
        {key: it for key, it in saved.kafka_configs.items() if key not in TOPIC_CONFIGS}
    )
    if saved.hold_cause in SETTINGS_IN_DOUBT:
        topic.deletion_hold.cause = saved.hold_cause
    mirror = topic.mirror
    mirror.state, mirror.link, mirror.generation = TOPIC_MIRROR, link, saved.generation
    mirror.peer_cluster_id, mirror.peer_topic_id = backup.point.cluster_id, point.topic_id
    if saved.HasField("gaps"):
        mirror.source_gaps.CopyFrom(saved.gaps)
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


def groups_point(backup: StoredBackup, names: Mapping[str, str], *, is_whole: bool = False) -> RestorePoint:
    """Return the groups and queues to restore: those of the topics that keep their names. A restore that
    `is_whole` also gets the configs of groups that have read nothing yet.
    """
    point = RestorePoint()
    for group in backup.point.groups:
        if offsets := [each for each in group.topics if names.get(each.topic) == each.topic]:
            point.groups.append(group)
            del point.groups[-1].topics[:]
            point.groups[-1].topics.extend(offsets)
            if group.HasField("queue"):
                point.groups[-1].finished_jobs = jobs_at_risk(group, backup.point)
    shares = {each.queue.share_group for each in point.groups}
    point.configs.extend(each for each in backup.point.configs if is_whole or each.group in shares)
    return point


def topic_findings(
    backup: StoredBackup, names: Mapping[str, str], now_ms: int, *, is_tiered: bool
) -> Iterator[Finding]:
    """Yield what the operator should know before these topics are restored."""
    if 0 < backup.expires_ms <= now_ms:
        yield findings.EXPIRED()
    readers = {(it.queue.share_group or it.group, at.topic) for it in backup.point.groups for at in it.topics}
    for name, source in sorted(names.items()):
        point, saved = next(_topics(backup, {source}))
        if not is_tiered:
            yield findings.NO_BUCKET(topic=name)
        left = LOCAL_SETTINGS - TIER_SETTINGS if is_tiered else LOCAL_SETTINGS - {"tier"}
        for key in sorted(left.intersection(saved.settings)):
            yield findings.SETTING_LEFT(topic=name, item=key, value=saved.settings[key])
        if saved.hold_cause in SETTINGS_IN_DOUBT:
            yield findings.SETTINGS_UNCHECKED(topic=name)
        if name != source:
            yield findings.RENAMED(topic=name)
        for group in retained_for(saved.settings):
            if name != source or (group, source) not in readers:
                yield findings.READERS_APART(topic=name, group=group)
        if TopicSettings.of(saved.settings).compacts and any(each.end_offset for each in point.partitions):
            yield findings.NOT_COMPACTED(topic=name)


def durability_findings(
    backup: StoredBackup, names: Mapping[str, str], copies: Mapping[str, Durability]
) -> Iterator[Finding]:
    """Yield the topics that get fewer replicas than they had. An earlier release recorded only overrides."""
    for name, copy in sorted(copies.items()):
        _, saved = next(_topics(backup, {names[name]}))
        in_sync = saved.min_insync_replicas or int(saved.settings.get("min_insync_replicas", "0"))
        yield from weakenings(name, Durability(saved.replication_factor, in_sync), copy)


def retention_findings(backup: StoredBackup, names: Mapping[str, str]) -> Iterator[Finding]:
    """Yield the command that applies the retention again."""
    held = [name for name in sorted(names) if held_retention(backup, names[name]) is not None]
    command = " ".join(["streamctl backup apply-retention", *(held if len(held) <= 5 else ())])
    for name in held:
        yield findings.RETENTION_HELD(topic=name, command=command)


def _topics(backup: StoredBackup, names: Collection[str]) -> Iterator[tuple[TopicPoint, BackupTopic]]:
    return (pair for pair in zip(backup.point.topics, backup.topics, strict=True) if pair[0].topic in names)
