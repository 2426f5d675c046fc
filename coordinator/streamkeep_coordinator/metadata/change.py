"""Commands that delete topics and change their settings."""

from __future__ import annotations

from functools import partial

from streamkeep_common.errors import (
    EligibleLeadersNotAvailableError,
    InternalTopicError,
    InvalidRequestError,
    UnknownTopicError,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.mirroring import LOCAL_SETTINGS
from streamkeep_common.settings import COMPACT, TOPIC_SETTINGS
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.find import find_topic
from streamkeep_coordinator.metadata.kafka_configs import kafka_config_records
from streamkeep_coordinator.metadata.leadership.reelection import reelect_topic
from streamkeep_coordinator.metadata.mirrors import check_may_change
from streamkeep_coordinator.metadata.outcomes import outcome_of, success
from streamkeep_coordinator.metadata.tier_pointers import repurposed_pointers
from streamkeep_coordinator.metadata.tier_store import (
    check_tier_settings,
    deleted_folder,
    without_idle_tier_settings,
)
from streamkeep_coordinator.metadata.topic_settings import CLEANUP_POLICY, check_settings_known, is_flushed
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    AlterTopicSettingsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    TopicOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord, TopicRemovedRecord


def delete_topics(
    image: ClusterImage, request: DeleteTopicsRequest, *, now_ms: int
) -> Decision[DeleteTopicsResponse]:
    """Delete the topics that the request lists by name or id. A topic listed twice fails the second time."""
    draft = Draft(image)
    outcomes = [outcome_of(name, partial(_delete_name, draft, name, now_ms)) for name in request.names]
    outcomes += [
        outcome_of("", partial(_delete_id, draft, topic_id, now_ms)) for topic_id in request.topic_ids
    ]
    return draft.decide(DeleteTopicsResponse(outcomes=outcomes), validate_only=request.validate_only)


def alter_topic_settings(
    image: ClusterImage, request: AlterTopicSettingsRequest
) -> Decision[AlterTopicSettingsResponse]:
    """Change topic settings, atomically per topic. Setting a value that is already set changes nothing."""
    draft = Draft(image)
    outcomes = [outcome_of(item.name, partial(_alter, draft, item)) for item in request.topics]
    return draft.decide(AlterTopicSettingsResponse(outcomes=outcomes), validate_only=request.validate_only)


def _delete_name(draft: Draft, name: str, now_ms: int) -> TopicOutcome:
    return _delete(draft, find_topic(draft.image, name), now_ms)


def _delete_id(draft: Draft, topic_id: bytes, now_ms: int) -> TopicOutcome:
    topic = draft.image.topics.get(topic_id)
    if topic is None:
        raise UnknownTopicError(f"there is no topic with id {topic_id.hex()}")
    return _delete(draft, topic, now_ms)


def _delete(draft: Draft, topic: TopicImage, now_ms: int) -> TopicOutcome:
    if topic.internal:
        raise InternalTopicError(f"{topic.name} is an internal topic and cannot be deleted")
    draft.write(*deleted_folder(topic, now_ms))
    draft.write(MetadataRecord(topic_removed=TopicRemovedRecord(topic_id=topic.topic_id)))
    return success(topic)


def _alter(draft: Draft, item: AlterTopicSettings) -> TopicOutcome:
    topic = find_topic(draft.image, item.name)
    for name in item.unset:
        if name in item.set:
            raise InvalidRequestError(f"setting {name} is both set and unset")
    given = without_idle_tier_settings(
        draft.image, TOPIC_SETTINGS.validate(dict(item.set)), item.kafka_configs
    )
    wanted: dict[str, str | None] = dict(given)
    wanted |= {TOPIC_SETTINGS[name].name: None for name in sorted(item.unset)}
    if topic.internal and wanted.get(CLEANUP_POLICY, COMPACT) != COMPACT:
        raise InternalTopicError(f"{topic.name} is an internal topic: its cleanup_policy must remain compact")
    changed = {name for name, value in wanted.items() if topic.settings.get(name) != value}
    if changed - LOCAL_SETTINGS or item.mirror_version:
        check_may_change(topic, item.mirror_version)
    settings = {name: value for name, value in {**topic.settings, **wanted}.items() if value is not None}
    check_settings_known(draft.image, given)
    check_tier_settings(draft.image, topic, given)
    _check_durability(topic, topic._replace(settings=settings))
    draft.write(
        *repurposed_pointers(topic, topic._replace(settings=settings)),
        *kafka_config_records(
            draft.image, topic, item.kafka_configs, unset=item.unset_kafka_configs, settings=wanted
        ),
        *(
            MetadataRecord(setting=SettingRecord(topic_id=topic.topic_id, name=name, value=value))
            for name, value in wanted.items()
            if name in changed
        ),
    )
    draft.write(*reelect_topic(draft.image, draft.image.topics[topic.topic_id]))
    return success(draft.image.topics[topic.topic_id])


def _check_durability(before: TopicImage, after: TopicImage) -> None:
    """Refuse to switch a topic to durability=fsync while a replica that could be elected is out of sync."""
    if is_flushed(before) or not is_flushed(after):
        return
    # An offline replica may have lost unflushed records in a power failure. Replicas of fsync topics are
    # trusted after a crash, so the switch would hide that loss.
    for partition in before.partitions:
        if away := partition.elr + partition.last_members:
            names = ", ".join(map(str, away))
            raise EligibleLeadersNotAvailableError(
                f"cannot set durability=fsync on '{before.name}' until all replicas of partition "
                f"{partition.partition} are back (broker {names}): they may have lost unflushed records"
            )
