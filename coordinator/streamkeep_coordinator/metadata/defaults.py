"""Brings the coordinator's `default_*` settings into the metadata, and `tier=on` once there is a bucket.

They reach only the topics that are created afterwards, so a restart with other settings, or a failover to a
coordinator that has others, changes no existing topic.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from streamkeep_common.image import ClusterImage
from streamkeep_common.image.defaults import BUILT_IN
from streamkeep_coordinator.metadata.decision import Draft
from streamkeep_proto.v1.metadata_pb2 import CoordinatorDefaultsRecord, MetadataRecord, SettingRecord


@dataclass(frozen=True, slots=True)
class TopicDefaults:
    """Defaults for new topics. The default replication factor is capped at the number of brokers."""

    partitions: int = 6
    replication_factor: int = 3
    min_insync_replicas: int = 2

    def settings(self, image: ClusterImage) -> dict[str, str]:
        """Return the topic settings in which these defaults differ from the built-in ones."""
        tier = "on" if _may_tier_by_default(image) else "off"
        values = {"min_insync_replicas": str(self.min_insync_replicas), "tier": tier}
        return {name: value for name, value in values.items() if value != BUILT_IN[name]}

    def seed(self, draft: Draft) -> None:
        """Write these defaults unless the metadata has them. Do so before a topic's settings change."""
        image = draft.image
        settings = self.settings(image)
        if settings != image.defaults.coordinator:
            draft.write(_record_of(settings))


NO_DEFAULTS = TopicDefaults()
"""The defaults of a coordinator that has none of these settings."""


def _may_tier_by_default(image: ClusterImage) -> bool:
    """An earlier release left topics out of the bucket although nobody had said `tier=off`.

    A new default would give them that override, and so make the accident look like a choice. It therefore
    waits until each has been decided, and meanwhile new topics get an override of their own.
    """
    if image.tier_store is None:
        return False
    return "tier" in image.defaults.coordinator or all(
        each.internal or "tier" in each.settings for each in image.topics.values()
    )


def needs_tier_override(image: ClusterImage, *, prefers_tier: bool) -> bool:
    """Return whether a new topic that does not set `tier` must be given `tier=on`."""
    given = {**image.defaults.coordinator, **image.defaults.cluster}.get("tier")
    return image.tier_store is not None and (given is None or prefers_tier)


def tier_all_topics(image: ClusterImage) -> Iterator[MetadataRecord]:
    """Yield the records by which a cluster's first bucket also gets the topics that exist already.

    The coordinators' defaults change no value in effect. The cluster's do, so one is set while they change.
    """
    is_undecided = "tier" not in image.defaults.cluster
    if is_undecided:
        yield MetadataRecord(topic_default=SettingRecord(name="tier", value="on"))
    yield _record_of({**image.defaults.coordinator, "tier": "on"})
    if is_undecided:
        yield MetadataRecord(topic_default=SettingRecord(name="tier"))


def _record_of(settings: Mapping[str, str]) -> MetadataRecord:
    records = [SettingRecord(name=name, value=value) for name, value in sorted(settings.items())]
    return MetadataRecord(coordinator_defaults=CoordinatorDefaultsRecord(settings=records))
