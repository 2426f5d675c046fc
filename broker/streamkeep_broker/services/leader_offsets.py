"""Asks partition leaders for offsets, on behalf of the group host."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from streamkeep_broker.groups.group import Partition
from streamkeep_broker.hosting.peers import Peers
from streamkeep_common import methods
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_proto.v1.broker_pb2 import (
    ListedOffset,
    ListOffsetsPartition,
    ListOffsetsRequest,
    OffsetPosition,
)

QUESTIONS_PER_CALL = 1_000

_logger = logging.getLogger(__name__)


class Question(NamedTuple):
    partition: Partition
    position: OffsetPosition.ValueType
    timestamp_ms: int = 0


async def list_offsets(
    peers: Peers, image: ClusterImage, questions: Iterable[Question]
) -> dict[Question, ListedOffset]:
    """Ask the partitions' leaders, and leave out what they do not answer."""
    by_leader: dict[int, list[Question]] = {}
    for each in questions:
        if (partition := image.partition(*each.partition)) is not None and partition.leader:
            by_leader.setdefault(partition.leader, []).append(each)
    answers = await asyncio.gather(*(_ask(peers, leader, own) for leader, own in by_leader.items()))
    return {asked: it for each in answers for asked, it in each.items() if not it.HasField("error")}


async def _ask(peers: Peers, leader: int, questions: Sequence[Question]) -> dict[Question, ListedOffset]:
    answers: dict[Question, ListedOffset] = {}
    for first in range(0, len(questions), QUESTIONS_PER_CALL):
        asked = questions[first : first + QUESTIONS_PER_CALL]
        try:
            offsets = (await peers.call(leader, methods.LIST_OFFSETS, _request(asked))).offsets
        except StreamkeepError as error:
            _logger.info("cannot compare groups' offsets with the logs of broker %d: %s", leader, error)
            break
        answers.update(zip(asked, offsets, strict=False))
    return answers


def _request(questions: Sequence[Question]) -> ListOffsetsRequest:
    # Without an isolation level, Streamkeep's leaders leave trailing transaction markers out of the end
    # offset, so that those do not count as lag.
    return ListOffsetsRequest(
        partitions=[
            ListOffsetsPartition(topic_id=topic_id, partition=number, position=position, timestamp_ms=time_ms)
            for (topic_id, number), position, time_ms in questions
        ]
    )
