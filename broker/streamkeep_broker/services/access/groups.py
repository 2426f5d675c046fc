"""Authorization rules for the group and offset RPCs."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.groups.shares.configs import altered_configs
from streamkeep_broker.groups.shares.letters import Destination, is_vouched_for
from streamkeep_broker.services.access.commits import drop_unreadable
from streamkeep_broker.services.access.members import Members
from streamkeep_broker.services.access.shares import check_group, check_setter, hosted_group, require_access
from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import (
    BROKERS_ONLY,
    Guard,
    Proceed,
    Rule,
    Rules,
    check_count,
    each_item,
    keep_visible,
    require,
    whole_call,
)
from streamkeep_common.authorization.terms import (
    ALTER_CONFIGS,
    CLUSTER,
    DELETE,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    GROUP,
    READ,
    TRANSACTIONAL_ID,
)
from streamkeep_common.errors import GroupLoadingError, StreamkeepError, to_proto
from streamkeep_common.holds import settings_in_force
from streamkeep_common.limits import ID_BYTES, TOPIC_ID_PREFIX_BYTES
from streamkeep_common.seams import UnaryMethod
from streamkeep_common.share_groups import DEAD_LETTER_CONFIGS, share_queue_name
from streamkeep_proto.v1.groups_pb2 import (
    AlterGroupConfigsRequest,
    AlterGroupConfigsResponse,
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    DeleteOffsetsRequest,
    DeleteOffsetsResponse,
    DescribeGroupConfigsRequest,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    FetchOffsetsRequest,
    FetchOffsetsResponse,
    GroupPartitions,
    ListGroupsRequest,
    TopicOffsets,
    TopicPartitions,
)


def group_rules(members: Members, host: GroupHost) -> Rules:
    return {
        methods.MEMBER_SESSION: Rule(members.guard_session),
        methods.COMMIT_OFFSETS: Rule(partial(_commit_offsets, members, host), commits=True),
        methods.FETCH_OFFSETS: Rule(partial(_fetch_offsets, host)),
        methods.DELETE_OFFSETS: Rule(partial(_delete_offsets, host), audited=True),
        methods.LIST_GROUPS: Rule(_list_groups),
        methods.DESCRIBE_GROUPS: Rule(partial(_describe_groups, host)),
        methods.DELETE_GROUPS: Rule(
            _each_group(host, methods.DELETE_GROUPS, DELETE, "outcomes"), audited=True
        ),
        methods.DESCRIBE_GROUP_CONFIGS: Rule(whole_call(_check_describe_configs), between_servers=True),
        methods.ALTER_GROUP_CONFIGS: Rule(partial(_alter_configs, host), audited=True),
        methods.LIST_READERS: BROKERS_ONLY,
        methods.ARBITRATE: BROKERS_ONLY,
        methods.WRITE_DEAD_LETTERS: BROKERS_ONLY,
    }


def visible_page(resource_type: str, items: str, name: str, owner: str = "") -> Guard:
    """Return an access check that removes the items that the caller may not describe from a paged listing.

    `items` names the response's list field, and `name` the field with each item's resource name. A caller
    that may describe the cluster sees everything, as in Kafka's ListGroups. If an item has a value in the
    field `owner`, the ACLs of that name apply instead.
    """
    # Pages with no visible item are skipped. Clients continue after a page's last item, so they could not get
    # past an empty page.

    def resource(item: Any) -> str:
        return str(getattr(item, owner or name) or getattr(item, name))

    async def guard(caller: Caller, request: Any, proceed: Proceed) -> Any:
        while True:
            response = await proceed(request)
            page = getattr(response, items)
            if not page or caller.may(DESCRIBE, CLUSTER):
                return response
            request.after = getattr(page[-1], name)
            await keep_visible(page, lambda item: caller.may(DESCRIBE, resource_type, resource(item)))
            if page or not response.more:
                return response
            await asyncio.sleep(0)

    return guard


async def _list_groups(caller: Caller, request: ListGroupsRequest, proceed: Proceed) -> Any:
    if caller.info.is_broker and (request.share_group or request.lists_configured):
        return await proceed(request)
    response = await visible_page(GROUP, "groups", "group", "share_group")(caller, request, proceed)
    for group in (each for each in response.groups if each.uncommitted_topics):
        await keep_visible(group.uncommitted_topics, caller.sees_topic)
    return response


def check_reads_all(caller: Caller, topics: Sequence[TopicOffsets | TopicPartitions]) -> Refusal:
    check_count(len(topics))
    return next(filter(None, (caller.check_topic_id(READ, topic.topic_id) for topic in topics)), None)


async def hide_topics(caller: Caller, topics: Sequence[TopicOffsets | TopicPartitions]) -> None:
    await keep_visible(topics, lambda each: caller.sees_topic(each.topic))


async def _commit_offsets(
    members: Members, host: GroupHost, caller: Caller, request: CommitOffsetsRequest, proceed: Proceed
) -> CommitOffsetsResponse:
    if error := require_access(check_group(host, READ, caller, request.group)):
        return CommitOffsetsResponse(error=error)
    require(members.check_owner(caller, request.group, request.member_id))
    is_relayed = caller.info.is_broker and hosted_group(host, request.group).share_group
    failures = [] if is_relayed else drop_unreadable(caller, request)
    response: CommitOffsetsResponse = await proceed(request)
    response.failures.extend(failures)
    return response


def _serves_retention(host: GroupHost, request: FetchOffsetsRequest) -> bool:
    """Return whether each group is asked only about topics that name it in `retain_for`.

    Brokers of 0.8.0 ask like this, instead of with ListReaders.
    """

    def is_named(group: str, topic_id: bytes) -> bool:
        topic = host.topics.image.topics.get(topic_id)
        return topic is not None and any(
            group in (name, share_queue_name(name, topic.name))
            for name in settings_in_force(topic).retain_for
        )

    return all(
        each.topics and all(is_named(each.group, topic.topic_id) for topic in each.topics)
        for each in request.groups
    )


async def _fetch_offsets(
    host: GroupHost, caller: Caller, request: FetchOffsetsRequest, proceed: Proceed
) -> Any:
    if caller.info.is_broker and _serves_retention(host, request):
        return await proceed(request)
    guard = each_item(
        methods.FETCH_OFFSETS,
        {"groups": partial(_check_fetch, host)},
        "groups",
        lambda asked: {"group": asked.group},
    )
    response: FetchOffsetsResponse = await guard(caller, request, proceed)
    for asked, group in zip(request.groups, response.groups, strict=True):
        if not any(topic.partitions for topic in asked.topics):  # The request is for all topics.
            await hide_topics(caller, group.topics)
    return response


def _check_fetch(host: GroupHost, caller: Caller, asked: GroupPartitions) -> Refusal:
    """Authorize fetching a group's offsets. The caller must be able to describe the group and each topic.

    One unauthorized topic fails the fetch for the whole group. If that topic were omitted instead, it would
    seem to have no committed offset, and the consumer would skip or repeat records.
    """
    check_count(len(asked.topics))
    if refusal := check_group(host, DESCRIBE, caller, asked.group):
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


async def _delete_offsets(
    host: GroupHost, caller: Caller, request: DeleteOffsetsRequest, proceed: Proceed
) -> Any:
    if refusal := check_group(host, DELETE, caller, request.group) or check_reads_all(caller, request.topics):
        return DeleteOffsetsResponse(error=to_proto(refusal))
    return await proceed(request)


async def _describe_groups(
    host: GroupHost, caller: Caller, request: DescribeGroupsRequest, proceed: Proceed
) -> DescribeGroupsResponse:
    guard = _each_group(host, methods.DESCRIBE_GROUPS, DESCRIBE, "groups")
    response: DescribeGroupsResponse = await guard(caller, request, proceed)
    for group in response.groups:
        if group.configs and not caller.may(DESCRIBE_CONFIGS, GROUP, group.group):
            group.configs.clear()
        await keep_visible(group.missing_topics, caller.sees_topic)
        await keep_visible(group.pending_transactions, partial(caller.may, DESCRIBE, TRANSACTIONAL_ID))
        for member in group.members:
            for topics in (member.assigned, member.target, member.releasing):
                await hide_topics(caller, topics)
            for names in (member.subscription.topics, *(tied.topics for tied in member.subscription.tied)):
                await keep_visible(names, caller.sees_topic)
    return response


def _check_describe_configs(caller: Caller, request: DescribeGroupConfigsRequest) -> Refusal:
    return None if caller.info.is_broker else caller.check(DESCRIBE_CONFIGS, GROUP, request.group)


async def _alter_configs(
    host: GroupHost, caller: Caller, request: AlterGroupConfigsRequest, proceed: Proceed
) -> Any:
    """Require `alter-configs` to change configs, and a consumer's right to create a share group."""
    name = request.group
    require(caller.check(READ if request.creates_share_group else ALTER_CONFIGS, GROUP, name))
    try:
        shard = host.find(name)
        may_copy = not request.configs.keys().isdisjoint(DEAD_LETTER_CONFIGS)
        sources = await shard.shares.sources(name) if may_copy else ()
        current = shard.store.groups.configs.get(name, {})
        configs = altered_configs(current, request)
    except StreamkeepError as error:
        return AlterGroupConfigsResponse(error=to_proto(error))
    if request.creates_share_group and configs != current:
        require(caller.check(ALTER_CONFIGS, GROUP, name))
    if is_vouched_for(request, Destination.of(current), destination := Destination.of(configs)):
        require(check_setter(caller, destination, sources))
    return await proceed(request)


def _each_group(host: GroupHost, method: UnaryMethod[Any, Any], operation: str, answers: str) -> Guard:
    checks = {"groups": partial(check_group, host, operation)}
    return each_item(method, checks, answers, lambda name: {"group": name})
