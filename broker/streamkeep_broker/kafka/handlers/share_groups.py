"""Serves the membership of share groups: ShareGroupHeartbeat and ShareGroupDescribe."""

from __future__ import annotations

from typing import Final

from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.heartbeats.members import JOIN_EPOCH, Heartbeat
from streamkeep_broker.groups.shares.membership import check_shared
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import Failure
from streamkeep_broker.kafka.handlers.consumer_groups import (
    check_subscriber,
    describe_member,
    heartbeat_error,
    heartbeat_response,
)
from streamkeep_broker.kafka.handlers.groups import CONSUMER_STATES, check_group, check_principal
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import share_groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.authorization.terms import DESCRIBE, GROUP, READ, TOPIC
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.limits import MAX_GROUP_NAME, MAX_TOPIC_NAME
from streamkeep_proto.v1.groups_pb2 import (
    MemberInfo,
)

_LEAVE_EPOCH: Final = -1
_ASSIGNOR: Final = "simple"
"""The name of Kafka's only assignor for share groups."""


class ShareGroupHandlers(Handlers):
    """Handles ShareGroupHeartbeat and ShareGroupDescribe for the groups that this broker hosts."""

    @handles(
        wire.SHARE_GROUP_HEARTBEAT,
        access=Access([(READ, GROUP), (DESCRIBE, TOPIC)]),
    )
    async def share_group_heartbeat(
        self, request: wire.ShareGroupHeartbeatRequest, call: Call
    ) -> wire.ShareGroupHeartbeatResponse:
        name, topics, host = request.group_id, request.subscribed_topic_names, self.broker.hosts.groups
        denial = check_subscriber(call, name, topics) if name else None
        if failure := denial or _check_request(request):
            return wire.ShareGroupHeartbeatResponse(error_code=failure.code, error_message=failure.message)
        heartbeat = Heartbeat(
            group=name,
            member_id=request.member_id,
            epoch=request.member_epoch,
            topics=None if topics is None else list(topics),
            rack=request.rack_id or "",
            client_id=call.info.client_id[:MAX_GROUP_NAME],
            peer=call.info.peer,
            principal=call.info.principal if host.topics.is_restricted else "",
            host=call.info.host if host.topics.is_restricted else "",
        )
        try:
            check_principal(self.broker, call, name, Identity(request.member_id))
            result = await host.find(name).shares.heartbeat(heartbeat, self.broker.settings)
        except StreamkeepError as error:
            return wire.ShareGroupHeartbeatResponse(
                error_code=heartbeat_error(error), error_message=error.message
            )
        return heartbeat_response(heartbeat, result)

    @handles(
        wire.SHARE_GROUP_DESCRIBE,
        access=Access([(DESCRIBE, GROUP)], "Omits the topics on which the client lacks `describe`."),
    )
    async def share_group_describe(
        self, request: wire.ShareGroupDescribeRequest, call: Call
    ) -> wire.ShareGroupDescribeResponse:
        groups = [await self._describe(name, call) for name in dict.fromkeys(request.group_ids)]
        for each in groups:
            is_wanted = request.include_authorized_operations and not each.error_code
            each.authorized_operations = call.authorized_operations(GROUP, each.group_id, is_wanted=is_wanted)
        return wire.ShareGroupDescribeResponse(groups=groups)

    async def _describe(self, name: str, call: Call) -> wire.DescribedShareGroup:
        if refusal := check_group(call, DESCRIBE, name):
            return wire.DescribedShareGroup(group_id=name, error_code=refusal)
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                check_shared(shard.store.existing(name))
                info = shard.describe(name)
        except StreamkeepError as error:
            return wire.DescribedShareGroup(
                group_id=name, error_code=heartbeat_error(error), error_message=error.message
            )
        return wire.DescribedShareGroup(
            group_id=name,
            group_state=CONSUMER_STATES[info.state],
            group_epoch=info.group_epoch,
            assignment_epoch=info.assignment_epoch,
            assignor_name=_ASSIGNOR,
            members=[_describe_member(each, call) for each in info.members],
        )


def _check_request(request: wire.ShareGroupHeartbeatRequest) -> Failure | None:
    topics = request.subscribed_topic_names or ()
    problems = {
        "the group id must not be empty": not request.group_id,
        "the member id and the rack must not be empty": "" in (request.member_id, request.rack_id),
        "the member epoch must not be below -1": request.member_epoch < _LEAVE_EPOCH,
        "a joining member needs topic names": request.member_epoch == JOIN_EPOCH and not topics,
        f"a topic name must have at most {MAX_TOPIC_NAME} characters": any(
            len(each) > MAX_TOPIC_NAME for each in topics
        ),
    }
    return next(
        (Failure(ErrorCode.INVALID_REQUEST, text) for text, applies in problems.items() if applies), None
    )


def _describe_member(info: MemberInfo, call: Call) -> wire.DescribedShareMember:
    member = describe_member(info, call)
    return wire.DescribedShareMember(
        member_id=member.member_id,
        rack_id=member.rack_id,
        member_epoch=member.member_epoch,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=member.subscribed_topic_names,
        assignment=member.assignment,
    )
