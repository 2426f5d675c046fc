"""Authorization rules for the group and offset RPCs."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

from streamkeep_broker.services.access.commits import drop_unreadable
from streamkeep_broker.services.access.members import Members
from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import (
    Guard,
    Proceed,
    Rule,
    Rules,
    check_count,
    each_item,
    keep_visible,
    require,
)
from streamkeep_common.authorization.terms import CLUSTER, DELETE, DESCRIBE, GROUP, READ, TRANSACTIONAL_ID
from streamkeep_common.errors import GroupLoadingError, to_proto
from streamkeep_common.limits import ID_BYTES, TOPIC_ID_PREFIX_BYTES
from streamkeep_common.seams import UnaryMethod
from streamkeep_proto.v1.groups_pb2 import (
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    DeleteOffsetsRequest,
    DeleteOffsetsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    FetchOffsetsRequest,
    FetchOffsetsResponse,
    GroupPartitions,
    TopicOffsets,
    TopicPartitions,
)


def group_rules(members: Members) -> Rules:
    return {
        methods.MEMBER_SESSION: Rule(members.guard_session),
        methods.COMMIT_OFFSETS: Rule(partial(_commit_offsets, members), commits=True),
        methods.FETCH_OFFSETS: Rule(_fetch_offsets),
        methods.DELETE_OFFSETS: Rule(_delete_offsets, audited=True),
        methods.LIST_GROUPS: Rule(visible_page(GROUP, "groups", "group")),
        methods.DESCRIBE_GROUPS: Rule(_describe_groups),
        methods.DELETE_GROUPS: Rule(_each_group(methods.DELETE_GROUPS, DELETE, "outcomes"), audited=True),
    }


def visible_page(resource_type: str, items: str, name: str) -> Guard:
    """Return an access check that removes the items that the caller may not describe from a paged listing.

    `items` names the response's list field, and `name` the field with each item's resource name. A caller
    that may describe the cluster sees everything, as in Kafka's ListGroups.
    """
    # Pages with no visible item are skipped. Clients continue after a page's last item, so they could not get
    # past an empty page.

    async def guard(caller: Caller, request: Any, proceed: Proceed) -> Any:
        while True:
            response = await proceed(request)
            page = getattr(response, items)
            if not page or caller.may(DESCRIBE, CLUSTER):
                return response
            request.after = getattr(page[-1], name)
            await keep_visible(page, lambda item: caller.may(DESCRIBE, resource_type, getattr(item, name)))
            if page or not response.more:
                return response
            await asyncio.sleep(0)

    return guard


def check_reads_all(caller: Caller, topics: Sequence[TopicOffsets | TopicPartitions]) -> Refusal:
    check_count(len(topics))
    return next(filter(None, (caller.check_topic_id(READ, topic.topic_id) for topic in topics)), None)


async def hide_topics(caller: Caller, topics: Sequence[TopicOffsets | TopicPartitions]) -> None:
    await keep_visible(topics, lambda each: caller.sees_topic(each.topic))


async def _commit_offsets(
    members: Members, caller: Caller, request: CommitOffsetsRequest, proceed: Proceed
) -> CommitOffsetsResponse:
    require(members.check(caller, request.group, request.member_id))
    failures = drop_unreadable(caller, request)
    response: CommitOffsetsResponse = await proceed(request)
    response.failures.extend(failures)
    return response


async def _fetch_offsets(
    caller: Caller, request: FetchOffsetsRequest, proceed: Proceed
) -> FetchOffsetsResponse:
    guard = each_item(
        methods.FETCH_OFFSETS, {"groups": _check_fetch}, "groups", lambda asked: {"group": asked.group}
    )
    response: FetchOffsetsResponse = await guard(caller, request, proceed)
    for asked, group in zip(request.groups, response.groups, strict=True):
        if not any(topic.partitions for topic in asked.topics):  # The request is for all topics.
            await hide_topics(caller, group.topics)
    return response


def _check_fetch(caller: Caller, asked: GroupPartitions) -> Refusal:
    """Authorize fetching a group's offsets. The caller must be able to describe the group and each topic.

    One unauthorized topic fails the fetch for the whole group. If that topic were omitted instead, it would
    seem to have no committed offset, and the consumer would skip or repeat records.
    """
    check_count(len(asked.topics))
    if refusal := caller.check(DESCRIBE, GROUP, asked.group):
        return refusal
    image = caller.policy.image()
    created_at = (
        int.from_bytes(each.topic_id[TOPIC_ID_PREFIX_BYTES:ID_BYTES])
        for each in asked.topics
        if each.topic_id not in image.topics
    )
    if max(created_at, default=0) > image.index:
        return GroupLoadingError("the group host does not have metadata for a requested topic yet; try again")
    refusals = (caller.check_topic_id(DESCRIBE, each.topic_id) for each in asked.topics)
    return next(filter(None, refusals), None)


async def _delete_offsets(caller: Caller, request: DeleteOffsetsRequest, proceed: Proceed) -> Any:
    if refusal := caller.check(DELETE, GROUP, request.group) or check_reads_all(caller, request.topics):
        return DeleteOffsetsResponse(error=to_proto(refusal))
    return await proceed(request)


async def _describe_groups(
    caller: Caller, request: DescribeGroupsRequest, proceed: Proceed
) -> DescribeGroupsResponse:
    guard = _each_group(methods.DESCRIBE_GROUPS, DESCRIBE, "groups")
    response: DescribeGroupsResponse = await guard(caller, request, proceed)
    for group in response.groups:
        await keep_visible(group.missing_topics, caller.sees_topic)
        await keep_visible(group.pending_transactions, partial(caller.may, DESCRIBE, TRANSACTIONAL_ID))
        for member in group.members:
            for topics in (member.assigned, member.target, member.releasing):
                await hide_topics(caller, topics)
            for names in (member.subscription.topics, *(tied.topics for tied in member.subscription.tied)):
                await keep_visible(names, caller.sees_topic)
    return response


def _each_group(method: UnaryMethod[Any, Any], operation: str, answers: str) -> Guard:
    checks = {"groups": lambda caller, name: caller.check(operation, GROUP, name)}
    return each_item(method, checks, answers, lambda name: {"group": name})
