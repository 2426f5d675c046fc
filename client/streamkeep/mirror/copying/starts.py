"""Finds the offsets at which a new mirror begins, if the link's `start` leaves out the older records."""

from __future__ import annotations

import asyncio
from datetime import datetime

from streamkeep.mirror.comparison.matching import source_frame
from streamkeep.mirror.planning import is_compacted
from streamkeep.mirror.sources.source import Source, SourcePartition, SourceTopic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.records import TRANSACTIONAL
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, MirrorCut

_AT_A_TIME = 16


async def first_cuts(
    source: Source, topic: SourceTopic, start: str | datetime, *, is_kafka: bool
) -> list[MirrorCut]:
    """Return the cuts with which to create the mirror of `topic`, so that it begins at `start`.

    A compacted topic is always copied whole, because its oldest records may be the current values of keys.
    """
    if start == "earliest" or is_compacted(topic.settings):
        return []
    point = await source.take_point([topic])
    slots = asyncio.Semaphore(_AT_A_TIME)

    async def first_offset(number: int, stable_offset: int) -> int:
        if not isinstance(start, datetime):
            return stable_offset
        partition = SourcePartition(TopicPartition(topic.name, number), topic.topic_id, point.cluster_id)
        async with slots:
            offset = await source.offset_at(partition, round(start.timestamp() * 1_000))
            if offset is None or offset >= stable_offset:
                return stable_offset
            frame = None if is_kafka else await source_frame(source, partition, offset)
        # A batch of a transaction cannot be split.
        return frame[0].base_offset if frame is not None and frame[0].attributes & TRANSACTIONAL else offset

    partitions = point.topics[0].partitions[: topic.partitions]
    offsets = await asyncio.gather(
        *(first_offset(at, each.stable_offset) for at, each in enumerate(partitions))
    )
    return [
        MirrorCut(partition=number, offset=offset, kind=CUT_RESTART)
        for number, offset in enumerate(offsets)
        if offset > partitions[number].log_start_offset
    ]
