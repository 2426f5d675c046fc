"""What a hold on deletion means for a topic. This module performs no I/O.

A restore, a forced recovery or a rebuild leaves topics whose settings may not suit their records. The hold
keeps those records until the operator has looked, whatever happens to the settings meanwhile.
"""

from __future__ import annotations

from collections.abc import Collection

from streamkeep_common.image import TopicImage
from streamkeep_common.settings.topic import TopicSettings, retained_for
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    HOLD_REBUILD,
    HOLD_RECOVERY,
    HOLD_RESTORE,
    TOPIC_WRITABLE,
    DeletionHold,
)

SETTINGS_IN_DOUBT = (HOLD_RECOVERY, HOLD_REBUILD)
"""The causes of a hold that may have lost or outdated the topic's settings."""


def settings_in_force(topic: TopicImage) -> TopicSettings:
    """Return the settings that the topic's logs obey. Raises UnknownSettingError or InvalidSettingError."""
    return TopicSettings.of(topic.settings if topic.hold is None else {**topic.settings, **KEEP_EVERYTHING})


def stops_compaction(hold: DeletionHold | None) -> bool:
    """Only a recovery can bring back a cleanup policy that was given up before the records were written."""
    return hold is not None and hold.cause == HOLD_RECOVERY


def may_retain_for(topic: TopicImage, group: str) -> bool:
    """Return whether the topic's `retain_for` names the group, or might have before settings were lost."""
    is_in_doubt = topic.hold is not None and topic.hold.cause in SETTINGS_IN_DOUBT
    return is_in_doubt or group in retained_for(topic.settings)


def ends_hold(change: AlterTopicSettings, overrides: Collection[str]) -> bool:
    """Return whether this explicitly alters the retention of a topic that has these overrides."""
    altered = {*change.set, *(name for name in change.unset if name in overrides)}
    return not (change.keeps_hold or change.mirror_version or altered.isdisjoint(KEEP_EVERYTHING))


def hold_of(topic: TopicInfo) -> DeletionHold:
    """Return the topic's hold, which is empty if it has none.

    A restore below feature level 17 has only its overrides. They count as a hold until a limit is set.
    """
    if topic.mirror.HasField("held_retention") and topic.mirror.state == TOPIC_WRITABLE:
        values = {each.name: each.value for each in topic.settings}
        if KEEP_EVERYTHING.items() <= values.items():
            cause = topic.deletion_hold.cause or HOLD_RESTORE
            return DeletionHold(cause=cause, retention=topic.mirror.held_retention)
    return topic.deletion_hold
