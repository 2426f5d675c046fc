"""Measures the lag of the groups that this broker coordinates, by asking partition leaders for offsets."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable

from streamkeep_broker.groups.group import GroupKind, Partition
from streamkeep_broker.groups.host import GROUPS_AT_ONCE, GroupHost
from streamkeep_broker.groups.lag import GroupPositions, GroupUse, LagTracker, OffsetRange, TopicLag
from streamkeep_broker.groups.queues.describe import unfinished_counts
from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_broker.groups.shares.calls import count_members
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.services.leader_offsets import Question, list_offsets
from streamkeep_broker.services.retention_monitor import RetentionMonitor
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import run_together
from streamkeep_proto.v1.broker_pb2 import (
    BY_TIMESTAMP,
    EARLIEST,
    LATEST,
    ListedOffset,
)

INTERVAL_S = 10.0

_logger = logging.getLogger(__name__)


class LagMonitor:
    """Measures consumer lag periodically, for the broker's metrics.

    Measuring starts with the first call of `latest`, so it costs nothing unless the metrics are scraped.
    """

    def __init__(self, host: GroupHost, peers: Peers) -> None:
        self._host = host
        self._peers = peers
        self.retention = RetentionMonitor(host, self._find_times)
        self._tracker = LagTracker()
        self._is_wanted = asyncio.Event()
        self._ranges: dict[Partition, OffsetRange] = {}
        self._lags: list[TopicLag] = []
        self._share_members: dict[str, int] = {}

    def latest(self) -> list[tuple[str, TopicLag]]:
        """Return the most recently measured lag of each group in each topic, paired with the topic's name."""
        self._is_wanted.set()
        return [(name, lag) for lag in self._lags if (name := self._host.topics.name_of(lag.topic_id))]

    async def run(self) -> None:
        """Measure periodically until cancelled."""
        await self._is_wanted.wait()
        await run_together(self._keep_measuring(), self.retention.run())

    async def _keep_measuring(self) -> None:
        while True:
            await self._measure()
            await self._host.clock.sleep(INTERVAL_S)

    async def _measure(self) -> None:
        """Measure the lag of every group that this broker coordinates.

        Log end offsets are read before committed offsets, so that a commit in between cannot inflate the lag.
        """
        await self._count_share_members()
        positions, image = await self._positions(), self._host.topics.image
        await self._update_ranges({each for group, _ in positions for each in group.partitions(image)})
        self._tracker.begin_round()
        lags: list[TopicLag] = []
        positions = await self._positions()
        for number, (group, use) in enumerate(positions, start=1):
            lags += self._tracker.measure(group, use, self._ranges, self._host.clock.monotonic())
            if number % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)
        await self.retention.follow((group for group, _ in positions), self._ranges)
        self._lags = lags

    async def _positions(self) -> list[tuple[GroupPositions, GroupUse]]:
        positions: list[tuple[GroupPositions, GroupUse]] = []
        for shard in self._host:
            if shard.store.may_be_replaced:  # Its last lag would hide the successor's lower one.
                continue
            topics = self._host.topics
            positions += (
                (GroupPositions.of(each, topics), GroupUse.of(each, topics))
                for each in shard.store.groups
                if not each.share_group and each.kind is not GroupKind.SHARE
            )
            positions += (self._share_positions(each) for each in shard.queues if each.definition.share_group)
            await asyncio.sleep(0)
        return positions

    def _share_positions(self, queue: HostedQueue) -> tuple[GroupPositions, GroupUse]:
        name, state, unfinished = queue.definition.share_group, queue.state, unfinished_counts(queue)
        offsets, finished = {}, {}
        for number, cursor in state.cursors.items():
            partition = state.header.topic_id, number
            offsets[partition] = state.lowest_unfinished(number)
            finished[partition] = cursor.offset - offsets[partition] - unfinished[number]
        use = GroupUse.of(queue.group, self._host.topics)._replace(finished=finished)
        return GroupPositions(name, self._share_members.get(name, 0), offsets), use

    async def _count_share_members(self) -> None:
        """Ask the hosts of the share groups that have queues here. Without an answer, a count stays."""
        names = sorted(
            {queue.definition.share_group for shard in self._host for queue in shard.queues} - {""}
        )
        self._share_members = {name: self._share_members.get(name, 0) for name in names}

        async def count(name: str) -> None:
            try:
                self._share_members[name] = await count_members(self._peers, name)
            except StreamkeepError as error:
                _logger.info("cannot count the members of share group %s: %s", name, error)

        for first in range(0, len(names), GROUPS_AT_ONCE):
            await asyncio.gather(*map(count, names[first : first + GROUPS_AT_ONCE]))

    async def _update_ranges(self, partitions: set[Partition]) -> None:
        """Fetch the partitions' start and end offsets from their leaders.

        A partition whose leader does not answer keeps its last offsets, so that an outage does not hide the
        lag.
        """
        self._ranges = {each: held for each, held in self._ranges.items() if each in partitions}
        found = await self._list_offsets(
            Question(each, position) for each in sorted(partitions) for position in (EARLIEST, LATEST)
        )
        for each in partitions:
            start, end = found.get(Question(each, EARLIEST)), found.get(Question(each, LATEST))
            if start is not None and end is not None:
                self._ranges[each] = OffsetRange(start.offset, end.offset)

    async def _find_times(
        self, lookups: Iterable[tuple[Partition, int]]
    ) -> dict[tuple[Partition, int], ListedOffset]:
        found = await self._list_offsets(Question(each, BY_TIMESTAMP, time_ms) for each, time_ms in lookups)
        return {(asked.partition, asked.timestamp_ms): answer for asked, answer in found.items()}

    async def _list_offsets(self, questions: Iterable[Question]) -> dict[Question, ListedOffset]:
        return await list_offsets(self._peers, self._host.topics.image, questions)
