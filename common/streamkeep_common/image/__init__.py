"""The cluster image: the committed metadata as one immutable value, like Kafka's MetadataImage.

Coordinators and brokers build the image from the same metadata records, so their images agree at every log
index. This package performs no I/O. It only applies changes that the active coordinator has decided,
and reports each as a delta to which other components react.
"""

from streamkeep_common.image.access import AccessImage, Acl, Quota, ScramVerifier
from streamkeep_common.image.apply import InconsistentMetadataError, apply
from streamkeep_common.image.delta import ImageDelta, difference
from streamkeep_common.image.features import (
    FEATURE_LEVELS,
    MAX_FEATURE_LEVEL,
    check_feature_level,
    check_known,
)
from streamkeep_common.image.model import BrokerImage, ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_common.image.records import SnapshotBuilder, to_records
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL

__all__ = [
    "FEATURE_LEVELS",
    "MAX_FEATURE_LEVEL",
    "MIN_FEATURE_LEVEL",
    "AccessImage",
    "Acl",
    "BrokerImage",
    "ClusterImage",
    "ImageDelta",
    "InconsistentMetadataError",
    "LeaderAndIsr",
    "PartitionImage",
    "Quota",
    "ScramVerifier",
    "SnapshotBuilder",
    "TopicImage",
    "apply",
    "check_feature_level",
    "check_known",
    "difference",
    "to_records",
]
