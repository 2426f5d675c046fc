"""Authorization rules for the administration of work queues."""

from __future__ import annotations

from functools import partial

from streamkeep_broker.groups.host import GroupHost
from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import Proceed, Rule, Rules, require, whole_call
from streamkeep_common.authorization.terms import ALTER, DELETE, DESCRIBE, GROUP, READ, TOPIC
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, DescribeQueueRequest, DescribeQueueResponse


def queue_rules(host: GroupHost) -> Rules:
    return {
        methods.ALTER_QUEUE: Rule(whole_call(partial(_check_alter, host)), audited=True),
        methods.DESCRIBE_QUEUE: Rule(_describe),
    }


def _check_alter(host: GroupHost, caller: Caller, request: AlterQueueRequest) -> Refusal:
    """Authorize a change to a queue, which needs a right on its group and on its topic.

    Creating or restoring a queue also needs one on its dead-letter topic, as joining it does.
    """
    if refusal := _check_right(caller, GROUP, request.queue):
        return refusal
    if request.WhichOneof("change") in ("create", "restore"):
        definition = (request.create if request.HasField("create") else request.restore).queue.definition
        for name in (definition.topic, definition.dead_letters):
            if refusal := _check_right(caller, TOPIC, name):
                return refusal
    try:
        topic = host.find(request.queue).queues.find(request.queue).definition.topic
    except StreamkeepError:  # There is no such queue here, nor can there be before the handler runs.
        return None
    refusal = _check_right(caller, TOPIC, topic)
    if refusal is None or caller.sees_topic(topic):
        return refusal
    return AuthorizationFailedError(
        f"{caller.principal} has no read access to the topic of queue {request.queue!r}"
    )


def _check_right(caller: Caller, resource_type: str, name: str) -> Refusal:
    """Accept a worker's right, which is `read`, or that of an operator, who reads no records."""
    operators = DELETE if resource_type == GROUP else ALTER
    return caller.check(
        operators if caller.may(operators, resource_type, name) else READ, resource_type, name
    )


async def _describe(caller: Caller, request: DescribeQueueRequest, proceed: Proceed) -> DescribeQueueResponse:
    """Authorize describing a work queue.

    The caller must be allowed to see both the queue and its topic, because the result reveals the topic's
    offsets.
    """
    require(caller.check(DESCRIBE, GROUP, request.queue))
    response: DescribeQueueResponse = await proceed(request)
    if response.HasField("queue") and not caller.sees_topic(response.queue.definition.topic):
        require(caller.refuse(f"the caller may not describe the topic of queue {request.queue!r}"))
    return response
