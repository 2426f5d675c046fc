"""GroupService and GroupConfigService: the RPCs for member sessions, offsets and group administration.

They are a thin layer over the group host (`GroupHost`). Before responding, the broker waits for
replication and confirms that it still coordinates the group.
"""

from __future__ import annotations

import asyncio
from collections import ChainMap
from collections.abc import Iterator
from contextlib import suppress
from heapq import nsmallest

from streamkeep_broker.groups.describe import list_group, list_offsets
from streamkeep_broker.groups.group import Group, GroupKind
from streamkeep_broker.groups.host import GroupHost, GroupShard
from streamkeep_broker.groups.offsets import check_stable, delete_group, delete_offsets
from streamkeep_broker.groups.readers import ReaderPositions, asked_by
from streamkeep_broker.hosting.peers import CALL_TIMEOUT_S
from streamkeep_broker.services.member_session import MemberServerStream, MemberSession
from streamkeep_broker.streaming.limits import MAX_PARTITIONS_PER_REQUEST
from streamkeep_common import methods
from streamkeep_common.access.throttling import Throttling
from streamkeep_common.errors import (
    ShuttingDownError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.seams import CallInfo, RpcError, Service, Status
from streamkeep_proto.v1.errors_pb2 import Error
from streamkeep_proto.v1.groups_pb2 import (
    AlterGroupConfigsRequest,
    AlterGroupConfigsResponse,
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    ConfigSetter,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DeleteOffsetsRequest,
    DeleteOffsetsResponse,
    DescribeGroupConfigsRequest,
    DescribeGroupConfigsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    FetchOffsetsRequest,
    FetchOffsetsResponse,
    GroupInfo,
    GroupOffsets,
    GroupOutcome,
    GroupPartitions,
    ListGroupsRequest,
    ListGroupsResponse,
    ListReadersRequest,
    ListReadersResponse,
)

MAX_GROUPS_PER_REQUEST = 1_000
MAX_LISTED = 10_000


class GroupsService:
    """Handles the RPCs for the consumer groups that this broker coordinates."""

    def __init__(self, host: GroupHost, throttling: Throttling) -> None:
        self._host = host
        self._throttling = throttling
        self._sessions: dict[MemberSession, None] = {}
        self._closing: ShuttingDownError | None = None

    def service(self) -> Service:
        """Return the service's methods and their handlers."""
        return Service(
            name=methods.GROUP_SERVICE,
            unary={
                methods.COMMIT_OFFSETS: self.commit_offsets,
                methods.FETCH_OFFSETS: self.fetch_offsets,
                methods.DELETE_OFFSETS: self.delete_offsets,
                methods.LIST_GROUPS: self.list_groups,
                methods.DESCRIBE_GROUPS: self.describe_groups,
                methods.DELETE_GROUPS: self.delete_groups,
                methods.LIST_READERS: self.list_readers,
            },
            streams={methods.MEMBER_SESSION: self.member_session},
        )

    def close(self, error: ShuttingDownError) -> None:
        """End all member sessions at shutdown, so that the members look for their group's new coordinator."""
        self._closing = error
        for session in self._sessions:
            session.end(error)

    async def member_session(self, stream: MemberServerStream) -> None:
        """Serve one member's stream until it ends."""
        session = MemberSession(self._host, stream, self._throttling)
        if self._closing is not None:
            session.end(self._closing)
        self._sessions[session] = None
        try:
            await session.run()
        finally:
            del self._sessions[session]

    # --- offsets ---

    async def commit_offsets(self, request: CommitOffsetsRequest, _call: CallInfo) -> CommitOffsetsResponse:
        """Commit offsets for a client that has no member stream, such as an admin client."""
        _check_size(
            "partitions", sum(len(topic.partitions) for topic in request.topics), MAX_PARTITIONS_PER_REQUEST
        )
        try:
            if not (request.member_id or request.is_from_consumer):
                await self._host.find(request.group).shares.vacate(
                    request.group, validate_only=request.validate_only
                )
            async with self._host.confirmed(request.group) as shard:
                failures = shard.commit(
                    request.group,
                    request.topics,
                    member_id=request.member_id,
                    member_epoch=request.member_epoch,
                    is_from_consumer=request.is_from_consumer,
                    validate_only=request.validate_only,
                )
        except StreamkeepError as error:
            return CommitOffsetsResponse(error=self._error(request.group, error))
        return CommitOffsetsResponse(failures=failures)

    async def fetch_offsets(self, request: FetchOffsetsRequest, _call: CallInfo) -> FetchOffsetsResponse:
        """Return the committed offsets of each requested group, in request order."""
        _check_size("groups", len(request.groups), MAX_GROUPS_PER_REQUEST)
        fetches = (self._fetch(each, require_stable=request.require_stable) for each in request.groups)
        return FetchOffsetsResponse(groups=await asyncio.gather(*fetches))

    async def _fetch(self, asked: GroupPartitions, *, require_stable: bool) -> GroupOffsets:
        named = [(topic.topic_id, number) for topic in asked.topics for number in topic.partitions]
        try:
            async with self._host.confirmed(asked.group) as shard:
                group = shard.store.existing(asked.group)
                if require_stable:
                    check_stable(group.unstable, named or None)
                known = ChainMap(shard.queues.letter_offsets(asked.group), group.offsets)
                topics = list_offsets(known, named or group.offsets, self._host.topics)
                return GroupOffsets(group=asked.group, topics=topics)
        except StreamkeepError as error:
            return GroupOffsets(group=asked.group, error=self._error(asked.group, error))

    async def delete_offsets(self, request: DeleteOffsetsRequest, _call: CallInfo) -> DeleteOffsetsResponse:
        """Delete either all the requested offsets or none."""
        try:
            if self._is_share_group(request.group):
                shares = self._host.find(request.group).shares
                await shares.delete_offsets(
                    request.group, request.topics, validate_only=request.validate_only
                )
                return DeleteOffsetsResponse()
            async with self._host.confirmed(request.group) as shard:
                group = shard.store.existing(request.group)
                changes = delete_offsets(group, request.topics, self._host.topics)
                if not request.validate_only:
                    shard.store.write(changes)
        except StreamkeepError as error:
            return DeleteOffsetsResponse(error=self._error(request.group, error))
        return DeleteOffsetsResponse()

    async def list_readers(self, request: ListReadersRequest, _call: CallInfo) -> ListReadersResponse:
        """Return the positions that retention waits for. A shard in doubt does not hold up the others."""
        response, asked, topics = ListReadersResponse(), asked_by(request), self._host.topics

        async def add(number: int, shard: GroupShard) -> None:
            with suppress(StreamkeepError, TimeoutError):  # The caller sees that the shard is missing.
                positions = ReaderPositions(asked, topics)
                async with asyncio.timeout(CALL_TIMEOUT_S / 2), shard.store.confirmed():
                    for group in shard.store.groups:
                        letters = shard.queues.letter_offsets(group.name)
                        positions.add(group, group.offsets | letters if letters else group.offsets)
                response.positions.extend(positions)
                response.offsets_partitions.append(number)

        async with asyncio.TaskGroup() as shards:
            for number, shard in self._host.loaded_shards().items():
                shards.create_task(add(number, shard))
                await asyncio.sleep(0)  # Reading all shards in one turn could delay the heartbeats.
        return response

    # --- administration ---

    async def list_groups(self, request: ListGroupsRequest, _call: CallInfo) -> ListGroupsResponse:
        """Return one page of groups, sorted by name."""
        limit = min(request.limit or MAX_LISTED, MAX_LISTED)
        groups = (group for group in self._selected(request) if group.name > request.after)
        listed = nsmallest(limit + 1, groups, key=lambda group: group.name)
        response = ListGroupsResponse(
            groups=[list_group(group, self._host.topics) for group in listed[:limit]],
            more=len(listed) > limit,
            loading=self._host.is_loading,
        )
        try:
            if request.share_group or request.lists_configured:
                response.partitions.extend(self._host.all_shards())
            else:
                response.partitions.extend(self._host.loaded_shards())
            await self._host.confirm_all()
        except StreamkeepError as error:
            return ListGroupsResponse(error=to_proto(error))
        return response

    def _selected(self, request: ListGroupsRequest) -> Iterator[Group]:
        for shard in self._host:
            if request.lists_configured:
                yield from map(Group, shard.store.groups.configs)
            else:
                yield from (
                    each for each in shard.store.groups if request.share_group in ("", each.share_group)
                )

    async def describe_groups(
        self, request: DescribeGroupsRequest, _call: CallInfo
    ) -> DescribeGroupsResponse:
        """Describe the groups, in request order."""
        _check_size("groups", len(request.groups), MAX_GROUPS_PER_REQUEST)
        return DescribeGroupsResponse(groups=await asyncio.gather(*map(self._describe, request.groups)))

    async def _describe(self, name: str) -> GroupInfo:
        try:
            async with self._host.confirmed(name) as shard:
                info = shard.describe(name)
                info.configs.update(shard.store.groups.configs.get(name, {}))
                return info
        except StreamkeepError as error:
            return GroupInfo(group=name, error=self._error(name, error))

    async def delete_groups(self, request: DeleteGroupsRequest, _call: CallInfo) -> DeleteGroupsResponse:
        """Delete the groups, and return the outcomes in request order."""
        _check_size("groups", len(request.groups), MAX_GROUPS_PER_REQUEST)
        outcomes = [await self._delete(name, validate_only=request.validate_only) for name in request.groups]
        return DeleteGroupsResponse(outcomes=outcomes)

    async def _delete(self, name: str, *, validate_only: bool) -> GroupOutcome:
        try:
            shares = self._host.find(name).shares
            if self._is_share_group(name) and not validate_only:
                await shares.delete(name)
                return GroupOutcome(group=name)
            await shares.vacate(name, validate_only=validate_only)
            async with self._host.confirmed(name) as shard:
                changes = shard.queues.deletion_mark(name) + delete_group(shard.store.existing(name))
                if not validate_only:
                    shard.store.write(changes)
        except StreamkeepError as error:
            return GroupOutcome(group=name, error=self._error(name, error))
        return GroupOutcome(group=name)

    def _is_share_group(self, name: str) -> bool:
        return self._host.find(name).store.existing_or_empty(name).kind is GroupKind.SHARE

    # --- configs ---

    def config_service(self) -> Service:
        return Service(
            name=methods.GROUP_CONFIG_SERVICE,
            unary={
                methods.DESCRIBE_GROUP_CONFIGS: self.describe_configs,
                methods.ALTER_GROUP_CONFIGS: self.alter_configs,
            },
            streams={},
        )

    async def describe_configs(
        self, request: DescribeGroupConfigsRequest, _call: CallInfo
    ) -> DescribeGroupConfigsResponse:
        try:
            async with self._host.confirmed(request.group) as shard:
                name, groups = request.group, shard.store.groups
                return DescribeGroupConfigsResponse(
                    configs=groups.configs.get(name), setters=groups.setters.get(name)
                )
        except StreamkeepError as error:
            return DescribeGroupConfigsResponse(error=self._error(request.group, error))

    async def alter_configs(
        self, request: AlterGroupConfigsRequest, call: CallInfo
    ) -> AlterGroupConfigsResponse:
        caller = ConfigSetter(principal=call.principal, host=call.host, groups=sorted(call.groups))
        try:
            async with self._host.confirmed(request.group) as shard:
                shard.shares.alter_configs(request, caller)
        except StreamkeepError as error:
            return AlterGroupConfigsResponse(error=self._error(request.group, error))
        return AlterGroupConfigsResponse()

    def _error(self, group: str, error: StreamkeepError) -> Error:
        message = to_proto(error)
        self._host.add_leader_hint(group, message)
        return message


def _check_size(what: str, size: int, most: int) -> None:
    if size > most:
        raise RpcError(Status.INVALID_ARGUMENT, f"a request may name at most {most} {what}")
