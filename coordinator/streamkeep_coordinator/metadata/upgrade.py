"""Raises the feature level once every process in the cluster supports it. Downgrades are not possible."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.image import (
    MAX_FEATURE_LEVEL,
    ClusterImage,
)
from streamkeep_common.image.outdated import upgrade_records
from streamkeep_common.minimum_level import is_outdated
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.defaults import NO_DEFAULTS, TopicDefaults
from streamkeep_proto.v1.coordinator_pb2 import UpgradeFeaturesRequest, UpgradeFeaturesResponse
from streamkeep_proto.v1.metadata_pb2 import FeatureLevelRecord, MetadataRecord


class Process(NamedTuple):
    """A broker or coordinator and the range of feature levels that it supports."""

    role: str
    id: int
    address: str
    lowest: int
    highest: int

    @property
    def name(self) -> str:
        return f"{self.role} {self.id} at {self.address}"


def supported_feature_level(image: ClusterImage) -> int:
    """Return the highest feature level that all registered brokers and coordinators support.

    Fenced brokers count, because they may return. The result is never below the current level.
    """
    highest = min((process.highest for process in processes(image)), default=MAX_FEATURE_LEVEL)
    return max(image.feature_level, min(highest, MAX_FEATURE_LEVEL))


def upgrade_features(
    image: ClusterImage, request: UpgradeFeaturesRequest, *, defaults: TopicDefaults = NO_DEFAULTS
) -> Decision[UpgradeFeaturesResponse]:
    """Raise the cluster's feature level to the requested one, or to the highest supported one if that is 0.

    Requesting the current level succeeds and changes nothing. Raises UnsupportedFeatureError for a lower
    level, or for one that some process does not support.
    """
    level = request.level or supported_feature_level(image)
    draft = Draft(image)
    if level != image.feature_level:
        _check(image, level)
        draft.write(MetadataRecord(feature_level=FeatureLevelRecord(level=level)))
        defaults.seed(draft)
    answer = UpgradeFeaturesResponse(previous_level=image.feature_level, level=level)
    return draft.decide(answer, validate_only=request.validate_only)


def raise_to_minimum(image: ClusterImage, *, defaults: TopicDefaults) -> Decision[None]:
    """Raise the metadata of an older release to the minimum feature level, unless that has been done.

    The stored registrations still describe the older servers, so the caller must know that none is running.
    """
    draft = Draft(image)
    if is_outdated(image.feature_level):
        draft.write(*upgrade_records(image))
        defaults.seed(draft)
    return draft.decide(None)


def check_level(image: ClusterImage, level: int, what: str = "this") -> None:
    """Raise UnsupportedFeatureError if the cluster's feature level is below `level`.

    The message names the feature (`what`) and the command that upgrades the cluster.
    """
    if image.feature_level < level:
        raise UnsupportedFeatureError(
            f"{what} needs feature level {level}, and the cluster is at "
            f"{image.feature_level}: raise it with `streamctl cluster upgrade`"
        )


def _check(image: ClusterImage, level: int) -> None:
    if level < image.feature_level:
        raise UnsupportedFeatureError(
            f"the cluster is at feature level {image.feature_level} and cannot be downgraded to {level}"
        )
    for process in processes(image):
        if not process.lowest <= level <= process.highest:
            raise UnsupportedFeatureError(
                f"{process.name} supports feature levels {process.lowest} to {process.highest}, not {level}"
            )


def processes(image: ClusterImage) -> Iterator[Process]:
    """Yield the quorum members and then the brokers, each in id order."""
    for member in image.quorum.members if image.quorum is not None else ():
        yield Process(
            "coordinator",
            member.coordinator_id,
            member.address,
            member.min_feature_level,
            member.max_feature_level,
        )
    for broker in image.brokers.values():
        range_ = broker.registration
        yield Process(
            "broker",
            broker.broker_id,
            broker.address,
            range_.min_feature_level,
            range_.max_feature_level,
        )
