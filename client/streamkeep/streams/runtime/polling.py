"""Polls the input partitions of all tasks in one process."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from streamkeep.consumer.group.holdings import Notice
from streamkeep.consumer.member import Member, NoticePending
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.topic_partition import TopicPartition


class Polled(NamedTuple):
    """The result of a consumer poll: either fetched batches or a notice of a rebalance.

    After handling a notice, the caller must call `acknowledge`.
    """

    batches: Sequence[ConsumedBatch]
    notice: Notice | None
    positions: dict[TopicPartition, tuple[int, int | None]]
    """The position and lag of each assigned partition, after the returned batches."""


async def join(member: Member, tied: Sequence[Sequence[str]]) -> None:
    """Subscribe to the application's input topics. `tied` lists them in groups, one per sub-topology. Within
    a group, partitions with the same number are assigned to the same member."""
    await member.subscribe(
        [topic for topics in tied for topic in topics],
        tied=[topics for topics in tied if len(topics) > 1],
        on_assigned=_reported_by_poll,
        on_revoked=_reported_by_poll,
    )


async def poll(member: Member, wanted: Collection[TopicPartition], timeout_s: float) -> Polled:
    """Poll the consumer for up to `timeout_s`, and return the fetched batches or a rebalance notice.
    Partitions that are not in `wanted` are paused, so that tasks can read their inputs in event-time order.
    """
    for each in member.assignment():
        (member.resume if each in wanted else member.pause)(each)
    batches: Sequence[ConsumedBatch] = ()
    notice = None
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                batches = await member.poll()
    except NoticePending as pending:
        notice = pending.notice
    positions = {each: (member.position(each), member.lag(each)) for each in member.assignment()}
    return Polled(batches, notice, positions)


async def acknowledge(member: Member) -> None:
    """Tell the consumer that the tasks have handled the rebalance that `poll` last reported, so that it can
    proceed.
    """
    member.end_notice()


def _reported_by_poll(_partitions: list[TopicPartition]) -> None:
    """A rebalance callback that does nothing. It is registered only because the consumer's `poll` reports a
    rebalance only when there is a callback for it.
    """
