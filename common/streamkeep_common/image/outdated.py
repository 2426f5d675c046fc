"""Brings the metadata of an older release up to the minimum feature level. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

from streamkeep_common.image.model import ClusterImage
from streamkeep_common.image.records import topic_records
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL, is_outdated
from streamkeep_common.topics import INTERNAL_PREFIX, INTERNAL_TOPICS
from streamkeep_proto.v1.metadata_pb2 import FeatureLevelRecord, MetadataRecord, TopicRemovedRecord


def new_topic_names(image: ClusterImage) -> dict[str, str]:
    """Return a free name for each user's topic that has the name of an internal topic.

    Release 0.1.0 had not reserved those names. Brokers would take such a topic's records for their own state.
    """
    taken = (image.topic(name) for name in INTERNAL_TOPICS)
    return {topic.name: _free_name(image, topic.name) for topic in taken if topic and not topic.internal}


def upgrade_records(image: ClusterImage) -> Iterator[MetadataRecord]:
    """Yield the records that raise an outdated image to the minimum level. They must share one log entry.

    A topic is renamed by removing it and adding it again with the same id, which release 0.8.0 can replay
    too. Logs and committed offsets belong to the id, so they stay. No broker may be running on this image,
    because it would act on the removal. One that starts later acts only on the result.
    """
    assert is_outdated(image.feature_level), f"level {image.feature_level} needs no upgrade"
    for name, new_name in new_topic_names(image).items():
        topic = image.topics[image.topic_ids[name]]
        yield MetadataRecord(topic_removed=TopicRemovedRecord(topic_id=topic.topic_id))
        yield from topic_records(topic._replace(name=new_name))
    yield MetadataRecord(feature_level=FeatureLevelRecord(level=MIN_FEATURE_LEVEL))


def _free_name(image: ClusterImage, reserved: str) -> str:
    stem = f"{reserved.removeprefix(INTERNAL_PREFIX)}.renamed"
    names = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
    return next(name for name in names if image.topic(name) is None)
