"""Polls until the cluster reaches a state, and reports on timeout what was still missing."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

from streamkeep._cluster.cluster_view import TopicView
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, TimedOutError, UnknownTopicError
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, TopicInfo

PACE = RetryPolicy(first_wait_ms=5, max_wait_ms=250)
"""The backoff between polls."""

SHOWN = 3
"""How many of the reasons for a timeout its error message lists. The rest are only counted."""

Poll = Callable[[], Awaitable[list[str]]]
"""A function that returns the reasons why the wanted state is not reached yet, most important first. It
returns an empty list once the state is reached.
"""


async def until_clear(poll: Poll, *, wanted: str, timeout_s: float, clock: Clock, rng: random.Random) -> None:
    """Call `poll` until it returns no reasons to keep waiting. A retriable error from `poll` counts as such a
    reason, and any other error is raised.

    On timeout, raises TimedOutError. Its message starts with `wanted`, such as "not all topics were deleted",
    and lists the last reasons.
    """
    obstacles = ["no coordinator has answered yet"]
    backoff = Backoff(PACE, rng)
    try:
        async with asyncio.timeout(timeout_s):
            while obstacles:
                obstacles = await _poll_once(poll)
                if obstacles:
                    await clock.sleep(backoff.next_wait_s())
    except TimeoutError:
        raise timed_out(wanted, timeout_s, obstacles) from None


def timed_out(wanted: str, timeout_s: float, obstacles: Sequence[str]) -> TimedOutError:
    shown = "; ".join(obstacles[:SHOWN])
    more = f"; and {len(obstacles) - SHOWN} more" if len(obstacles) > SHOWN else ""
    return TimedOutError(f"{wanted} within {timeout_s:g} s: {shown}{more}")


async def _poll_once(poll: Poll) -> list[str]:
    try:
        return await poll()
    except StreamkeepError as error:
        if not error.retriable:
            raise
        return [str(error)]


def topic_since(topic: TopicView | StreamkeepError, metadata_index: int) -> TopicView | None:
    """Return the result of a topic lookup if its metadata is at least as recent as `metadata_index`, a
    position in the metadata log. Returns None if the caller should refresh the metadata and look again.

    If `topic` is an error, it is raised. However, UnknownTopicError gives None when `metadata_index` is not
    0, because the topic may be new.
    """
    if isinstance(topic, TopicView):
        return topic if topic.metadata_index >= metadata_index else None
    if metadata_index and isinstance(topic, UnknownTopicError):
        return None  # the coordinator that was asked does not know the topic yet
    raise topic


def sync_problems(topic: TopicInfo) -> Iterator[str]:
    for partition in topic.partitions:
        if lack := _sync_problem(partition):
            yield f"{TopicPartition(topic.name, partition.partition)} {lack}"


def _sync_problem(partition: PartitionInfo) -> str:
    if not partition.leader:
        return "has no leader"
    missing = set(partition.replicas) - set(partition.isr)
    return f"lacks {broker_list(missing)}" if missing else ""


def broker_list(ids: Iterable[int]) -> str:
    listed = ", ".join(map(str, sorted(ids)))
    return f"broker {listed}" if listed else "its coordinator"
