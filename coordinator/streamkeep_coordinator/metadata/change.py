"""Commands that change the settings of topics, and the cluster's defaults for them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cache, partial

from streamkeep_common.errors import (
    EligibleLeadersNotAvailableError,
    InternalTopicError,
    InvalidRequestError,
    InvalidSettingError,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.defaults import changed_values, resolve
from streamkeep_common.image.throttles import is_throttle
from streamkeep_common.settings import COMPACT, TOPIC_SETTINGS, TopicSettings
from streamkeep_common.settings.topic import LOCAL_SETTINGS, RETAIN_FOR
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.defaults import NO_DEFAULTS, TopicDefaults
from streamkeep_coordinator.metadata.find import find_topic
from streamkeep_coordinator.metadata.holds import hold_after_settings, hold_records
from streamkeep_coordinator.metadata.kafka_configs import (
    check_flush_configs,
    cluster_config_records,
    kafka_config_records,
)
from streamkeep_coordinator.metadata.leadership.reelection import reelect_topic
from streamkeep_coordinator.metadata.limits import MAX_ITEMS_PER_REQUEST
from streamkeep_coordinator.metadata.mirrors import check_may_change
from streamkeep_coordinator.metadata.outcomes import outcome_of, success
from streamkeep_coordinator.metadata.placement.rates import follow_throttles
from streamkeep_coordinator.metadata.risks import risks
from streamkeep_coordinator.metadata.tier_pointers import repurposed_pointers
from streamkeep_coordinator.metadata.tier_store import (
    check_tier_settings,
)
from streamkeep_coordinator.metadata.topic_settings import (
    CLEANUP_POLICY,
    MAX_COMPACTION_LAG,
    check_retain_for,
    check_settings_known,
    is_flushed,
    without_newer_defaults,
)
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse,
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    AlterTopicSettingsResponse,
    TopicOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord


def alter_topic_settings(
    image: ClusterImage, request: AlterTopicSettingsRequest, *, defaults: TopicDefaults = NO_DEFAULTS
) -> Decision[AlterTopicSettingsResponse]:
    """Change topic settings, atomically per topic. Setting a value that is already set changes nothing."""
    draft = Draft(image)
    defaults.seed(draft)
    outcomes = [outcome_of(item.name, partial(_alter, draft, item)) for item in request.topics]
    if any(
        is_throttle(name)
        for each in request.topics
        for name in (*each.kafka_configs, *each.unset_kafka_configs)
    ):
        draft.write(*follow_throttles(image, draft.image))
    return draft.decide(AlterTopicSettingsResponse(outcomes=outcomes), validate_only=request.validate_only)


def alter_topic_defaults(
    image: ClusterImage, request: AlterTopicDefaultsRequest, *, defaults: TopicDefaults = NO_DEFAULTS
) -> Decision[AlterTopicDefaultsResponse]:
    """Change the cluster's defaults. Nothing changes if a topic that takes them could not be given them."""
    given = TOPIC_SETTINGS.validate(dict(request.set))
    if given.pop(RETAIN_FOR, ""):
        raise InvalidSettingError(
            f"{RETAIN_FOR} cannot be a default: a topic that the groups do not read would keep everything",
            advice=f"Set it on each topic, with `streamctl topic alter TOPIC --set {RETAIN_FOR}=GROUPS`.",
        )
    given = without_newer_defaults(image, given)
    check_settings_known(image, given)
    wanted = _wanted(given, request.unset)
    check_tier_settings(image, TopicImage(b"", ""), given)
    draft = Draft(image)
    defaults.seed(draft)
    before = draft.image
    draft.write(
        *cluster_config_records(
            before, request.kafka_configs, unset=request.unset_kafka_configs, settings=wanted
        ),
        *_default_records(before, wanted),
    )
    after = draft.image
    pairs = [(before.topics[each.topic_id], each) for each in after.topics.values()]
    changed = sorted((pair for pair in pairs if changed_values(*pair)), key=lambda pair: pair[0].name)
    for old, new in changed:
        draft.write(*_consequences(old, new), *reelect_topic(after, new))
    draft.write(*follow_throttles(before, draft.image))
    return draft.decide(_effects(changed), validate_only=request.validate_only)


def _default_records(image: ClusterImage, wanted: Mapping[str, str | None]) -> Iterator[MetadataRecord]:
    """Yield the defaults that change. An older release's keeps its reach until it is set again."""
    defaults = image.defaults
    for name, value in wanted.items():
        covers = name == MAX_COMPACTION_LAG and value is not None
        if (value, covers) != (defaults.cluster.get(name), name in defaults.covering_state):
            yield MetadataRecord(topic_default=SettingRecord(name=name, value=value, covers_state=covers))


def _effects(changed: Collection[tuple[TopicImage, TopicImage]]) -> AlterTopicDefaultsResponse:
    """Describe what a change of the defaults does to these topics, each given as it was and as it will be."""
    parsed = cache(lambda items: TopicSettings.of(dict(items)))  # Most topics have the same settings.
    at_risk: dict[tuple[str, str], list[str]] = {}
    for pair in changed:
        old, new = (parsed(tuple(each.settings.items())) for each in pair)
        for risk in risks(pair[1], old, new):
            at_risk.setdefault(risk, []).append(pair[1].name)
    answer = AlterTopicDefaultsResponse(changed_topics=len(changed))
    for (setting, effect), names in sorted(at_risk.items()):
        answer.risks.add(
            setting=setting, effect=effect, topic_count=len(names), topics=names[:MAX_ITEMS_PER_REQUEST]
        )
    return answer


def _wanted(given: Mapping[str, str], unset: Collection[str]) -> dict[str, str | None]:
    """Return the new value of each setting that a request names, or None if it is unset."""
    for name in unset:
        if name in given:
            raise InvalidRequestError(f"setting {name} is both set and unset")
    return {**given, **{TOPIC_SETTINGS[name].name: None for name in sorted(unset)}}


def _alter(draft: Draft, item: AlterTopicSettings) -> TopicOutcome:
    topic = find_topic(draft.image, item.name)
    given = without_newer_defaults(draft.image, TOPIC_SETTINGS.validate(dict(item.set)))
    wanted = _wanted(given, item.unset)
    if topic.internal and wanted.get(CLEANUP_POLICY, COMPACT) != COMPACT:
        raise InternalTopicError(f"{topic.name} is an internal topic: its cleanup_policy must remain compact")
    changed = {name for name, value in wanted.items() if topic.overrides.get(name) != value}
    if changed - LOCAL_SETTINGS or item.mirror_version:
        check_may_change(topic, item.mirror_version)
    check_settings_known(draft.image, given)
    check_retain_for(topic.name, given)
    check_tier_settings(draft.image, topic, given)
    # An override can change which defaults the topic takes, which must not change its other settings.
    kept = changed_values(topic, resolve(_with_overrides(topic, wanted), draft.image.defaults))
    changed |= kept.keys() - wanted.keys()
    wanted = {**kept, **wanted}
    configs = {
        name: text for name, text in topic.kafka_configs.items() if name not in item.unset_kafka_configs
    }
    after = _with_overrides(topic, wanted)._replace(kafka_configs=configs | dict(item.kafka_configs))
    draft.write(
        *_consequences(topic, resolve(after, draft.image.defaults)),
        *hold_records(topic, hold_after_settings(topic, item)),
        *kafka_config_records(topic, item.kafka_configs, unset=item.unset_kafka_configs, settings=wanted),
        *(
            MetadataRecord(setting=SettingRecord(topic_id=topic.topic_id, name=name, value=value))
            for name, value in wanted.items()
            if name in changed
        ),
    )
    draft.write(*reelect_topic(draft.image, draft.image.topics[topic.topic_id]))
    return success(draft.image.topics[topic.topic_id])


def _with_overrides(topic: TopicImage, wanted: Mapping[str, str | None]) -> TopicImage:
    merged = {**topic.overrides, **wanted}
    return topic._replace(overrides={name: value for name, value in merged.items() if value is not None})


def _consequences(before: TopicImage, after: TopicImage) -> list[MetadataRecord]:
    """Return the records that a change of a topic's settings needs. Raises if the change is not possible."""
    _check_durability(before, after)
    check_flush_configs(before, after)
    return repurposed_pointers(before, after)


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
