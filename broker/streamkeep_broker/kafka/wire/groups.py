"""The messages of the classic group protocol, and those that find and administer groups."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.metadata import NO_OPERATIONS
from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, field, message
from streamkeep_common.limits import MIB

GROUP_KEY: Final = 0
TRANSACTION_KEY: Final = 1


@message
class FindCoordinatorRequest:
    key: str = field(until=3, default="")
    key_type: Int8 = field(since=1, default=GROUP_KEY)
    coordinator_keys: Sequence[str] = field(since=4, default=())


@message
class Coordinator:
    key: str
    node_id: Int32 = -1
    host: str = ""
    port: Int32 = -1
    error_code: Int16 = 0
    error_message: str | None = None


@message
class FindCoordinatorResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    error_code: Int16 = field(until=3, default=0)
    error_message: str | None = field(since=1, until=3, default=None)
    node_id: Int32 = field(until=3, default=-1)
    host: str = field(until=3, default="")
    port: Int32 = field(until=3, default=-1)
    coordinators: Sequence[Coordinator] = field(since=4, default=())


FIND_COORDINATOR: Final = Api(
    key=10,
    name="FindCoordinator",
    min_version=0,
    max_version=4,
    flexible_since=3,
    request=FindCoordinatorRequest,
    response=FindCoordinatorResponse,
)


@message
class JoinGroupRequestProtocol:
    name: str
    metadata: bytes


@message
class JoinGroupRequest:
    group_id: str
    session_timeout_ms: Int32
    rebalance_timeout_ms: Int32 = field(since=1, default=-1)
    member_id: str = ""
    group_instance_id: str | None = field(since=5, default=None)
    protocol_type: str
    protocols: Sequence[JoinGroupRequestProtocol]
    reason: str | None = field(since=8, default=None)


@message
class JoinGroupResponseMember:
    member_id: str
    group_instance_id: str | None = field(since=5, default=None)
    metadata: bytes


@message
class JoinGroupResponse:
    throttle_time_ms: Int32 = field(since=2, default=0)
    error_code: Int16 = 0
    generation_id: Int32 = -1
    protocol_type: str | None = field(since=7, default=None)
    protocol_name: str | None = field(nullable_since=7, default=None)
    leader: str = ""
    skip_assignment: bool = field(since=9, default=False)
    member_id: str
    members: Sequence[JoinGroupResponseMember] = ()


JOIN_GROUP: Final = Api(
    key=11,
    name="JoinGroup",
    min_version=0,
    max_version=9,
    flexible_since=6,
    request=JoinGroupRequest,
    response=JoinGroupResponse,
    max_request_bytes=8 * MIB,
)


@message
class SyncGroupRequestAssignment:
    member_id: str
    assignment: bytes


@message
class SyncGroupRequest:
    group_id: str
    generation_id: Int32
    member_id: str
    group_instance_id: str | None = field(since=3, default=None)
    protocol_type: str | None = field(since=5, default=None)
    protocol_name: str | None = field(since=5, default=None)
    assignments: Sequence[SyncGroupRequestAssignment] = ()


@message
class SyncGroupResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    error_code: Int16 = 0
    protocol_type: str | None = field(since=5, default=None)
    protocol_name: str | None = field(since=5, default=None)
    assignment: bytes = b""


SYNC_GROUP: Final = Api(
    key=14,
    name="SyncGroup",
    min_version=0,
    max_version=5,
    flexible_since=4,
    request=SyncGroupRequest,
    response=SyncGroupResponse,
    max_request_bytes=8 * MIB,
)


@message
class HeartbeatRequest:
    group_id: str
    generation_id: Int32
    member_id: str
    group_instance_id: str | None = field(since=3, default=None)


@message
class HeartbeatResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    error_code: Int16 = 0


HEARTBEAT: Final = Api(
    key=12,
    name="Heartbeat",
    min_version=0,
    max_version=4,
    flexible_since=4,
    request=HeartbeatRequest,
    response=HeartbeatResponse,
)


@message
class MemberIdentity:
    member_id: str
    group_instance_id: str | None = None
    reason: str | None = field(since=5, default=None)


@message
class LeaveGroupRequest:
    group_id: str
    member_id: str = field(until=2, default="")
    members: Sequence[MemberIdentity] = field(since=3, default=())


@message
class MemberResponse:
    member_id: str
    group_instance_id: str | None
    error_code: Int16


@message
class LeaveGroupResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    error_code: Int16 = 0
    members: Sequence[MemberResponse] = field(since=3, default=())


LEAVE_GROUP: Final = Api(
    key=13,
    name="LeaveGroup",
    min_version=0,
    max_version=5,
    flexible_since=4,
    request=LeaveGroupRequest,
    response=LeaveGroupResponse,
)


@message
class DescribeGroupsRequest:
    groups: Sequence[str]
    include_authorized_operations: bool = field(since=3, default=False)


@message
class DescribedGroupMember:
    member_id: str
    group_instance_id: str | None = field(since=4, default=None)
    client_id: str
    client_host: str
    member_metadata: bytes
    member_assignment: bytes


@message
class DescribedGroup:
    error_code: Int16 = 0
    group_id: str
    group_state: str = ""
    protocol_type: str = ""
    protocol_data: str = ""
    members: Sequence[DescribedGroupMember] = ()
    authorized_operations: Int32 = field(since=3, default=NO_OPERATIONS)


@message
class DescribeGroupsResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    groups: Sequence[DescribedGroup]


DESCRIBE_GROUPS: Final = Api(
    key=15,
    name="DescribeGroups",
    min_version=0,
    max_version=5,
    flexible_since=5,
    request=DescribeGroupsRequest,
    response=DescribeGroupsResponse,
)


@message
class ListGroupsRequest:
    states_filter: Sequence[str] = field(since=4, default=())
    types_filter: Sequence[str] = field(since=5, default=())


@message
class ListedGroup:
    group_id: str
    protocol_type: str
    group_state: str = field(since=4, default="")
    group_type: str = field(since=5, default="")


@message
class ListGroupsResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    error_code: Int16 = 0
    groups: Sequence[ListedGroup] = ()


LIST_GROUPS: Final = Api(
    key=16,
    name="ListGroups",
    min_version=0,
    max_version=5,
    flexible_since=3,
    request=ListGroupsRequest,
    response=ListGroupsResponse,
)


@message
class DeleteGroupsRequest:
    groups_names: Sequence[str]


@message
class DeletableGroupResult:
    group_id: str
    error_code: Int16


@message
class DeleteGroupsResponse:
    throttle_time_ms: Int32 = 0
    results: Sequence[DeletableGroupResult]


DELETE_GROUPS: Final = Api(
    key=42,
    name="DeleteGroups",
    min_version=0,
    max_version=2,
    flexible_since=2,
    request=DeleteGroupsRequest,
    response=DeleteGroupsResponse,
)
