"""Serves the consumer group protocol of KIP-848: ConsumerGroupHeartbeat and ConsumerGroupDescribe."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from uuid import UUID

from streamkeep_broker.groups.assignors import STICKY
from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.heartbeats.members import (
    JOIN_EPOCH,
    STATIC_LEAVE_EPOCH,
    Heartbeat,
    HeartbeatResult,
    UnreleasedInstanceError,
)
from streamkeep_broker.groups.records import as_columns
from streamkeep_broker.groups.topics import compile_pattern
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import Failure
from streamkeep_broker.kafka.handlers.groups import (
    CONSUMER_STATES,
    check_group,
    check_principal,
    group_error,
    is_consumer_group,
)
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import consumer_groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.authorization.terms import DESCRIBE, GROUP, READ, TOPIC
from streamkeep_common.errors import (
    FencedMemberEpochError,
    InconsistentGroupProtocolError,
    InvalidGroupRequestError,
    StreamkeepError,
)
from streamkeep_common.limits import MAX_GROUP_NAME, MAX_TOPIC_NAME
from streamkeep_proto.v1.groups_pb2 import MemberInfo, TopicPartitions

_ASSIGNORS: Final = {"uniform": STICKY, "range": "range"}
"""Maps the names of Kafka's server-side assignors to the names of the equivalent Streamkeep assignors."""
_ASSIGNOR_NAMES: Final = {ours: theirs for theirs, ours in _ASSIGNORS.items()}
_HEARTBEAT_CODES: Final[dict[type[StreamkeepError], ErrorCode]] = {
    FencedMemberEpochError: ErrorCode.FENCED_MEMBER_EPOCH,
    UnreleasedInstanceError: ErrorCode.UNRELEASED_INSTANCE_ID,
    InconsistentGroupProtocolError: ErrorCode.GROUP_ID_NOT_FOUND,
}


class ConsumerGroupHandlers(Handlers):
    """Handles ConsumerGroupHeartbeat and ConsumerGroupDescribe for the groups coordinated here."""

    @handles(
        wire.CONSUMER_GROUP_HEARTBEAT,
        access=Access(
            [(READ, GROUP), (DESCRIBE, TOPIC)], "A pattern matches only topics that the client may `read`."
        ),
    )
    async def consumer_group_heartbeat(
        self, request: wire.ConsumerGroupHeartbeatRequest, call: Call
    ) -> wire.ConsumerGroupHeartbeatResponse:
        if failure := check_subscriber(
            call, request.group_id, request.subscribed_topic_names
        ) or _check_request(request, call.version):
            return wire.ConsumerGroupHeartbeatResponse(error_code=failure.code, error_message=failure.message)
        heartbeat = self._heartbeat(request, call)
        try:
            sender = Identity(heartbeat.member_id, heartbeat.instance_id)
            check_principal(self.broker, call, heartbeat.group, sender)
            result = await self.broker.hosts.groups.find(heartbeat.group).heartbeats.heartbeat(heartbeat)
        except StreamkeepError as error:
            code = heartbeat_error(error)
            return wire.ConsumerGroupHeartbeatResponse(error_code=code, error_message=error.message)
        return heartbeat_response(heartbeat, result)

    def _heartbeat(self, request: wire.ConsumerGroupHeartbeatRequest, call: Call) -> Heartbeat:
        topics, owned = request.subscribed_topic_names, request.topic_partitions
        is_restricted = self.broker.hosts.groups.topics.is_restricted
        return Heartbeat(
            group=request.group_id,
            member_id=request.member_id or str(UUID(bytes=self.broker.rng.randbytes(16), version=4)),
            epoch=request.member_epoch,
            instance_id=request.instance_id or "",
            topics=None if topics is None else list(topics),
            pattern=request.subscribed_topic_regex,
            assignor=None if request.server_assignor is None else _ASSIGNORS[request.server_assignor],
            owned=None if owned is None else frozenset((t.topic_id, n) for t in owned for n in t.partitions),
            rack=request.rack_id or "",
            rebalance_timeout_ms=request.rebalance_timeout_ms,
            session_timeout_ms=self.broker.settings.kafka_consumer_session_timeout_ms,
            client_id=call.info.client_id[:MAX_GROUP_NAME],
            peer=call.info.peer,
            principal=call.info.principal if is_restricted else "",
            host=call.info.host if is_restricted else "",
            principal_groups=call.info.groups,
        )

    @handles(
        wire.CONSUMER_GROUP_DESCRIBE,
        access=Access([(DESCRIBE, GROUP)], "Omits the topics on which the client lacks `describe`."),
    )
    async def consumer_group_describe(
        self, request: wire.ConsumerGroupDescribeRequest, call: Call
    ) -> wire.ConsumerGroupDescribeResponse:
        groups = [await self._describe(name, call) for name in dict.fromkeys(request.group_ids)]
        for each in groups:
            is_wanted = request.include_authorized_operations and not each.error_code
            each.authorized_operations = call.authorized_operations(GROUP, each.group_id, is_wanted=is_wanted)
        return wire.ConsumerGroupDescribeResponse(groups=groups)

    async def _describe(self, name: str, call: Call) -> wire.DescribedConsumerGroup:
        if refusal := check_group(call, DESCRIBE, name):
            return wire.DescribedConsumerGroup(group_id=name, error_code=refusal)
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                info = shard.describe(name) if is_consumer_group(shard.store.existing(name)) else None
        except StreamkeepError as error:
            code = group_error(error)
            return wire.DescribedConsumerGroup(group_id=name, error_code=code, error_message=error.message)
        if info is None:  # Admin clients then try DescribeGroups.
            return wire.DescribedConsumerGroup(
                group_id=name,
                error_code=ErrorCode.GROUP_ID_NOT_FOUND,
                error_message=f"group {name} does not use the consumer protocol",
            )
        return wire.DescribedConsumerGroup(
            group_id=name,
            group_state=CONSUMER_STATES[info.state],
            group_epoch=info.group_epoch,
            assignment_epoch=info.assignment_epoch,
            assignor_name=_ASSIGNOR_NAMES.get(info.assignor, info.assignor),
            members=[describe_member(each, call) for each in info.members],
        )


def heartbeat_error(error: StreamkeepError) -> ErrorCode:
    """Return Kafka's error code for a failed request about a consumer group or a share group."""
    return _HEARTBEAT_CODES.get(type(error)) or group_error(error)


def heartbeat_response(heartbeat: Heartbeat, result: HeartbeatResult) -> wire.ConsumerGroupHeartbeatResponse:
    response = wire.ConsumerGroupHeartbeatResponse(
        member_id=heartbeat.member_id, member_epoch=result.epoch, heartbeat_interval_ms=result.interval_ms
    )
    if result.assignment is not None:
        topics = [
            wire.TopicIdPartitions(topic_id=topic_id, partitions=numbers)
            for topic_id, numbers in as_columns(result.assignment)
        ]
        response.assignment = wire.ConsumerGroupAssignment(topic_partitions=topics)
    return response


def check_subscriber(call: Call, group: str, topics: Iterable[str] | None) -> Failure | None:
    if refusal := check_group(call, READ, group):
        return Failure(refusal)
    for topic in topics or ():
        if refusal := call.check(DESCRIBE, TOPIC, topic):
            return Failure(refusal, f"not authorized to describe topic {topic}")
    return None


def _check_request(request: wire.ConsumerGroupHeartbeatRequest, version: int) -> Failure | None:
    if problem := _find_problem(request, version):
        return Failure(ErrorCode.INVALID_REQUEST, problem)
    if request.server_assignor is not None and request.server_assignor not in _ASSIGNORS:
        known = " or ".join(_ASSIGNORS)
        return Failure(ErrorCode.UNSUPPORTED_ASSIGNOR, f"the assignor must be {known}")
    if request.subscribed_topic_regex:
        try:
            compile_pattern(request.subscribed_topic_regex)
        except InvalidGroupRequestError as error:
            return Failure(ErrorCode.INVALID_REGULAR_EXPRESSION, error.message)
    return None


def _find_problem(request: wire.ConsumerGroupHeartbeatRequest, version: int) -> str:
    """Return why a heartbeat's fields contradict the protocol, or an empty string if they do not."""
    is_joining = request.member_epoch == JOIN_EPOCH
    subscription = request.subscribed_topic_names, request.subscribed_topic_regex
    problems = {
        "the member id must not be empty": not request.member_id and (version >= 1 or not is_joining),
        "the instance id and the rack must not be empty": "" in (request.instance_id, request.rack_id),
        "the member epoch must not be below -2": request.member_epoch < STATIC_LEAVE_EPOCH,
        "only a static member can leave with epoch -2": (
            request.member_epoch == STATIC_LEAVE_EPOCH and request.instance_id is None
        ),
        "a joining member needs a rebalance timeout": is_joining and request.rebalance_timeout_ms < 0,
        "a joining member needs topic names or a pattern": is_joining and subscription == (None, None),
        "a joining member must report an empty list of partitions": (
            is_joining and (request.topic_partitions is None or len(request.topic_partitions) > 0)
        ),
        f"a topic name must have at most {MAX_TOPIC_NAME} characters": any(
            len(each) > MAX_TOPIC_NAME for each in request.subscribed_topic_names or ()
        ),
    }
    return next((problem for problem, applies in problems.items() if applies), "")


def describe_member(member: MemberInfo, call: Call) -> wire.DescribedConsumer:
    def assignment(topics: Iterable[TopicPartitions]) -> wire.DescribedAssignment:
        visible = [
            wire.NamedTopicPartitions(
                topic_id=each.topic_id, topic_name=each.topic, partitions=each.partitions
            )
            for each in topics
            if each.topic and call.may(DESCRIBE, TOPIC, each.topic)
        ]
        return wire.DescribedAssignment(topic_partitions=visible)

    subscription = member.subscription
    names = {*subscription.topics, *(name for tied in subscription.tied for name in tied.topics)}
    return wire.DescribedConsumer(
        member_id=member.member_id,
        instance_id=member.instance_id or None,
        rack_id=member.rack or None,
        member_epoch=member.member_epoch,
        client_id=member.client_id,
        client_host=f"/{member.client_address.rpartition(':')[0]}",
        subscribed_topic_names=[each for each in sorted(names) if call.may(DESCRIBE, TOPIC, each)],
        subscribed_topic_regex=subscription.pattern,
        assignment=assignment(member.assigned),
        target_assignment=assignment(member.target),
    )
