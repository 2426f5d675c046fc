"""Tells each local replica how far the groups in its topic's `retain_for` have committed.

Followers need that too: they compact their own logs, and apply retention themselves on a full disk. Whatever
cannot be found out is left unknown, so that the log keeps its records.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import TypeVar

from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.log.directories.open_directory import LOGS_PER_TURN
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.log.retention import GroupProgress
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common import methods
from streamkeep_common.errors import StreamkeepError, UnknownGroupError, from_proto
from streamkeep_common.seams import Clock
from streamkeep_common.share_groups import share_queue_name
from streamkeep_common.topics import OFFSETS_TOPIC, PROVISIONAL_METADATA, partition_of_group
from streamkeep_proto.v1.broker_pb2 import LATEST, READ_UNCOMMITTED, ListOffsetsRequest
from streamkeep_proto.v1.groups_pb2 import FetchOffsetsRequest, PartitionOffset

INTERVAL_S = 10.0
FRESH_S = 30.0
"""How long an answer counts, from when it was asked for. The group may have been reset since."""
PARTITIONS_PER_CALL = 500

T = TypeVar("T")

Reading = tuple[str, bytes]
"""A group's name, and the id of a topic that it reads."""

_logger = logging.getLogger(__name__)


class RetainedGroups:
    """Periodically fetches the named groups' offsets. `clock` must go on while the process is suspended."""

    def __init__(self, partitions: Partitions, peers: Peers, clock: Clock, retention_check_ms: int) -> None:
        self._partitions = partitions
        self._peers = peers
        self._clock = clock
        self._interval_s = min(INTERVAL_S, retention_check_ms / 1000)
        self.unmatched: set[Reading] = set()
        """The names that are known to have no offset in a topic. Only partition 0's leader asks about all."""

    async def run(self) -> None:
        """Update the logs until cancelled."""
        while True:
            if logs := [each.log for each in self._partitions if each.log.settings.retain_for]:
                await self._update(logs)
            await self._clock.sleep(self._interval_s)

    async def _update(self, logs: Sequence[PartitionLog]) -> None:
        expires_s = self._clock.monotonic() + FRESH_S
        inquiry = _Inquiry(self._peers)
        await inquiry.fetch_offsets(logs)
        await inquiry.fetch_ends(logs)

        def is_fresh() -> bool:
            return self._clock.monotonic() < expires_s

        for number, log in enumerate(logs, start=1):
            end_offset = max(log.log_end_offset, inquiry.leader_ends.get(log.key, 0))
            finished = {
                name: finished_offset(log, it, end_offset) for name, it in inquiry.commits_in(log).items()
            }
            log.progress = GroupProgress(finished, is_fresh)
            if number % LOGS_PER_TURN == 0:
                await asyncio.sleep(0)
        self.unmatched = inquiry.unmatched


def finished_offset(log: PartitionLog, commit: PartitionOffset, end_offset: int) -> int:
    """Return the offset below which a commit proves that its group is done with the log's records.

    After an unclean election or a recovery, a commit may refer to lost records, whose offsets are used again.
    """
    if commit.offset > end_offset or commit.metadata == PROVISIONAL_METADATA:
        return 0
    if commit.leader_epoch:
        return min(commit.offset, log.epoch_end(commit.leader_epoch).end_offset)
    return commit.offset


class _Inquiry:
    """One round of calls to the groups' hosts and the partitions' leaders, with their answers."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._image = peers.image
        self._commits: defaultdict[Reading, dict[int, PartitionOffset]] = defaultdict(dict)
        self._existing: set[str] = set()
        self._unanswered: set[str] = set()
        self.unmatched: set[Reading] = set()
        self.leader_ends: dict[Key, int] = {}

    def commits_in(self, log: PartitionLog) -> dict[str, PartitionOffset]:
        return {
            name: commit
            for name in log.settings.retain_for
            if (commit := self._commits[name, log.topic_id].get(log.partition)) is not None
        }

    async def fetch_offsets(self, logs: Iterable[PartitionLog]) -> None:
        wanted: defaultdict[Reading, set[int]] = defaultdict(set)
        for log in logs:
            if (topic := self._image.topics.get(log.topic_id)) is not None:
                speaks_for_topic = log.partition == 0 and log.owner.leads
                asked = range(len(topic.partitions)) if speaks_for_topic else [log.partition]
                for name in log.settings.retain_for:
                    wanted[name, log.topic_id].update(asked)
        await self._ask_hosts(wanted)
        # A group without offsets may be a share group, whose offsets are those of its queue.
        queues = {
            (name, topic_id): (share_queue_name(name, self._image.topics[topic_id].name), topic_id)
            for name, topic_id in wanted
            if name in self._existing and not self._commits[name, topic_id]
        }
        await self._ask_hosts({queue: wanted[each] for each, queue in queues.items()})
        for each, numbers in wanted.items():
            name, topic_id = queues.get(each, each)
            self._commits[each] = self._commits[name, topic_id]
            is_whole = len(numbers) == len(self._image.topics[topic_id].partitions)
            if is_whole and not self._commits[each] and name not in self._unanswered:
                self.unmatched.add(each)

    async def _ask_hosts(self, wanted: Mapping[Reading, set[int]]) -> None:
        if (offsets_topic := self._image.topic(OFFSETS_TOPIC)) is None:  # The cluster has never had a group.
            return
        by_host: defaultdict[int, list[tuple[str, bytes, int]]] = defaultdict(list)
        for (name, topic_id), numbers in sorted(wanted.items()):
            host = offsets_topic.partitions[partition_of_group(name)].leader
            by_host[host] += ((name, topic_id, each) for each in numbers)
        self._unanswered.update(name for name, _, _ in await _ask_each(by_host, self._ask_host))

    async def _ask_host(self, host: int, asked: Sequence[tuple[str, bytes, int]]) -> None:
        request = FetchOffsetsRequest()
        for name, of_group in groupby(asked, itemgetter(0)):
            topics = request.groups.add(group=name).topics
            for topic_id, of_topic in groupby(of_group, itemgetter(1)):
                topics.add(topic_id=topic_id, partitions=[number for _, _, number in of_topic])
        for group in (await self._peers.call(host, methods.FETCH_OFFSETS, request)).groups:
            if not group.HasField("error"):
                self._existing.add(group.group)
            elif not isinstance(error := from_proto(group.error), UnknownGroupError):
                _logger.info("retention waits for the offsets of group %s: %s", group.group, error)
                self._unanswered.add(group.group)
            for topic in group.topics:
                self._commits[group.group, topic.topic_id] |= {it.partition: it for it in topic.partitions}

    async def fetch_ends(self, logs: Iterable[PartitionLog]) -> None:
        """Find out whether the commits beyond a follower's end are wrong, or the follower is behind."""
        by_leader: defaultdict[int, list[Key]] = defaultdict(list)
        for log in (each for each in logs if not each.owner.leads):
            is_passed = any(each.offset > log.log_end_offset for each in self.commits_in(log).values())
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
                self.leader_ends[key] = end.offset


async def _ask_each(
    by_broker: Mapping[int, Sequence[T]], ask: Callable[[int, Sequence[T]], Awaitable[None]]
) -> list[T]:
    """Ask all the brokers at once, in calls of a bounded size, and return the items that got no answer."""
    unanswered: list[T] = []

    async def ask_in_turn(broker_id: int, items: Sequence[T]) -> None:
        for first in range(0, len(items), PARTITIONS_PER_CALL):
            try:
                await ask(broker_id, items[first : first + PARTITIONS_PER_CALL])
            except StreamkeepError as error:
                _logger.info("retention cannot tell how far the groups in retain_for have read: %s", error)
                unanswered.extend(items[first:])
                return

    await asyncio.gather(*(ask_in_turn(*each) for each in by_broker.items()))
    return unanswered
