"""Authorization rules for the administration of work queues."""

from __future__ import annotations

from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import Proceed, Rule, Rules, require, whole_call
from streamkeep_common.authorization.terms import DESCRIBE, GROUP, READ, TOPIC
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, DescribeQueueRequest, DescribeQueueResponse


def _check_alter(caller: Caller, request: AlterQueueRequest) -> Refusal:
    """Authorize a change to a queue. Like an offset reset, it needs read access to the group.

    Creating or restoring a queue needs the same permissions as joining it.
    """
    refusal = caller.check(READ, GROUP, request.queue)
    if refusal is None and request.WhichOneof("change") in ("create", "restore"):
        definition = (request.create if request.HasField("create") else request.restore).queue.definition
        return caller.check(READ, TOPIC, definition.topic) or caller.check(
            READ, TOPIC, definition.dead_letters
        )
    return refusal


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


QUEUE_RULES: Rules = {
    methods.ALTER_QUEUE: Rule(whole_call(_check_alter), audited=True),
    methods.DESCRIBE_QUEUE: Rule(_describe),
}
