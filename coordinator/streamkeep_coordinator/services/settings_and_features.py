"""The AdminService methods that describe topic settings, and the feature levels of each process."""

from __future__ import annotations

from typing import Any

from streamkeep_common.errors import StreamkeepError, UnknownTopicError, to_proto
from streamkeep_common.image import FEATURE_LEVELS, ClusterImage
from streamkeep_common.image.defaults import taken_by
from streamkeep_common.methods import DESCRIBE_FEATURES, DESCRIBE_TOPIC_SETTINGS
from streamkeep_common.seams import CallInfo, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metadata.topic_settings import described_settings
from streamkeep_coordinator.metadata.upgrade import processes, supported_feature_level
from streamkeep_coordinator.services.describe import Describer, collect
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.requests import check_topics
from streamkeep_proto.v1.coordinator_pb2 import (
    DescribeFeaturesRequest,
    DescribeFeaturesResponse,
    DescribeTopicSettingsRequest,
    DescribeTopicSettingsResponse,
    FeatureLevelInfo,
    ProcessFeatures,
    TopicSettingsInfo,
)

SETTINGS_COST = 20
"""Describing one topic's settings takes about as long as describing this many partitions.

The number determines how often building a large response yields to the event loop.
"""


class SettingsAndFeaturesService:
    """Serves the admin RPCs that describe topic settings and feature levels, with linearizable reads.

    AdminService registers this object's `handlers`.
    """

    def __init__(self, reads: Reads, describer: Describer, defaults: TopicDefaults) -> None:
        self._reads = reads
        self._describer = describer
        self._defaults = defaults

    def handlers(self) -> dict[UnaryMethod[Any, Any], UnaryHandler]:
        return {
            DESCRIBE_TOPIC_SETTINGS: self.describe_topic_settings,
            DESCRIBE_FEATURES: self.describe_features,
        }

    async def describe_topic_settings(
        self, request: DescribeTopicSettingsRequest, _info: CallInfo
    ) -> DescribeTopicSettingsResponse:
        check_topics(request.names)
        try:
            image = await self._reads.linearizable()
        except StreamkeepError as error:
            return DescribeTopicSettingsResponse(error=to_proto(error))
        if not request.names:
            defaults = image.defaults._replace(coordinator=self._defaults.settings(image))
            new = TopicSettingsInfo(settings=described_settings(defaults, {}))
            return DescribeTopicSettingsResponse(topics=[new])
        described = (_topic_settings(image, name) for name in request.names)
        return DescribeTopicSettingsResponse(topics=await collect(described, lambda _: SETTINGS_COST))

    async def describe_features(
        self, _request: DescribeFeaturesRequest, _info: CallInfo
    ) -> DescribeFeaturesResponse:
        try:
            image = await self._reads.linearizable()
        except StreamkeepError as error:
            return DescribeFeaturesResponse(error=to_proto(error))
        return DescribeFeaturesResponse(
            level=image.feature_level,
            supported_level=supported_feature_level(image),
            processes=_processes(image),
            levels=[
                FeatureLevelInfo(level=level, documentation=doc) for level, doc in FEATURE_LEVELS.items()
            ],
        )


def _processes(image: ClusterImage) -> list[ProcessFeatures]:
    return [
        ProcessFeatures(
            role=each.role,
            id=each.id,
            address=each.address,
            min_level=each.lowest,
            max_level=each.highest,
        )
        for each in processes(image)
    ]


def _topic_settings(image: ClusterImage, name: str) -> TopicSettingsInfo:
    """Describe a topic's settings. The result holds an error if the topic does not exist."""
    topic = image.topic(name)
    if topic is None:
        error = UnknownTopicError(f"there is no topic {name}")
        return TopicSettingsInfo(name=name, error=to_proto(error))
    settings = described_settings(taken_by(topic, image.defaults), topic.overrides)
    return TopicSettingsInfo(name=name, settings=settings)
