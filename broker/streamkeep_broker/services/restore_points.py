"""RestorePointService: takes the restore points to which a mirror is rolled back in a failover.

A restore point is a set of log end offsets and group offsets that includes each committed transaction either
completely or not at all. restore_points.proto describes the protocol.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import translate
from typing import Any, TypeVar

from streamkeep_broker.groups.describe import list_offsets
from streamkeep_broker.groups.group import Group, Partition
from streamkeep_broker.groups.host import GroupHost, GroupShard
from streamkeep_broker.groups.queues.export import Exporter, Wanted
from streamkeep_broker.groups.queues.portable import FrozenState
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_broker.services.transactions import with_error_response
from streamkeep_broker.transactions.commit_hold import MIN_INTERVAL_S
from streamkeep_broker.transactions.host import TransactionHost
from streamkeep_common import methods
from streamkeep_common.errors import (
    InvalidRequestError,
    LeaderNotAvailableError,
    NoQuorumError,
    RestorePointUnavailableError,
    StreamkeepError,
    UnknownTopicError,
    raise_if_error,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import MAX_GROUP_NAME, MIB
from streamkeep_common.packed_queues import pieces_in
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_common.seams import CallInfo, Clock, Service
from streamkeep_common.seams.network import UnaryHandler, UnaryMethod
from streamkeep_common.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from streamkeep_proto.v1.broker_pb2 import (
    EARLIEST,
    LATEST,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    IsolationLevel,
    ListedOffset,
    ListOffsetsPartition,
    ListOffsetsRequest,
    OffsetPosition,
)
from streamkeep_proto.v1.restore_points_pb2 import (
    GroupConfigs,
    GroupPoint,
    HoldCommitsRequest,
    HoldCommitsResponse,
    ReadGroupPositionsResponse,
    ReleaseCommitsRequest,
    ReleaseCommitsResponse,
    RestorePoint,
    TakeRestorePointRequest,
    TakeRestorePointResponse,
)

HOLDS_MS = (250, 500, 1_000)
"""How long transaction commits are paused in each successive attempt to take a restore point.

Only an overloaded cluster needs more than the first attempt.
"""
MAX_PARTITIONS = 100_000
MAX_GROUP_PATTERNS = 1_000
PARTITIONS_PER_CALL = 1_000
MAX_QUEUE_STATES_BYTES = 2 * MIB
"""How much the whole states of one broker's work queues may add to a restore point."""
MAX_PACKED_POINT_BYTES = 8 * MIB
"""The size up to which a response is filled with pieces of packed queues. The caller asks again for more."""

T = TypeVar("T")


class RestorePointsService:
    """Takes restore points, which are snapshots of log end offsets and group offsets across the cluster.

    A restore point includes each committed transaction either completely or not at all.
    """

    def __init__(
        self,
        peers: Peers,
        groups: GroupHost,
        transactions: TransactionHost,
        leadership_check: LeadershipCheck,
        clock: Clock,
    ) -> None:
        self._peers = peers
        self._groups = groups
        self._transactions = transactions
        self._leadership_check = leadership_check
        self._clock = clock

    def service(self) -> Service:
        """Return the service's methods and their handlers."""
        handlers: dict[UnaryMethod[Any, Any], UnaryHandler] = {
            methods.TAKE_RESTORE_POINT: self.take,
            methods.HOLD_COMMITS: self.hold_commits,
            methods.RELEASE_COMMITS: self.release_commits,
            methods.READ_GROUP_POSITIONS: self.read_group_positions,
        }
        unary = {method: with_error_response(each, method.response_type) for method, each in handlers.items()}
        return Service(methods.RESTORE_POINT_SERVICE, unary, streams={})

    async def take(self, request: TakeRestorePointRequest, _call: CallInfo) -> TakeRestorePointResponse:
        """Take a consistent snapshot of log end offsets and group offsets (a restore point).

        Transaction commits are paused meanwhile, but only for a fixed time. If that time runs out and a
        transaction commits before the offsets have been read, the attempt is repeated with a longer pause.
        """
        if any(each not in self._peers.image.topics for each in request.topic_ids):
            await self._update_metadata()
        _group_matcher(request.groups)
        _group_matcher(request.exclude_groups)
        for hold_ms in HOLDS_MS[:-1]:
            with suppress(RestorePointUnavailableError):
                return TakeRestorePointResponse(point=await self._attempt(request, hold_ms))
            # After this wait, all transaction hosts can pause commits again at the same time.
            await self._clock.sleep(max(MIN_INTERVAL_S, hold_ms / 1000))
        return TakeRestorePointResponse(point=await self._attempt(request, HOLDS_MS[-1]))

    async def _attempt(self, request: TakeRestorePointRequest, hold_ms: int) -> RestorePoint:
        image = self._peers.image
        point = await _Attempt(self._peers, image, request, self._clock).run(hold_ms)
        await self._update_metadata()
        if _partition_counts(self._peers.image, request) != _partition_counts(image, request):
            raise RestorePointUnavailableError(
                "partitions were added while the restore point was being taken; try again"
            )
        return point

    async def _update_metadata(self) -> None:
        if not await self._leadership_check.update_metadata():
            raise NoQuorumError(
                "cannot take a restore point (a consistent snapshot of offsets): no quorum of "
                "coordinators confirmed that this broker's metadata is current; check the coordinators"
            )

    async def hold_commits(self, request: HoldCommitsRequest, _call: CallInfo) -> HoldCommitsResponse:
        if not 1 <= request.hold_ms <= HOLDS_MS[-1]:
            raise InvalidRequestError(f"hold_ms={request.hold_ms} is not between 1 and {HOLDS_MS[-1]}")
        hold_id, partitions = await self._transactions.hold_commits(request.hold_ms / 1000)
        return HoldCommitsResponse(hold_id=hold_id, partitions=partitions)

    async def release_commits(
        self, request: ReleaseCommitsRequest, _call: CallInfo
    ) -> ReleaseCommitsResponse:
        await self._transactions.release_commits(request.hold_id)
        return ReleaseCommitsResponse()

    async def read_group_positions(
        self, request: TakeRestorePointRequest, _call: CallInfo
    ) -> ReadGroupPositionsResponse:
        """Return the committed offsets and configs of the groups that this broker coordinates.

        Only the groups and topics that `request` selects are included.
        """
        matcher, topic_ids = _group_matcher(request.groups), set(request.topic_ids)
        excluded, shards = _group_matcher(request.exclude_groups), self._groups.all_shards()

        def is_selected(name: str) -> bool:
            return bool(matcher.match(name)) and not excluded.match(name)

        points = (
            self._group_point(shard, group, topic_ids)
            for shard in shards.values()
            for group in shard.store.groups
            if is_selected(group.share_group or group.name)
        )
        configs = (
            GroupConfigs(group=name, values=values, setters=shard.store.groups.setters[name])
            for shard in shards.values()
            for name, values in shard.store.groups.configs.items()
            if is_selected(name)
        )
        response = ReadGroupPositionsResponse(
            groups=[each for each in points if each.topics], partitions=shards, configs=configs
        )
        queues = [
            (each, self._groups.find(each.group).queues.find(each.group))
            for each in response.groups
            if request.queue_state_bytes and each.HasField("queue")
        ]
        wanted = Wanted(request.queue_state_bytes, request.packed_queue_bytes)
        frozen = [(point, queue.exporter, queue.frozen_state(wanted)) for point, queue in queues]
        await self._groups.confirm_all()
        await _add_queue_states(frozen, request)
        _withhold_pieces(response, request)
        return response

    def _group_point(self, shard: GroupShard, group: Group, topic_ids: set[bytes]) -> GroupPoint:
        point, topics = GroupPoint(group=group.name, queue=group.queue), self._groups.topics
        if group.queue is None:
            point.topics.extend(
                list_offsets(group.offsets, (at for at in group.offsets if at[0] in topic_ids), topics)
            )
            return point
        # A queue's committed offsets are updated only periodically, so they can lag behind a transaction.
        state = shard.queues.find(group.name).state
        numbers = sorted(each for each in state.cursors if each != DEAD_LETTERS)
        if state.header.topic_id in topic_ids:
            offsets = point.topics.add(topic_id=state.header.topic_id, topic=group.queue.topic)
            for number in numbers:
                offsets.partitions.add(partition=number, offset=state.lowest_unfinished(number))
        return point


async def _add_queue_states(
    queues: Iterable[tuple[GroupPoint, Exporter, FrozenState]], request: TakeRestorePointRequest
) -> None:
    room_bytes = MAX_QUEUE_STATES_BYTES
    for point, exporter, frozen in queues:
        wanted = Wanted(min(request.queue_state_bytes, max(0, room_bytes)), request.packed_queue_bytes)
        point.MergeFrom(await exporter.export(frozen, wanted))
        room_bytes -= point.queue_state.ByteSize()


def _withhold_pieces(
    point: RestorePoint | ReadGroupPositionsResponse, request: TakeRestorePointRequest
) -> None:
    """Leave only the digest of each piece that the caller has, or for which the response has no room."""
    if not (pieces := [each for each in pieces_in(point.groups) if each.data]):
        return
    room_bytes = MAX_PACKED_POINT_BYTES - min(
        point.ByteSize() - sum(len(each.data) for each in pieces), MAX_PACKED_POINT_BYTES // 2
    )
    known = set(request.known_pieces)
    # A queue's first piece changes all the time. If it came last, no number of calls would deliver it.
    firsts = {each.packed_queue.pieces[0].digest for each in point.groups if each.packed_queue.pieces}
    for piece in sorted(pieces, key=lambda each: each.digest not in firsts):
        if piece.digest in known or len(piece.data) > room_bytes:
            piece.ClearField("data")
        else:
            room_bytes -= len(piece.data)


class _Attempt:
    """One attempt to take a consistent snapshot of log end offsets and group offsets across the cluster."""

    def __init__(
        self, peers: Peers, image: ClusterImage, request: TakeRestorePointRequest, clock: Clock
    ) -> None:
        self._peers = peers
        self._image = image
        self._request = request
        self._clock = clock
        self._topics = _requested_topics(image, request.topic_ids)

    async def run(self, hold_ms: int) -> RestorePoint:
        """Return a consistent snapshot of the requested topics' log offsets and group offsets.

        Transaction commits are paused meanwhile, for at most `hold_ms`. Raises RestorePointUnavailableError
        if the pause ran out and a transaction committed.
        """
        starts, stable = await _all(
            [self._list(EARLIEST, READ_COMMITTED), self._list(LATEST, READ_COMMITTED)]
        )
        holds: dict[int, int] = {}
        try:
            covered = await _all(self._hold(each, hold_ms, holds) for each in self._hosts(TRANSACTIONS_TOPIC))
            self._check_covered(TRANSACTIONS_TOPIC, covered)
            point = await self._read_groups()
            ends = await self._list(LATEST, READ_UNCOMMITTED)
        except StreamkeepError:
            with suppress(StreamkeepError):  # Report the first error; the pauses expire anyway.
                await self._release(holds)
            raise
        point.time_ms, point.cluster_id = self._clock.now_ms(), self._image.cluster_id
        await self._release(holds)
        for topic in self._topics:
            added = point.topics.add(topic_id=topic.topic_id, topic=topic.name)
            for number, partition in enumerate(topic.partitions):
                at = topic.topic_id, number
                added.partitions.add(
                    log_start_offset=starts[at].offset,
                    stable_offset=stable[at].offset,
                    end_offset=ends[at].offset,
                    last_epoch=ends[at].leader_epoch,
                    leader_epoch=partition.leader_epoch,
                )
        _withhold_pieces(point, self._request)
        return point

    async def _hold(self, host: int, hold_ms: int, holds: dict[int, int]) -> Sequence[int]:
        """Ask the broker with the id `host` to pause transaction commits.

        The id that ends the pause is stored in `holds`. Returns the `__transaction_state` partitions whose
        commits that broker has paused.
        """
        response = await self._peers.call(host, methods.HOLD_COMMITS, HoldCommitsRequest(hold_ms=hold_ms))
        raise_if_error(response.error)
        holds[host] = response.hold_id
        return response.partitions

    async def _release(self, holds: dict[int, int]) -> None:
        calls = (
            self._peers.call(host, methods.RELEASE_COMMITS, ReleaseCommitsRequest(hold_id=hold_id))
            for host, hold_id in sorted(holds.items())
        )
        for response in await _all(calls):
            raise_if_error(response.error)

    async def _read_groups(self) -> RestorePoint:
        """Return a point that has only the groups."""
        if not self._request.groups:
            return RestorePoint()
        hosts = self._hosts(OFFSETS_TOPIC)
        responses = await _all(
            self._peers.call(each, methods.READ_GROUP_POSITIONS, self._request) for each in hosts
        )
        for response in responses:
            raise_if_error(response.error)
        self._check_covered(OFFSETS_TOPIC, [each.partitions for each in responses])
        groups = sorted((group for each in responses for group in each.groups), key=lambda each: each.group)
        shares = sorted({each.queue.share_group for each in groups} - {""})
        configs = {name: GroupConfigs(group=name) for name in shares}
        configs |= {found.group: found for each in responses for found in each.configs}
        return RestorePoint(groups=groups, configs=[configs[name] for name in sorted(configs)])

    async def _list(
        self, position: OffsetPosition.ValueType, isolation: IsolationLevel.ValueType
    ) -> dict[Partition, ListedOffset]:
        """Call ListOffsets for all partitions of the requested topics, and return each one's result."""
        calls = (
            self._peers.call(
                leader, methods.LIST_OFFSETS, ListOffsetsRequest(partitions=led, isolation=isolation)
            )
            for leader, led in list(self._lookups(position))
        )
        listed = [each for response in await _all(calls) for each in response.offsets]
        for each in listed:
            raise_if_error(each.error)
        return {(each.topic_id, each.partition): each for each in listed}

    def _lookups(
        self, position: OffsetPosition.ValueType
    ) -> Iterator[tuple[int, list[ListOffsetsPartition]]]:
        """Yield each leader's broker id with the items of one ListOffsets request to it."""
        by_leader: dict[int, list[ListOffsetsPartition]] = {}
        for topic in self._topics:
            for number, partition in enumerate(topic.partitions):
                item = ListOffsetsPartition(
                    topic_id=topic.topic_id,
                    partition=number,
                    leader_epoch=partition.leader_epoch,
                    position=position,
                )
                by_leader.setdefault(_leader(topic, number), []).append(item)
        for leader, items in by_leader.items():
            for first in range(0, len(items), PARTITIONS_PER_CALL):
                yield leader, items[first : first + PARTITIONS_PER_CALL]

    def _hosts(self, internal_topic: str) -> list[int]:
        """Return the ids of the brokers that lead an internal topic's partitions, if the topic exists."""
        topic = self._image.topic(internal_topic)
        return (
            [] if topic is None else sorted({_leader(topic, each) for each in range(len(topic.partitions))})
        )

    def _check_covered(self, internal_topic: str, answered: Iterable[Sequence[int]]) -> None:
        """Raise LeaderNotAvailableError unless every partition of the internal topic is in `answered`.

        `answered` has one list of partition numbers for each broker that responded.
        """
        topic = self._image.topic(internal_topic)
        missing = set(range(len(topic.partitions) if topic else 0)).difference(*answered)
        if missing:
            raise LeaderNotAvailableError(f"the leader of {internal_topic}-{min(missing)} is changing")


async def _all(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Run the calls concurrently until all have ended, and return their results or raise the first error."""
    results: list[T] = []
    for outcome in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
        results.append(outcome)
    return results


def _leader(topic: TopicImage, partition: int) -> int:
    if not (leader := topic.partitions[partition].leader):
        raise LeaderNotAvailableError(f"{topic.name}-{partition} has no leader")
    return leader


def _requested_topics(image: ClusterImage, topic_ids: Sequence[bytes]) -> list[TopicImage]:
    topics = []
    for topic_id in dict.fromkeys(topic_ids):
        if (topic := image.topics.get(topic_id)) is None:
            raise UnknownTopicError(f"there is no topic with id {topic_id[:16].hex()}")
        topics.append(topic)
    if sum(len(each.partitions) for each in topics) > MAX_PARTITIONS:
        raise InvalidRequestError(f"a restore point may cover at most {MAX_PARTITIONS} partitions")
    return topics


def _partition_counts(image: ClusterImage, request: TakeRestorePointRequest) -> list[int]:
    """Return the partition counts of the internal topics and the requested ones; 0 for a missing topic."""
    topics = [image.topic(OFFSETS_TOPIC), image.topic(TRANSACTIONS_TOPIC)]
    topics += map(image.topics.get, request.topic_ids)
    return [0 if each is None else len(each.partitions) for each in topics]


def _group_matcher(patterns: Sequence[str]) -> re.Pattern[str]:
    """Compile group names, in which `*` matches any text, into one regular expression."""
    if len(patterns) > MAX_GROUP_PATTERNS or any(len(each) > MAX_GROUP_NAME for each in patterns):
        raise InvalidRequestError(
            f"a restore point may name at most {MAX_GROUP_PATTERNS} groups, "
            f"of at most {MAX_GROUP_NAME} characters each"
        )
    return re.compile("|".join(translate(re.sub(r"[?\[]", r"[\g<0>]", each)) for each in patterns) or "(?!)")
