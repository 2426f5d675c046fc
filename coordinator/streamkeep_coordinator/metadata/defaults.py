"""Brings the coordinator's `default_*` settings into the metadata.

They reach only the topics that are created afterwards, so a restart with other settings, or a failover to a
coordinator that has others, changes no existing topic.
"""

from __future__ import annotations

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
    is_tiered: bool = False

    def settings(self, image: ClusterImage) -> dict[str, str]:
        """Return the topic settings in which these defaults differ from the built-in ones."""
        is_tiered = self.is_tiered and image.tier_store is not None
        values = {"min_insync_replicas": str(self.min_insync_replicas), "tier": "on" if is_tiered else "off"}
        return {name: value for name, value in values.items() if value != BUILT_IN[name]}

    def seed(self, draft: Draft) -> None:
        """Write these defaults unless the metadata has them. Do so before a topic's settings change."""
        image = draft.image
        settings = self.settings(image)
        if settings != image.defaults.coordinator:
            records = [SettingRecord(name=name, value=value) for name, value in sorted(settings.items())]
            draft.write(MetadataRecord(coordinator_defaults=CoordinatorDefaultsRecord(settings=records)))


NO_DEFAULTS = TopicDefaults()
"""The defaults of a coordinator that has none of these settings."""
