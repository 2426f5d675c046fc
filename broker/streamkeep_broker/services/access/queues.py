"""Authorization rules for the administration of work queues."""

from __future__ import annotations

from functools import partial
from typing import Any

from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.services.access.shares import check_group, hosted_group, require_access
from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import Proceed, Rule, Rules, require
from streamkeep_common.authorization.terms import ALTER, DELETE, DESCRIBE, GROUP, READ, TOPIC, WRITE
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.queues import topics_of
from streamkeep_common.share_groups import owning_group, possible_owners
from streamkeep_proto.v1.queues_pb2 import (
    AlterQueueRequest,
    AlterQueueResponse,
    DescribeQueueRequest,
    DescribeQueueResponse,
    QueueDefinition,
)


def queue_rules(host: GroupHost) -> Rules:
    return {
        methods.ALTER_QUEUE: Rule(partial(_alter, host), audited=True),
        methods.DESCRIBE_QUEUE: Rule(partial(_describe, host)),
    }


async def _alter(host: GroupHost, caller: Caller, request: AlterQueueRequest, proceed: Proceed) -> Any:
    if error := require_access(_check_alter(host, caller, request)):
        return AlterQueueResponse(error=error)
    return await proceed(request)


def _check_alter(host: GroupHost, caller: Caller, request: AlterQueueRequest) -> Refusal:
    """Authorize a change to a queue, which needs a right on its group and on its topic.

    Giving a queue a definition also needs one on its dead-letter topic, as joining it does.
    """
    existing = hosted_group(host, request.queue).queue
    if (change := request.WhichOneof("change")) in ("create", "restore", "redefine"):
        # The handler refuses a definition that does not fit the name, or the queue that has it.
        joins = {
            "create": request.create.queue,
            "restore": request.restore.queue,
            "redefine": request.redefine,
        }
        definition = joins[change].definition
        if definition.share_group and caller.info.is_broker:
            return None
        resources = [
            (GROUP, owning_group(request.queue, definition)),
            *((TOPIC, each) for each in topics_of(definition)),
        ]
        refusal = next(filter(None, (_check_right(caller, *each) for each in resources)), None)
    else:
        names = [owning_group(request.queue, existing), *(() if existing else possible_owners(request.queue))]
        is_operator = any(caller.may(DELETE, GROUP, each) for each in names)
        refusal = check_group(host, DELETE if is_operator else READ, caller, request.queue)
    if refusal or existing is None:  # No queue can appear here before the handler runs.
        return refusal
    topic = existing.topic
    if (refusal := _check_right(caller, TOPIC, topic)) is None:
        return _check_steering(caller, request, existing)
    if caller.sees_topic(topic):
        return refusal
    return AuthorizationFailedError(
        f"{caller.principal} has no read access to the topic of queue {request.queue!r}"
    )


def _check_steering(caller: Caller, request: AlterQueueRequest, queue: QueueDefinition) -> Refusal:
    """Leave a mere reader only what it may do with any group, which is to set its position."""
    if request.WhichOneof("change") in ("create", "restore", "rewind") and not request.create.HasField(
        "rate"
    ):
        return None
    rights = [(DELETE, GROUP, owning_group(request.queue, queue)), (ALTER, TOPIC, queue.topic)]
    if any(caller.may(*each) for each in (*rights, (WRITE, TOPIC, queue.dead_letters)) if each[2]):
        return None
    return caller.refuse(
        f"changing queue {request.queue!r} needs delete on its group, alter on its topic, or write on its "
        "dead-letter topic"
    )


def _check_right(caller: Caller, resource_type: str, name: str) -> Refusal:
    """Accept a worker's right, which is `read`, or that of an operator, who reads no records."""
    operators = DELETE if resource_type == GROUP else ALTER
    return caller.check(
        operators if caller.may(operators, resource_type, name) else READ, resource_type, name
    )


async def _describe(
    host: GroupHost, caller: Caller, request: DescribeQueueRequest, proceed: Proceed
) -> DescribeQueueResponse:
    """Authorize describing a work queue.

    The caller must be allowed to see both the queue and its topic, because the result reveals the topic's
    offsets.
    """
    if error := require_access(check_group(host, DESCRIBE, caller, request.queue)):
        return DescribeQueueResponse(error=error)
    response: DescribeQueueResponse = await proceed(request)
    if caller.info.is_broker and response.queue.definition.share_group:
        return response
    if response.HasField("queue") and not caller.sees_topic(response.queue.definition.topic):
        require(caller.refuse(f"the caller may not describe the topic of queue {request.queue!r}"))
    return response
