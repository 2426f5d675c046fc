"""The groups of the fake cluster: members share partitions, and get them when their last owners let go.

It keeps what a member can see of the rules at the head of groups.proto; nothing of it is stored.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from typing import TYPE_CHECKING, Any

from streamkeep_common.errors import (
    GroupNotEmptyError,
    NotLeaderError,
    PartitionNotOwnedError,
    StreamkeepError,
    UnknownGroupError,
    UnknownMemberError,
    UnknownTopicError,
    to_proto,
)
from streamkeep_common.seams.network import CallInfo, RpcError, ServerStream
from streamkeep_proto.v1.coordinator_pb2 import FindGroupHostsRequest, FindGroupHostsResponse, GroupHost
from streamkeep_proto.v1.errors_pb2 import LeaderHint
from streamkeep_proto.v1.groups_pb2 import (
    AssignedTopic,
    Assignment,
    CommitFailure,
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    FetchOffsetsRequest,
    FetchOffsetsResponse,
    GroupOffsets,
    JoinAccepted,
    JoinGroup,
    LeaveReason,
    MemberRequest,
    MemberResponse,
    PartitionOffset,
    SessionCommitResult,
    SessionEnded,
    Subscription,
    TopicOffsets,
)

if TYPE_CHECKING:
    from tests.unit.sdk.fakes.cluster import FakeCluster

Key = tuple[bytes, int]
"""Topic id and partition."""


class FakeMember:
    """One member, and what is to be sent to it."""

    def __init__(self, group: FakeGroup, request: JoinGroup) -> None:
        self.group = group
        self.id = request.member_id
        self.request = request
        self.subscription: Subscription = request.subscription
        self.epoch = 0
        self.owned: dict[Key, None] = {}
        self.target: dict[Key, None] = {}
        self.number = 0
        self.given: list[Key] | None = None
        self.outgoing: asyncio.Queue[MemberResponse] = asyncio.Queue()

    def say(self, **message: Any) -> None:
        self.outgoing.put_nowait(MemberResponse(**message))


class FakeGroup:
    """Members and offsets of one group."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self.members: dict[str, FakeMember] = {}
        self.offsets: dict[Key, PartitionOffset] = {}
        self.left: list[tuple[str, int, bool]] = []
        """Client id, reason, and whether the place was kept, of all that left."""

    def topics(self, subscription: Subscription) -> list[str]:
        pattern = subscription.pattern
        matches = [each for each in self._cluster.topics if pattern and re.fullmatch(pattern, each)]
        return [each for each in self._cluster.topics if each in subscription.topics or each in matches]

    def rebalance(self) -> None:
        """Give each partition to a member that subscribes to it and has fewest, rather to who has it."""
        for member in self.members.values():
            member.target = {}
        for name, partitions in self._cluster.topics.items():
            readers = [each for each in self.members.values() if name in self.topics(each.subscription)]
            most = -(-len(partitions) // max(1, len(readers)))
            taken = {member.id: 0 for member in readers}
            for partition in partitions if readers else ():
                key = (partition.topic_id, partition.number)
                owner = next((each for each in readers if key in each.owned and taken[each.id] < most), None)
                owner = owner or min(readers, key=lambda each: taken[each.id])
                taken[owner.id] += 1
                owner.target[key] = None
        self.reconcile()

    def reconcile(self, *forced: FakeMember) -> None:
        """Tell each what it may read now, if that is news."""
        for member in self.members.values():
            others = {key for each in self.members.values() if each is not member for key in each.owned}
            given = [key for key in member.target if key not in others]
            if given == member.given and member not in forced:
                continue
            member.given, member.number, member.epoch = given, member.number + 1, member.epoch + 1
            member.owned |= dict.fromkeys(given)
            member.say(assignment=self._assignment(member, given))

    def _assignment(self, member: FakeMember, given: list[Key]) -> Assignment:
        topics = []
        for name, partitions in self._cluster.topics.items():
            numbers = [each.number for each in partitions if (each.topic_id, each.number) in given]
            topic_id = partitions[0].topic_id
            places = [self.offsets.get((topic_id, number), PartitionOffset(offset=-1)) for number in numbers]
            if numbers:
                topics.append(
                    AssignedTopic(
                        topic_id=topic_id,
                        topic=name,
                        partitions=numbers,
                        committed_offsets=[each.offset for each in places],
                        committed_leader_epochs=[each.leader_epoch for each in places],
                    )
                )
        return Assignment(number=member.number, member_epoch=member.epoch, topics=topics)

    def expel(self, member: FakeMember, error: StreamkeepError | None = None) -> None:
        """It is no member any more."""
        self.members.pop(member.id, None)
        member.say(ended=SessionEnded(error=None if error is None else to_proto(error)))
        self.rebalance()


class FakeGroups:
    """All groups, on one host."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self.host = 1
        """Broker that hosts all groups."""
        self.groups: dict[str, FakeGroup] = {}
        self.session_timeout_ms = 10_000
        self.grace_ms = 300
        self.heartbeat_interval_ms = 3_000
        self.join_errors: deque[StreamkeepError] = deque()
        """Answers to the next that join."""
        self.commit_errors: deque[StreamkeepError] = deque()
        """Answers for all partitions of the next commits over a session."""
        self.is_silent = False
        """The host has stopped: it says nothing and hears nothing."""
        self.heartbeats = 0
        self.lingers_s = 0.0
        """So long it takes to say that a session has ended, and again to end the stream."""

    def group(self, name: str) -> FakeGroup:
        return self.groups.setdefault(name, FakeGroup(self._cluster))

    async def find_hosts(self, request: FindGroupHostsRequest, _info: CallInfo) -> FindGroupHostsResponse:
        if request.existing_only and not self.groups:
            return FindGroupHostsResponse()
        leader = LeaderHint(broker_id=self.host, address=self._cluster.addresses[self.host], leader_epoch=1)
        return FindGroupHostsResponse(hosts=[GroupHost(group=each, leader=leader) for each in request.groups])

    # --- sessions ---

    async def session(self, broker_id: int, stream: ServerStream[MemberRequest, MemberResponse]) -> None:
        request = await stream.receive()
        assert request is not None
        while self.is_silent:
            await asyncio.sleep(0.05)
        try:
            if broker_id != self.host:
                raise NotLeaderError("elsewhere")
            if self.join_errors:
                raise self.join_errors.popleft()
            member = self._join(request.join)
        except StreamkeepError as error:
            await stream.send(MemberResponse(ended=SessionEnded(error=to_proto(error))))
            return
        outgoing = member.outgoing
        hearing = asyncio.ensure_future(self._hear(member, stream))
        try:
            while not self.is_silent:
                answer = await outgoing.get()
                if answer.HasField("ended"):
                    await asyncio.sleep(self.lingers_s)
                    await stream.send(answer)
                    await asyncio.sleep(self.lingers_s)
                    return
                await stream.send(answer)
        finally:
            hearing.cancel()
            if member.outgoing is outgoing and member.id in member.group.members:
                loop = asyncio.get_running_loop()
                loop.call_later(self.grace_ms / 1_000, self._give_up, member, outgoing)

    def _give_up(self, member: FakeMember, outgoing: object) -> None:
        if member.outgoing is outgoing and member.id in member.group.members:
            member.group.expel(member)

    def _join(self, request: JoinGroup) -> FakeMember:
        group = self.group(request.group)
        member = group.members.get(request.member_id)
        if member is None and request.member_epoch:
            raise UnknownMemberError("who?")
        accepted = JoinAccepted(
            session_timeout_ms=request.session_timeout_ms or self.session_timeout_ms,
            heartbeat_interval_ms=self.heartbeat_interval_ms,
            grace_ms=self.grace_ms,
        )
        if member is not None:
            member.outgoing = asyncio.Queue()
            member.number, member.owned = 0, dict.fromkeys(_keys(request.owned))
            member.say(accepted=accepted)
            group.reconcile(member)
            return member
        member = FakeMember(group, request)
        member.say(accepted=accepted)
        group.members[member.id] = member
        group.rebalance()
        return member

    async def _hear(self, member: FakeMember, stream: ServerStream[MemberRequest, MemberResponse]) -> None:
        group = member.group
        try:
            while (request := await stream.receive()) is not None:
                while self.is_silent:
                    await asyncio.sleep(0.05)
                if request.HasField("subscription"):
                    member.subscription = request.subscription
                    group.rebalance()
                if request.commits:
                    member.say(commits=[self._commit(member, each) for each in request.commits])
                if request.HasField("owned"):
                    member.owned = dict.fromkeys(_keys(request.owned.topics))
                    group.reconcile()
                if request.HasField("heartbeat"):
                    self.heartbeats += 1
                    member.say(heartbeat=request.heartbeat.number)
                if request.HasField("leave"):
                    leave = request.leave
                    group.left.append((member.request.client_id, leave.reason, leave.keeps_place))
                    group.expel(member)
        except RpcError:
            return

    def _commit(self, member: FakeMember, commit: Any) -> SessionCommitResult:
        error = self.commit_errors.popleft() if self.commit_errors else None
        failures = []
        for topic in commit.topics:
            for each in topic.partitions:
                key = (topic.topic_id, each.partition)
                refused = error or (None if key in member.owned else PartitionNotOwnedError("not yours"))
                if refused is None:
                    member.group.offsets[key] = each
                else:
                    failures.append(
                        CommitFailure(
                            topic_id=topic.topic_id, partition=each.partition, error=to_proto(refused)
                        )
                    )
        return SessionCommitResult(commit_id=commit.commit_id, failures=failures)

    # --- calls ---

    async def commit_offsets(self, request: CommitOffsetsRequest, _info: CallInfo) -> CommitOffsetsResponse:
        group = self.group(request.group)
        if group.members:
            return CommitOffsetsResponse(error=to_proto(GroupNotEmptyError("it has members")))
        response = CommitOffsetsResponse()
        existing = {partitions[0].topic_id for partitions in self._cluster.topics.values()}
        for topic in request.topics:
            for each in topic.partitions:
                if topic.topic_id in existing:
                    group.offsets[topic.topic_id, each.partition] = each
                else:
                    error = to_proto(UnknownTopicError(f"there is no topic with id {topic.topic_id.hex()}"))
                    response.failures.add(topic_id=topic.topic_id, partition=each.partition, error=error)
        return response

    async def fetch_offsets(self, request: FetchOffsetsRequest, _info: CallInfo) -> FetchOffsetsResponse:
        return FetchOffsetsResponse(
            groups=[self._offsets(each.group, each.topics) for each in request.groups]
        )

    def _offsets(self, name: str, topics: Any) -> GroupOffsets:
        if name not in self.groups:
            return GroupOffsets(group=name, error=to_proto(UnknownGroupError("no such group")))
        answer = GroupOffsets(group=name)
        wanted = _keys(topics)
        for (topic_id, number), offset in self.groups[name].offsets.items():
            if not topics or (topic_id, number) in wanted:
                names = [each for each, of in self._cluster.topics.items() if of[0].topic_id == topic_id]
                answer.topics.append(
                    TopicOffsets(topic_id=topic_id, topic="".join(names), partitions=[offset])
                )
        return answer


def _keys(topics: Any) -> list[Key]:
    return [(topic.topic_id, number) for topic in topics for number in topic.partitions]


__all__ = ["FakeGroup", "FakeGroups", "LeaveReason"]
