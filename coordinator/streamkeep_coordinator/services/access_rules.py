"""The permissions that each coordinator RPC requires, as documented in docs/reference/access-control.md."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from streamkeep_common import methods
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import (
    BROKERS_ONLY,
    COORDINATORS_ONLY,
    PROCESS_SETTINGS,
    Proceed,
    Rule,
    Rules,
    check_count,
    each_item,
    keep_visible,
    on_cluster,
    require,
    select,
    whole_call,
)
from streamkeep_common.authorization.terms import (
    ALTER,
    ALTER_CONFIGS,
    CLUSTER,
    CREATE,
    DELETE,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    EXPORT_USERS,
    GROUP,
    TOPIC,
    TRANSACTIONAL_ID,
    USER_PREFIX,
    WRITE,
)
from streamkeep_common.errors import to_proto
from streamkeep_common.mirroring import is_being_restored
from streamkeep_common.seams import UnaryMethod
from streamkeep_common.share_groups import possible_owners
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.authorization_pb2 import AlterUserRequest
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterMirrorsRequest,
    AlterMirrorsResponse,
    AlterTopicDefaultsRequest,
    BrokerInfo,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeTopicSettingsRequest,
    DescribeTopicSettingsResponse,
    DescribeTopicsRequest,
    DescribeTopicsResponse,
    GetMetadataRequest,
    GetMetadataResponse,
    ListTopicsRequest,
    ListTopicsResponse,
    NewTopic,
    TopicInfo,
)
from streamkeep_proto.v1.metadata_pb2 import MirrorRecord

# Responses to reads are filtered after the handler has run. The handler waits for the latest metadata, so the
# filter applies every ACL change that was acknowledged before the request.


async def _get_metadata(caller: Caller, request: GetMetadataRequest, proceed: Proceed) -> GetMetadataResponse:
    response: GetMetadataResponse = await proceed(request)
    if not caller.may(DESCRIBE, CLUSTER):
        _hide_load(response.brokers)
    if SCHEMAS_TOPIC in caller.policy.image().topic_ids:
        response.hides_schemas = not caller.sees_topic(SCHEMAS_TOPIC)
    if request.asks_write_access:
        response.unwritable_names.extend(each for each in request.names if not caller.may(WRITE, TOPIC, each))
    if request.all_topics:
        await keep_visible(response.topics, lambda topic: caller.sees_topic(topic.name))
        return response
    _hide_named(caller, response.topics[: len(request.names)], DESCRIBE)
    for topic in response.topics[len(request.names) :]:
        if refusal := caller.check_topic_id(DESCRIBE, topic.topic_id):
            topic.CopyFrom(TopicInfo(topic_id=topic.topic_id, error=to_proto(refusal)))
    return response


async def _list_topics(caller: Caller, request: ListTopicsRequest, proceed: Proceed) -> ListTopicsResponse:
    response: ListTopicsResponse = await proceed(request)
    await keep_visible(response.topics, lambda topic: caller.sees_topic(topic.name))
    return response


async def _describe_topics(
    caller: Caller, request: DescribeTopicsRequest, proceed: Proceed
) -> DescribeTopicsResponse:
    """Fail the whole call if the settings of a visible topic are denied.

    Clients take a topic without settings to have the defaults, and one with an error to be deleted.
    """
    response: DescribeTopicsResponse = await proceed(request)
    if request.names:
        _hide_named(caller, response.topics, DESCRIBE)
    else:
        await keep_visible(response.topics, lambda topic: caller.sees_topic(topic.name))
    described = (topic.name for topic in response.topics if not topic.error.code)
    if denied := await select(described, lambda name: not caller.may(DESCRIBE_CONFIGS, TOPIC, name)):
        require(caller.check(DESCRIBE_CONFIGS, TOPIC, denied[0]))
    return response


async def _describe_topic_settings(
    caller: Caller, request: DescribeTopicSettingsRequest, proceed: Proceed
) -> DescribeTopicSettingsResponse:
    """Hide the settings of topics that the caller may not describe.

    A request that names no topic needs no check, because it returns only the default settings.
    """
    response: DescribeTopicSettingsResponse = await proceed(request)
    if request.names:
        _hide_named(caller, response.topics, DESCRIBE_CONFIGS)
    return response


async def _describe_cluster(
    caller: Caller, request: DescribeClusterRequest, proceed: Proceed
) -> DescribeClusterResponse:
    response: DescribeClusterResponse = await proceed(request)
    if not caller.may(DESCRIBE, CLUSTER):
        _hide_load(response.brokers)
        response.ClearField("doubts")
        for broker in response.brokers:
            broker.ClearField("disks")
            if broker.HasField("set_aside"):
                broker.set_aside.ClearField("reason")
        topics = await select(
            caller.policy.image().topics.values(), lambda topic: caller.sees_topic(topic.name)
        )
        leaders = [partition.leader for topic in topics for partition in topic.partitions]
        response.topics, response.partitions, response.offline_partitions = (
            len(topics),
            len(leaders),
            leaders.count(0),
        )
    return response


def _hide_named(caller: Caller, topics: Iterable[Any], operation: str) -> None:
    for topic in topics:
        if refusal := caller.check_topic(operation, topic.name):
            topic.CopyFrom(type(topic)(name=topic.name, error=to_proto(refusal)))


def _hide_load(brokers: Iterable[BrokerInfo]) -> None:
    """Clear the brokers' replica and leader counts, which include topics that the caller may not see."""
    for broker in brokers:
        broker.replicas = broker.leaders = 0


def _check_alter_user(caller: Caller, request: AlterUserRequest) -> Refusal:
    """Authorize a change to a user. Only a super user may change a super user.

    Anyone else could otherwise set a super user's password and then log in as that user.
    """
    if refusal := caller.check(ALTER, CLUSTER):
        return refusal
    if USER_PREFIX + request.user.name in caller.policy.super_users and not caller.is_super_user:
        return caller.refuse("only a super user may change a super user")
    return None


def _check_initialize(caller: Caller, _request: object) -> Refusal:
    """Authorize a request to create a cluster.

    Coordinators are always allowed, because they forward such requests to each other.
    """
    return None if caller.info.is_coordinator else caller.check(ALTER, CLUSTER)


async def _alter_mirrors(caller: Caller, request: AlterMirrorsRequest, proceed: Proceed) -> Any:
    """Authorize a change to the mirroring state of topics, which needs `alter` on each of them.

    One denied topic fails the whole request, because the change is atomic.
    """
    check_count(len(request.changes))
    for change in request.changes:
        if refusal := caller.check_topic_id(ALTER, change.topic_id):
            return AlterMirrorsResponse(error=to_proto(refusal))
    return await proceed(request)


async def _alter_topic_defaults(caller: Caller, request: AlterTopicDefaultsRequest, proceed: Proceed) -> Any:
    response = await on_cluster(ALTER_CONFIGS)(caller, request, proceed)
    for risk in response.risks:
        risk.topics[:] = [name for name in risk.topics if caller.sees_topic(name)]
    return response


def _alter_topics(method: UnaryMethod[Any, Any], operation: str) -> Rule:
    checks = {"topics": lambda caller, topic: caller.check_topic(operation, topic.name)}
    return Rule(each_item(method, checks, "outcomes", lambda topic: {"name": topic.name}), audited=True)


def _check_create(caller: Caller, topic: NewTopic) -> Refusal:
    """A restore must learn before it creates a topic that it could not fill it."""
    is_restored = is_being_restored(MirrorRecord(state=topic.mirror.state, link=topic.mirror.link))
    needed = (CREATE, WRITE, ALTER) if is_restored else (CREATE,)
    return next(filter(None, (caller.check(each, TOPIC, topic.name) for each in needed)), None)


def _check_group_host(caller: Caller, name: str) -> Refusal:
    """Authorize finding the host of a group, of its configs, or of a share group's queue."""
    if caller.may(DESCRIBE_CONFIGS, GROUP, name) or any(
        caller.may(DESCRIBE, GROUP, each) for each in possible_owners(name)
    ):
        return None
    return caller.check(DESCRIBE, GROUP, name)


_create_topics = each_item(
    methods.CREATE_TOPICS,
    {"topics": _check_create},
    "outcomes",
    lambda topic: {"name": topic.name},
)
_delete_topics = each_item(
    methods.DELETE_TOPICS,
    {
        "names": lambda caller, name: caller.check_topic(DELETE, name),
        "topic_ids": lambda caller, topic_id: caller.check_topic_id(DELETE, topic_id),
    },
    "outcomes",
    lambda topic: {"name": topic} if isinstance(topic, str) else {},
)
_find_group_hosts = each_item(
    methods.FIND_GROUP_HOSTS,
    {"groups": _check_group_host},
    "hosts",
    lambda name: {"group": name},
)
_find_transaction_hosts = each_item(
    methods.FIND_TRANSACTION_HOSTS,
    {"transactional_ids": lambda caller, name: caller.check(DESCRIBE, TRANSACTIONAL_ID, name)},
    "hosts",
    lambda name: {"transactional_id": name},
)
_ALTER_CLUSTER = Rule(on_cluster(ALTER), audited=True)
_DESCRIBE_CLUSTER = Rule(on_cluster(DESCRIBE))

COORDINATOR_RULES: Rules = {
    methods.GET_METADATA: Rule(_get_metadata),
    methods.LIST_TOPICS: Rule(_list_topics),
    methods.DESCRIBE_TOPICS: Rule(_describe_topics),
    methods.DESCRIBE_TOPIC_SETTINGS: Rule(_describe_topic_settings),
    methods.DESCRIBE_CLUSTER: Rule(_describe_cluster),
    methods.CREATE_TOPICS: Rule(_create_topics, audited=True),
    methods.DELETE_TOPICS: Rule(_delete_topics, audited=True),
    methods.ADD_PARTITIONS: _alter_topics(methods.ADD_PARTITIONS, ALTER),
    methods.ALTER_TOPIC_SETTINGS: _alter_topics(methods.ALTER_TOPIC_SETTINGS, ALTER_CONFIGS),
    methods.ALTER_TOPIC_DEFAULTS: Rule(_alter_topic_defaults, audited=True),
    methods.ALTER_MIRRORS: Rule(_alter_mirrors, audited=True),
    methods.FIND_GROUP_HOSTS: Rule(_find_group_hosts),
    methods.FIND_TRANSACTION_HOSTS: Rule(_find_transaction_hosts),
    methods.DESCRIBE_FEATURES: _DESCRIBE_CLUSTER,
    methods.DESCRIBE_QUORUM: _DESCRIBE_CLUSTER,
    methods.DESCRIBE_PROCESS_SETTINGS: PROCESS_SETTINGS,
    methods.LIST_USERS: _DESCRIBE_CLUSTER,
    methods.LIST_ACLS: _DESCRIBE_CLUSTER,
    methods.LIST_QUOTAS: Rule(on_cluster(DESCRIBE_CONFIGS)),
    methods.CHECK_ACCESS: _DESCRIBE_CLUSTER,
    methods.DESCRIBE_TIER: _DESCRIBE_CLUSTER,
    methods.ENABLE_TIER: _ALTER_CLUSTER,
    methods.LEASE_BACKUP: _ALTER_CLUSTER,
    methods.SET_PREDECESSORS: _ALTER_CLUSTER,
    methods.UPGRADE_FEATURES: _ALTER_CLUSTER,
    methods.REASSIGN_PARTITIONS: _ALTER_CLUSTER,
    methods.ELECT_LEADERS: _ALTER_CLUSTER,
    methods.ALTER_SET_ASIDE: _ALTER_CLUSTER,
    methods.DRAIN_BROKER: _ALTER_CLUSTER,
    methods.REMOVE_BROKER: _ALTER_CLUSTER,
    methods.ADD_COORDINATOR: _ALTER_CLUSTER,
    methods.REMOVE_COORDINATOR: _ALTER_CLUSTER,
    methods.TRANSFER_LEADERSHIP: _ALTER_CLUSTER,
    methods.ALTER_ACLS: _ALTER_CLUSTER,
    methods.ALTER_QUOTA: Rule(on_cluster(ALTER_CONFIGS), audited=True),
    methods.ALTER_USER: Rule(whole_call(_check_alter_user), audited=True),
    methods.EXPORT_USERS: Rule(on_cluster(EXPORT_USERS), audited=True, always_checked=True),
    methods.IMPORT_USERS: _ALTER_CLUSTER,
    methods.INITIALIZE_CLUSTER: Rule(whole_call(_check_initialize), audited=True, between_servers=True),
    methods.WATCH: BROKERS_ONLY,
    methods.SESSION: BROKERS_ONLY,
    methods.PROBE_COORDINATOR: BROKERS_ONLY,
    methods.ALLOCATE_PRODUCER_IDS: BROKERS_ONLY,
    methods.ALTER_PARTITIONS: BROKERS_ONLY,
    methods.REPORT_REPLICAS: BROKERS_ONLY,
    methods.ALTER_TIERS: BROKERS_ONLY,
    methods.EXCHANGE: COORDINATORS_ONLY,
    methods.INSTALL_SNAPSHOT: COORDINATORS_ONLY,
    methods.PROBE: COORDINATORS_ONLY,
}
