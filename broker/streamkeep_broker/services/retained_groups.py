"""Tells local replicas how far their readers are: the groups in `retain_for`, and all that the hosts know.

Followers need that too: they compact their own logs, and apply retention themselves on a filling disk.
Whatever cannot be found out is left unknown, so that the log keeps its records. Retention and compaction ask
when they are about to delete something, so a broker with nothing to delete makes no calls.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import groupby
from operator import itemgetter

from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.log.directories.open_directory import LOGS_PER_TURN
from streamkeep_broker.log.filling import GivenUp
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.log.retention import NOTHING_NEEDED, GroupProgress
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common import methods
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_proto.v1.broker_pb2 import (
    LATEST,
    READ_UNCOMMITTED,
    DescribeLogDirsRequest,
    ListOffsetsRequest,
)
from streamkeep_proto.v1.groups_pb2 import ListReadersRequest, ReaderPosition

INTERVAL_S = 10.0
FRESH_S = 30.0
"""How long an answer counts, from when it was asked for. The group may have been reset since."""
PARTITIONS_PER_CALL = 1_000

Reading = tuple[str, bytes]
"""A group's name, and the id of a topic that it reads."""

_logger = logging.getLogger(__name__)


class RetainedGroups:
    """Fetches the readers' offsets. `clock` must go on while the process is suspended."""

    def __init__(self, partitions: Partitions, peers: Peers, clock: Clock, retention_check_ms: int) -> None:
        self._partitions = partitions
        self._peers = peers
        self._clock = clock
        self._interval_s = min(INTERVAL_S, retention_check_ms / 1000)
        self.unmatched: set[Reading] = set()
        """The names that are known to have no offset in a topic. Only partition 0's leader asks about all."""

    async def run(self) -> None:
        """Keep the logs with names in `retain_for` up to date, also for the metrics, until cancelled."""
        while True:
            if logs := [each.log for each in self._partitions if each.log.settings.retain_for]:
                self.unmatched = (await self._inquire(logs)).unmatched(logs)
            await self._clock.sleep(self._interval_s)

    async def update(self, logs: Sequence[PartitionLog]) -> None:
        """Set the `progress` of these logs."""
        await self._follow_filling_disks(logs)
        await self._inquire(logs)

    async def _follow_filling_disks(self, logs: Sequence[PartitionLog]) -> None:
        """Stop waiting for what a follower has given up, but cannot delete.

        A tiered replica may drop only what the bucket has, unless the leader moves the partition's start.
        """
        asked = {each.key for each in logs if each.owner.leads and each.keeps_segments}
        stuck: dict[Key, PartitionLog] = {}
        by_follower: defaultdict[int, list[Key]] = defaultdict(list)
        for partition, image in self._partitions.images() if asked else ():
            if partition.log.key in asked and partition.tier is not None and partition.tier.waits_on_disks:
                stuck[partition.log.key] = partition.log
                for follower in set(image.replicas) - {image.leader}:
                    by_follower[follower].append(partition.log.key)

        async def ask(follower: int, _keys: Sequence[Key]) -> None:
            response = await self._peers.call(follower, methods.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest())
            for replica in (each for directory in response.dirs for each in directory.replicas):
                if (log := stuck.get((replica.topic_id, replica.partition))) is not None:
                    end_offset = min(replica.given_up_end, log.high_watermark)
                    log.given_up = max(log.given_up, GivenUp(end_offset, replica.given_up_time_ms))

        await _ask_each(by_follower, ask)

    async def _inquire(self, logs: Sequence[PartitionLog]) -> _Inquiry:
        expires_s = self._clock.monotonic() + FRESH_S
        inquiry = _Inquiry(self._peers)
        await inquiry.fetch_positions(logs)
        await inquiry.fetch_ends(logs)

        def is_fresh() -> bool:
            return self._clock.monotonic() < expires_s

        for number, log in enumerate(logs, start=1):
            log.progress = inquiry.progress_of(log, is_fresh)
            if number % LOGS_PER_TURN == 0:
                await asyncio.sleep(0)
        return inquiry


def finished_offset(log: PartitionLog, commit: ReaderPosition, end_offset: int) -> int:
    """Return the offset below which a commit proves that its group is done with the log's records.

    After an unclean election or a recovery, a commit may refer to lost records, whose offsets are used again.
    """
    if commit.offset > end_offset:
        return 0
    if commit.leader_epoch:
        return min(commit.offset, log.epoch_end(commit.leader_epoch).end_offset)
    return commit.offset


class _Inquiry:
    """One round of calls to the groups' hosts and the partitions' leaders, with their answers."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._image = peers.image
        self._named: dict[bytes, tuple[str, ...]] = {}
        self._positions: defaultdict[Key, list[ReaderPosition]] = defaultdict(list)
        self._is_complete = False
        """Whether every partition of `__consumer_offsets` has answered, so that no reader can be missing."""
        self._leader_ends: dict[Key, int] = {}

    def progress_of(self, log: PartitionLog, is_fresh: Callable[[], bool]) -> GroupProgress:
        end_offset = max(log.log_end_offset, self._leader_ends.get(log.key, 0))
        finished: dict[str, int] = {}
        for each in self._positions[log.key]:
            offset = finished_offset(log, each, end_offset)
            finished[each.name] = min(offset, finished.get(each.name, offset))
        by_all = finished.pop("", NOTHING_NEEDED)
        is_known = self._is_complete and log.topic_id in self._named
        return GroupProgress(finished, is_fresh, by_all if is_known else 0)

    def unmatched(self, logs: Iterable[PartitionLog]) -> set[Reading]:
        """Return the names that are known to have no offset in a topic for which one of the logs speaks."""
        spoken_for = [each.topic_id for each in logs if _speaks_for_topic(each) and self._is_complete]
        named = {(name, topic_id) for topic_id in spoken_for for name in self._named.get(topic_id, ())}
        return named - {(each.name, key[0]) for key, own in self._positions.items() for each in own}

    async def fetch_positions(self, logs: Iterable[PartitionLog]) -> None:
        wanted: set[Key] = set()
        for log in logs:
            if (topic := self._image.topics.get(log.topic_id)) is not None:
                self._named[log.topic_id] = log.settings.retain_for
                asked = range(len(topic.partitions)) if _speaks_for_topic(log) else [log.partition]
                wanted.update((log.topic_id, number) for number in asked)
        offsets_topic = self._image.topic(OFFSETS_TOPIC)  # It is absent if there has never been a group.
        shards_by_host: defaultdict[int, set[int]] = defaultdict(set)
        for shard in offsets_topic.partitions if offsets_topic else ():
            shards_by_host[shard.leader].add(shard.partition)
        answered: list[bool] = []

        async def ask_host(host: int, keys: Sequence[Key]) -> None:
            answered.append(shards_by_host[host] <= await self._ask_host(host, keys))

        are_all_reached = await _ask_each(dict.fromkeys(shards_by_host, sorted(wanted)), ask_host)
        self._is_complete = are_all_reached and all(answered)

    async def _ask_host(self, host: int, keys: Sequence[Key]) -> set[int]:
        """Note the host's positions, and return the partitions of `__consumer_offsets` that they cover."""
        request = ListReadersRequest()
        for topic_id, of_topic in groupby(keys, itemgetter(0)):
            numbers = [number for _, number in of_topic]
            request.topics.add(topic_id=topic_id, partitions=numbers, named=self._named[topic_id])
        response = await self._peers.call(host, methods.LIST_READERS, request)
        for each in response.positions:
            self._positions[each.topic_id, each.partition].append(each)
        return set(response.offsets_partitions)

    async def fetch_ends(self, logs: Iterable[PartitionLog]) -> None:
        """Find out whether the commits beyond a follower's end are wrong, or the follower is behind."""
        by_leader: defaultdict[int, list[Key]] = defaultdict(list)
        for log in (each for each in logs if not each.owner.leads):
            is_passed = any(each.offset > log.log_end_offset for each in self._positions[log.key])
            if is_passed and (partition := self._image.partition(*log.key)) is not None:
                by_leader[partition.leader].append(log.key)
        await _ask_each(by_leader, self._ask_leader)

    async def _ask_leader(self, leader: int, keys: Sequence[Key]) -> None:
        request = ListOffsetsRequest(isolation=READ_UNCOMMITTED)
        for topic_id, number in keys:
            request.partitions.add(topic_id=topic_id, partition=number, position=LATEST)
        response = await self._peers.call(leader, methods.LIST_OFFSETS, request)
        for key, end in zip(keys, response.offsets, strict=False):
            if not end.HasField("error"):
                self._leader_ends[key] = end.offset


def _speaks_for_topic(log: PartitionLog) -> bool:
    """Return whether this replica finds out which names have no offset in any of its topic's partitions."""
    return log.partition == 0 and log.owner.leads and bool(log.settings.retain_for)


async def _ask_each(
    by_broker: Mapping[int, Sequence[Key]], ask: Callable[[int, Sequence[Key]], Awaitable[None]]
) -> bool:
    """Ask all the brokers at once, in calls of a bounded size, and return whether all calls were answered."""

    async def ask_in_turn(broker_id: int, keys: Sequence[Key]) -> bool:
        try:
            for first in range(0, len(keys), PARTITIONS_PER_CALL):
                await ask(broker_id, keys[first : first + PARTITIONS_PER_CALL])
        except StreamkeepError as error:
            _logger.info(
                "retention waits, as broker %d does not say how far groups are: %s", broker_id, error
            )
            return False
        return True

    return all(await asyncio.gather(*(ask_in_turn(*each) for each in by_broker.items())))
