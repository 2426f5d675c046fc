"""Authorization rules for the transaction RPCs."""

from __future__ import annotations

from functools import partial
from typing import Any

from streamkeep_broker.services.access.groups import check_reads_all, hide_topics, visible_page
from streamkeep_broker.services.access.members import Members
from streamkeep_broker.services.access.producers import check_producer
from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import (
    BROKERS_ONLY,
    Proceed,
    Rule,
    Rules,
    check_count,
    keep_visible,
    require,
    whole_call,
)
from streamkeep_common.authorization.terms import (
    ALTER,
    CLUSTER,
    CLUSTER_ACTION,
    DESCRIBE,
    GROUP,
    TOPIC,
    TRANSACTIONAL_ID,
    WRITE,
)
from streamkeep_common.errors import to_proto
from streamkeep_common.share_groups import owning_group
from streamkeep_common.topics import TRANSACTIONS_TOPIC
from streamkeep_proto.v1.restore_points_pb2 import TakeRestorePointRequest, TakeRestorePointResponse
from streamkeep_proto.v1.transactions_pb2 import (
    AbortTransactionRequest,
    DescribeTransactionRequest,
    DescribeTransactionResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    StageOffsetsRequest,
    StageOffsetsResponse,
    TransactionRecord,
    WriteMarkersRequest,
)


def transaction_rules(members: Members) -> Rules:
    return {
        methods.INIT_TRANSACTIONS: Rule(whole_call(_check_write)),
        methods.END_TRANSACTION: Rule(whole_call(_check_write)),
        methods.STAGE_OFFSETS: Rule(partial(_stage_offsets, members), commits=True),
        methods.LIST_TRANSACTIONS: Rule(_list_transactions),
        methods.DESCRIBE_TRANSACTION: Rule(_describe_transaction),
        methods.ABORT_TRANSACTION: Rule(whole_call(_check_abort), audited=True, between_servers=True),
        methods.WRITE_MARKERS: Rule(whole_call(_check_markers), audited=True, between_servers=True),
        methods.ADD_TO_TRANSACTION: BROKERS_ONLY,
        methods.TAKE_RESTORE_POINT: Rule(_take_restore_point),
        methods.HOLD_COMMITS: BROKERS_ONLY,
        methods.RELEASE_COMMITS: BROKERS_ONLY,
        methods.READ_GROUP_POSITIONS: BROKERS_ONLY,
    }


def _check_write(caller: Caller, request: Any) -> Refusal:
    return caller.check(WRITE, TRANSACTIONAL_ID, request.transactional_id)


async def _stage_offsets(
    members: Members, caller: Caller, request: StageOffsetsRequest, proceed: Proceed
) -> Any:
    refusal = (
        check_producer(caller, request.ticket.producer_id, request.transactional_id)
        or members.check(caller, request.group, request.member_id)
        or check_reads_all(caller, request.topics)
    )
    return await proceed(request) if refusal is None else StageOffsetsResponse(error=to_proto(refusal))


def _check_abort(caller: Caller, request: AbortTransactionRequest) -> Refusal:
    if caller.info.is_broker:
        return None
    if caller.may(ALTER, CLUSTER) or not request.transactional_id:
        return caller.check(ALTER, CLUSTER)
    return _check_write(caller, request)


def _check_markers(caller: Caller, request: WriteMarkersRequest) -> Refusal:
    """Authorize writing transaction markers, which operators do to abort hanging transactions."""
    # Besides CLUSTER_ACTION, the caller needs the right to list all transactions. It could otherwise mistake
    # a live transaction for a hanging one, and break its atomicity.
    if caller.info.is_broker:
        return None
    if request.commit:
        return caller.refuse("only brokers may write commit markers")
    return (
        caller.check(CLUSTER_ACTION, CLUSTER)
        or caller.check(DESCRIBE, CLUSTER)
        or caller.check(DESCRIBE, TOPIC, TRANSACTIONS_TOPIC)
    )


async def _take_restore_point(
    caller: Caller, request: TakeRestorePointRequest, proceed: Proceed
) -> TakeRestorePointResponse:
    """Authorize and run a request for a consistent snapshot of log end offsets and group offsets.

    The response omits groups that the caller may not describe, and says how many there are.
    """
    require(caller.check(CLUSTER_ACTION, CLUSTER))
    check_count(len(request.topic_ids))
    for topic_id in request.topic_ids:
        if (refusal := caller.check_topic_id(DESCRIBE, topic_id)) is not None:
            return TakeRestorePointResponse(error=to_proto(refusal))
    response: TakeRestorePointResponse = await proceed(request)
    if response.HasField("point"):
        point, matching = response.point, len(response.point.groups)
        await keep_visible(
            point.groups, lambda it: caller.may(DESCRIBE, GROUP, owning_group(it.group, it.queue))
        )
        point.hidden_groups = matching - len(point.groups)
        await keep_visible(point.configs, lambda each: caller.may(DESCRIBE, GROUP, each.group))
        for name in set(point.unread_groups).difference(each.group for each in point.configs):
            del point.unread_groups[name]
    return response


async def _list_transactions(
    caller: Caller, request: ListTransactionsRequest, proceed: Proceed
) -> ListTransactionsResponse:
    guard = visible_page(TRANSACTIONAL_ID, "transactions", "transactional_id")
    response: ListTransactionsResponse = await guard(caller, request, proceed)
    response.filtered = not caller.may(DESCRIBE, CLUSTER)
    for each in response.transactions:
        await _redact(caller, each.record)
    return response


async def _describe_transaction(
    caller: Caller, request: DescribeTransactionRequest, proceed: Proceed
) -> DescribeTransactionResponse:
    require(caller.check(DESCRIBE, TRANSACTIONAL_ID, request.transactional_id))
    response: DescribeTransactionResponse = await proceed(request)
    if response.HasField("transaction"):
        await _redact(caller, response.transaction.record)
    return response


async def _redact(caller: Caller, record: TransactionRecord) -> None:
    """Remove from a transaction's record the topics and groups that the caller may not see.

    The producer's incarnation id is always removed, because anyone who knows it could commit the transaction.
    """
    record.owner.ClearField("incarnation_id")
    await hide_topics(caller, record.participants.topics)
    await keep_visible(record.participants.groups, partial(caller.may, DESCRIBE, GROUP))
