"""Serves the classic group protocol, and finds, describes, lists and deletes groups of every kind."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.classic.requests import (
    Identity,
    InvalidSessionTimeoutError,
    Join,
    MemberIdRequiredError,
    RebalanceInProgressError,
    Sync,
)
from streamkeep_broker.groups.consumer_protocol import encode_assignment, encode_subscription
from streamkeep_broker.groups.describe import state_of
from streamkeep_broker.groups.group import ClassicMember, Group, GroupKind
from streamkeep_broker.groups.host import GroupShard
from streamkeep_broker.groups.membership import check_name
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.endpoints import endpoints
from streamkeep_broker.kafka.forwarding import Failure, Forwarder
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode, Overrides, error_code
from streamkeep_broker.services.access.members import Members
from streamkeep_common import methods
from streamkeep_common.authorization.terms import (
    CLUSTER,
    DELETE,
    DESCRIBE,
    GROUP,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
)
from streamkeep_common.errors import (
    AuthorizationFailedError,
    FencedInstanceError,
    GroupLoadingError,
    InvalidGroupRequestError,
    InvalidRequestError,
    ShuttingDownError,
    StreamkeepError,
    UnknownMemberError,
    raise_if_error,
)
from streamkeep_common.limits import MAX_GROUP_NAME, MAX_TOPIC_NAME
from streamkeep_common.topics import (
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    check_transactional_id,
    partition_of_group,
    partition_of_transactional_id,
)
from streamkeep_proto.v1 import errors_pb2 as ours
from streamkeep_proto.v1 import groups_pb2
from streamkeep_proto.v1.coordinator_pb2 import FindGroupHostsRequest, FindTransactionHostsRequest
from streamkeep_proto.v1.group_records_pb2 import ClassicMemberRecord, ClassicProtocol

CREATION_WAIT_S: Final = 2.0
"""How long FindCoordinator waits for an internal topic that it has created to get its leaders."""

CONSUMER_STATES: Final = {
    groups_pb2.GROUP_EMPTY: "Empty",
    groups_pb2.GROUP_RECONCILING: "Reconciling",
    groups_pb2.GROUP_ASSIGNING: "Assigning",
    groups_pb2.GROUP_STABLE: "Stable",
}
"""Kafka's names for the states of a group whose partitions the broker assigns."""
_STATES: Final = {
    groups_pb2.GROUP_EMPTY: "Empty",
    groups_pb2.GROUP_RECONCILING: "PreparingRebalance",
    groups_pb2.GROUP_ASSIGNING: "CompletingRebalance",
    groups_pb2.GROUP_STABLE: "Stable",
}
_CLASSIC_CODES: Final[dict[type[StreamkeepError], ErrorCode]] = {
    RebalanceInProgressError: ErrorCode.REBALANCE_IN_PROGRESS,
    MemberIdRequiredError: ErrorCode.MEMBER_ID_REQUIRED,
    InvalidSessionTimeoutError: ErrorCode.INVALID_SESSION_TIMEOUT,
}
_HOST_CODES: Final[Overrides] = {
    **dict.fromkeys(
        (ours.NOT_LEADER, ours.SHUTTING_DOWN, ours.DISK_FULL, ours.STORAGE_FAILED, ours.DISK_STALLED),
        ErrorCode.NOT_COORDINATOR,
    ),
    ours.GROUP_LOADING: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ours.UNSTABLE_OFFSETS: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ours.UNKNOWN_TOPIC: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ours.UNKNOWN_PARTITION: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ours.AUTHORIZATION_FAILED: ErrorCode.GROUP_AUTHORIZATION_FAILED,
}
_READ_GROUP: Final = Access([(READ, GROUP)], "A member belongs to the principal that joined.")


def group_error(error: StreamkeepError) -> ErrorCode:
    """Return Kafka's error code for a failed group request.

    Clients retry only coordinator errors for these requests, so every other transient failure, such as slow
    replication, is reported as one of them.
    """
    if type(error) in _CLASSIC_CODES:
        return _CLASSIC_CODES[type(error)]
    if error.retriable and error.code not in _HOST_CODES:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return error_code(error, _HOST_CODES)


def check_group(call: Call, operation: str, name: str) -> ErrorCode:
    """Return an error code unless the group name is valid and the client may perform `operation` on it."""
    if error := call.check(operation, GROUP, name):
        return error
    try:
        check_name("a group name", name)
    except InvalidGroupRequestError:
        return ErrorCode.INVALID_GROUP_ID
    return ErrorCode.NONE


def check_principal(broker: BrokerServices, call: Call, name: str, sender: Identity) -> None:
    """Raise AuthorizationFailedError if a request uses the id of a member that another principal owns."""
    caller = call.caller
    if caller is not None and (
        refusal := Members(broker.hosts.groups).check(caller, name, sender.member_id, sender.instance_id)
    ):
        raise refusal


def is_consumer_group(group: Group) -> bool:
    """Return whether Kafka would call the group's type `consumer`.

    As in Kafka, a group that consists only of committed offsets has the type `classic`.
    """
    return group.kind is GroupKind.CONSUMER and group.epoch > 0


class CoordinatorHandlers(Handlers):
    """Handles FindCoordinator for groups and transactional ids, using this broker's metadata."""

    @handles(wire.FIND_COORDINATOR, access=Access([(DESCRIBE, GROUP)], "Or on the transactional id."))
    async def find_coordinator(
        self, request: wire.FindCoordinatorRequest, call: Call
    ) -> wire.FindCoordinatorResponse:
        keys = request.coordinator_keys if call.version >= 4 else [request.key]
        refusals = [self._check_key(request.key_type, key, call) for key in keys]
        topic = OFFSETS_TOPIC if request.key_type == wire.GROUP_KEY else TRANSACTIONS_TOPIC
        if None in refusals and self.broker.image().topic(topic) is None:
            await self.create_internal_topic(topic, keys[refusals.index(None)], call)
        found = [
            wire.Coordinator(key=key, error_code=refusal.code, error_message=refusal.message)
            if refusal
            else self._locate(topic, key, call)
            for key, refusal in zip(keys, refusals, strict=True)
        ]
        if call.version >= 4:
            return wire.FindCoordinatorResponse(coordinators=found)
        (only,) = found
        return wire.FindCoordinatorResponse(
            error_code=only.error_code,
            error_message=only.error_message,
            node_id=only.node_id,
            host=only.host,
            port=only.port,
        )

    def _check_key(self, key_type: int, key: str, call: Call) -> Failure | None:
        if key_type not in (wire.GROUP_KEY, wire.TRANSACTION_KEY):
            return Failure(ErrorCode.INVALID_REQUEST, "Only groups and transactional ids have coordinators.")
        if error := call.check(DESCRIBE, GROUP if key_type == wire.GROUP_KEY else TRANSACTIONAL_ID, key):
            return Failure(error)
        try:
            if key_type == wire.GROUP_KEY:
                check_name("a group name", key)
            else:
                check_transactional_id(key)
        except InvalidGroupRequestError as invalid:
            return Failure(ErrorCode.INVALID_GROUP_ID, invalid.message)
        except InvalidRequestError as invalid:
            # librdkafka, which uses the older versions, retries every other error until it times out.
            if key and call.version < 3:
                return Failure(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, invalid.message)
            return Failure(ErrorCode.INVALID_REQUEST, invalid.message)
        return None

    async def create_internal_topic(self, topic: str, key: str, call: Call) -> None:
        """Request the creation of the internal topic for group or transaction state, ignoring errors.

        Waits briefly until `key`, a group or transactional id, has a coordinator.
        """
        # Waiting saves the client a retry backoff. After an error, it gets COORDINATOR_NOT_AVAILABLE.
        forwarder = Forwarder(self.broker)
        with suppress(StreamkeepError, TimeoutError):
            if topic == OFFSETS_TOPIC:
                await forwarder.call(methods.FIND_GROUP_HOSTS, FindGroupHostsRequest(groups=[key]), call.info)
            else:
                request = FindTransactionHostsRequest(transactional_ids=[key])
                await forwarder.call(methods.FIND_TRANSACTION_HOSTS, request, call.info)
            async with asyncio.timeout(CREATION_WAIT_S):
                while not self._is_ready(topic, key, call):
                    await self.broker.clock.sleep(0.01)

    def _is_ready(self, topic: str, key: str, call: Call) -> bool:
        found, hosts = self._locate(topic, key, call), self.broker.hosts
        if found.node_id != self.broker.settings.id:
            return not found.error_code
        try:
            (hosts.groups if topic == OFFSETS_TOPIC else hosts.transactions).find(key)
        except StreamkeepError:
            return False
        return True

    def _locate(self, topic_name: str, key: str, call: Call) -> wire.Coordinator:
        image = self.broker.image()
        topic = image.topic(topic_name)
        number = (
            partition_of_group(key) if topic_name == OFFSETS_TOPIC else partition_of_transactional_id(key)
        )
        partition = None if topic is None else image.partition(topic.topic_id, number)
        if partition is None or not (endpoint := endpoints(image, call.listener).get(partition.leader)):
            return wire.Coordinator(key=key, error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE)
        return wire.Coordinator(key=key, node_id=partition.leader, host=endpoint.host, port=endpoint.port)


class MembershipHandlers(Handlers):
    """Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup for the groups that this broker coordinates."""

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._host = broker.hosts.groups

    def close(self) -> None:
        for shard in self._host:
            shard.classic.stop(ShuttingDownError("the broker is stopping"))

    @handles(wire.JOIN_GROUP, access=_READ_GROUP)
    async def join_group(self, request: wire.JoinGroupRequest, call: Call) -> wire.JoinGroupResponse:
        name, sender = request.group_id, Identity(request.member_id, request.group_instance_id or "")
        if refusal := check_group(call, READ, name):
            return wire.JoinGroupResponse(error_code=refusal, member_id=request.member_id)
        try:
            joined = await self._shard(call, name, sender).classic.join(name, _join(request, call))
        except StreamkeepError as error:
            member_id = error.member_id if isinstance(error, MemberIdRequiredError) else request.member_id
            return wire.JoinGroupResponse(error_code=group_error(error), member_id=member_id)
        return wire.JoinGroupResponse(
            generation_id=joined.generation,
            protocol_type=joined.protocol_type,
            protocol_name=joined.protocol_name,
            leader=joined.leader,
            skip_assignment=joined.skip_assignment,
            member_id=joined.member_id,
            members=[
                wire.JoinGroupResponseMember(
                    member_id=member_id, group_instance_id=instance_id or None, metadata=metadata
                )
                for member_id, instance_id, metadata in joined.members
            ],
        )

    @handles(wire.SYNC_GROUP, access=_READ_GROUP)
    async def sync_group(self, request: wire.SyncGroupRequest, call: Call) -> wire.SyncGroupResponse:
        name, sender = request.group_id, _sender(request)
        if refusal := check_group(call, READ, name):
            return wire.SyncGroupResponse(error_code=refusal)
        assignments = {each.member_id: each.assignment for each in request.assignments}
        sync = Sync(sender, assignments, request.protocol_type, request.protocol_name)
        try:
            synced = await self._shard(call, name, sender).classic.sync(name, sync)
        except GroupLoadingError:  # Clients do not expect COORDINATOR_LOAD_IN_PROGRESS here.
            return wire.SyncGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS)
        except StreamkeepError as error:
            return wire.SyncGroupResponse(error_code=group_error(error))
        return wire.SyncGroupResponse(
            protocol_type=synced.protocol_type,
            protocol_name=synced.protocol_name,
            assignment=synced.assignment,
        )

    @handles(wire.HEARTBEAT, access=_READ_GROUP)
    async def heartbeat(self, request: wire.HeartbeatRequest, call: Call) -> wire.HeartbeatResponse:
        name, sender = request.group_id, _sender(request)
        if refusal := check_group(call, READ, name):
            return wire.HeartbeatResponse(error_code=refusal)
        try:
            await self._shard(call, name, sender).classic.heartbeat(name, sender)
        except GroupLoadingError:  # Succeed, as Kafka does: sessions start only after the groups load.
            return wire.HeartbeatResponse()
        except StreamkeepError as error:
            return wire.HeartbeatResponse(error_code=group_error(error))
        return wire.HeartbeatResponse()

    @handles(
        wire.LEAVE_GROUP,
        access=Access([(READ, GROUP)], "Removing another principal's member also needs `delete`."),
    )
    async def leave_group(self, request: wire.LeaveGroupRequest, call: Call) -> wire.LeaveGroupResponse:
        name = request.group_id
        if refusal := check_group(call, READ, name):
            return wire.LeaveGroupResponse(error_code=refusal)
        members = request.members if call.version >= 3 else [wire.MemberIdentity(member_id=request.member_id)]
        try:
            async with self._host.confirmed(name) as shard:
                results = [self._leave(call, shard, name, each) for each in members]
        except StreamkeepError as error:
            return wire.LeaveGroupResponse(error_code=group_error(error))
        if call.version >= 3:
            return wire.LeaveGroupResponse(members=results)
        return wire.LeaveGroupResponse(error_code=results[0].error_code)

    def _leave(
        self, call: Call, shard: GroupShard, name: str, member: wire.MemberIdentity
    ) -> wire.MemberResponse:
        sender, code = Identity(member.member_id, member.group_instance_id or ""), ErrorCode.NONE
        try:
            if not call.may(DELETE, GROUP, name):
                check_principal(self.broker, call, name, sender)
            if is_consumer_group(shard.store.existing_or_empty(name)):
                shard.heartbeats.remove(name, sender)
            else:
                shard.classic.leave(name, sender)
        except (AuthorizationFailedError, FencedInstanceError, UnknownMemberError) as error:
            code = group_error(error)
        return wire.MemberResponse(
            member_id=member.member_id, group_instance_id=member.group_instance_id, error_code=code
        )

    def _shard(self, call: Call, name: str, sender: Identity) -> GroupShard:
        check_principal(self.broker, call, name, sender)
        return self._host.find(name)


def _sender(request: wire.SyncGroupRequest | wire.HeartbeatRequest) -> Identity:
    return Identity(request.member_id, request.group_instance_id or "", request.generation_id)


def _join(request: wire.JoinGroupRequest, call: Call) -> Join:
    has_rebalance_timeout = request.rebalance_timeout_ms >= 0
    about = ClassicMemberRecord(
        instance_id=request.group_instance_id or "",
        client_id=call.info.client_id[:MAX_GROUP_NAME],
        principal="" if call.caller is None else call.caller.principal,
        host=call.info.host,
        session_timeout_ms=request.session_timeout_ms,
        rebalance_timeout_ms=request.rebalance_timeout_ms
        if has_rebalance_timeout
        else request.session_timeout_ms,
        protocols=[ClassicProtocol(name=each.name, metadata=each.metadata) for each in request.protocols],
    )
    return Join(
        request.member_id,
        request.protocol_type,
        about,
        reason=request.reason or "",
        requires_member_id=call.version >= 4,
        can_skip_assignment=call.version >= 9,
    )


class GroupAdminHandlers(Handlers):
    """Handles the requests that list, describe and delete groups.

    DescribeGroups presents every group as a classic-protocol group, so that tools which predate KIP-848 also
    show the groups whose partitions the broker assigns.
    """

    @handles(wire.DESCRIBE_GROUPS, access=Access([(DESCRIBE, GROUP)]))
    async def describe_groups(
        self, request: wire.DescribeGroupsRequest, call: Call
    ) -> wire.DescribeGroupsResponse:
        groups = [await self._describe(name, call) for name in dict.fromkeys(request.groups)]
        for each in groups:
            is_wanted = request.include_authorized_operations and not each.error_code
            each.authorized_operations = call.authorized_operations(GROUP, each.group_id, is_wanted=is_wanted)
        return wire.DescribeGroupsResponse(groups=groups)

    async def _describe(self, name: str, call: Call) -> wire.DescribedGroup:
        if refusal := check_group(call, DESCRIBE, name):
            return wire.DescribedGroup(error_code=refusal, group_id=name)
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                group = shard.store.groups.get(name)
                if group is None or group.share_group or group.kind is GroupKind.SHARE:
                    return wire.DescribedGroup(group_id=name, group_state="Dead")
                if group.kind is GroupKind.CLASSIC:
                    return _describe_classic(group)
                return _describe_as_classic(shard.describe(name), call)
        except StreamkeepError as error:
            return wire.DescribedGroup(error_code=group_error(error), group_id=name)

    @handles(
        wire.LIST_GROUPS,
        access=Access(
            [], "Lists the groups on which the client has `describe`; with `describe` on the cluster, all."
        ),
    )
    async def list_groups(self, request: wire.ListGroupsRequest, call: Call) -> wire.ListGroupsResponse:
        host, sees_all = self.broker.hosts.groups, call.may(DESCRIBE, CLUSTER)
        try:
            groups = [
                _list_group(group, call.version)
                for shard in host.all_shards().values()
                for group in shard.store.groups
                if not group.share_group and (sees_all or call.may(DESCRIBE, GROUP, group.name))
            ]
            await host.confirm_all()
        except StreamkeepError as error:
            return wire.ListGroupsResponse(error_code=group_error(error))
        states, types = _lowered(request.states_filter), _lowered(request.types_filter)
        groups = [each for each in groups if not types or each.group_type in types]
        return wire.ListGroupsResponse(
            groups=[each for each in groups if not states or each.group_state.lower() in states]
        )

    @handles(wire.DELETE_GROUPS, access=Access([(DELETE, GROUP)]))
    async def delete_groups(self, request: wire.DeleteGroupsRequest, call: Call) -> wire.DeleteGroupsResponse:
        results = [
            wire.DeletableGroupResult(
                group_id=name, error_code=check_group(call, DELETE, name) or await _delete(name, call)
            )
            for name in dict.fromkeys(request.groups_names)
        ]
        return wire.DeleteGroupsResponse(results=results)


async def _delete(name: str, call: Call) -> ErrorCode:
    try:
        response = await call.rpc(methods.DELETE_GROUPS, groups_pb2.DeleteGroupsRequest(groups=[name]))
        raise_if_error(response.outcomes[0].error)
    except StreamkeepError as error:
        return group_error(error)
    return ErrorCode.NONE


def _list_group(group: Group, version: int) -> wire.ListedGroup:
    """Return a group's entry for ListGroups. Clients before version 5 know only the classic states."""
    is_consumer = version >= 5 and is_consumer_group(group)
    return wire.ListedGroup(
        group_id=group.name,
        protocol_type=group.record.protocol_type,
        group_state=(CONSUMER_STATES if is_consumer else _STATES)[state_of(group)],
        group_type="share" if group.kind is GroupKind.SHARE else "consumer" if is_consumer else "classic",
    )


def _lowered(names: Sequence[str]) -> set[str]:
    return {each.strip().lower() for each in names}


def _describe_classic(group: Group) -> wire.DescribedGroup:
    """Describe a classic group. As in Kafka, only a stable group shows its protocol and assignments."""
    state = state_of(group)
    is_stable = state == groups_pb2.GROUP_STABLE
    protocol_name = group.record.classic.protocol_name if is_stable else ""

    def describe(member: ClassicMember) -> wire.DescribedGroupMember:
        return wire.DescribedGroupMember(
            member_id=member.member_id,
            group_instance_id=member.about.instance_id or None,
            client_id=member.about.client_id,
            client_host=f"/{member.about.host}",
            member_metadata=member.metadata(protocol_name) if is_stable else b"",
            member_assignment=member.about.assignment if is_stable else b"",
        )

    return wire.DescribedGroup(
        group_id=group.name,
        group_state=_STATES[state],
        protocol_type=group.record.protocol_type,
        protocol_data=protocol_name,
        members=[describe(each) for each in group.classic_members.values()],
    )


def _describe_as_classic(info: groups_pb2.GroupInfo, call: Call) -> wire.DescribedGroup:
    """Describe a group with broker-side assignment as if it used Kafka's classic protocol.

    Topics that the client may not see are omitted.
    """

    def describe(member: groups_pb2.MemberInfo) -> wire.DescribedGroupMember:
        topics = [each for each in member.subscription.topics if call.may(DESCRIBE, TOPIC, each)]
        assigned = [each for each in member.assigned if each.topic and call.may(DESCRIBE, TOPIC, each.topic)]
        return wire.DescribedGroupMember(
            member_id=member.member_id,
            group_instance_id=member.instance_id or None,
            client_id=member.client_id,
            client_host=f"/{member.client_address.rpartition(':')[0]}",
            member_metadata=encode_subscription([each[:MAX_TOPIC_NAME] for each in topics]),
            member_assignment=encode_assignment({each.topic: each.partitions for each in assigned}),
        )

    return wire.DescribedGroup(
        group_id=info.group,
        group_state=_STATES[info.state],
        protocol_type=info.protocol_type,
        protocol_data=info.assignor if info.members else "",
        members=[describe(each) for each in info.members],
    )
