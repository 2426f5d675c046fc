"""Decides which requests begin and end a topic's hold on deletion."""

from __future__ import annotations

from copy import deepcopy

from streamkeep_common.errors import InternalTopicError, InvalidRequestError
from streamkeep_common.holds import ends_hold
from streamkeep_common.image import TopicImage
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, MirrorChange
from streamkeep_proto.v1.metadata_pb2 import (
    HOLD_RESTORE,
    DeletionHold,
    DeletionHoldRecord,
    HoldCause,
    MetadataRecord,
)


def hold_records(topic: TopicImage, hold: DeletionHold) -> list[MetadataRecord]:
    """Return the records that give the topic this hold, or none if it is empty."""
    if hold == (topic.hold or DeletionHold()):
        return []
    if topic.internal:
        raise InternalTopicError(f"{topic.name} is an internal topic, whose deletion cannot be put on hold")
    if hold.cause not in HoldCause.values():
        raise InvalidRequestError(f"the hold of {topic.name} has the unknown cause {hold.cause}")
    if min(hold.retention.retention_ms, hold.retention.retention_bytes) < -1:
        raise InvalidRequestError(f"the hold of {topic.name} has a limit below -1")
    known = deepcopy(hold)
    known.DiscardUnknownFields()  # a newer client's field in the metadata log would stop every process
    return [MetadataRecord(deletion_hold=DeletionHoldRecord(topic_id=topic.topic_id, hold=known))]


def hold_after_settings(topic: TopicImage, change: AlterTopicSettings) -> DeletionHold:
    """Return the hold that a change of the topic's settings leaves."""
    if change.HasField("deletion_hold"):
        return change.deletion_hold
    return DeletionHold() if topic.hold is None or ends_hold(change, topic.overrides) else topic.hold


def hold_after_mirroring(topic: TopicImage, change: MirrorChange) -> DeletionHold:
    """Return the hold that a change of the topic's mirror state leaves. A failover keeps it."""
    hold = topic.hold or DeletionHold()
    if change.HasField("held_retention"):
        return DeletionHold(cause=hold.cause or HOLD_RESTORE, retention=change.held_retention)
    return hold
