"""Every Kafka API, in its oldest and newest version, with every role.

The expectation comes from the API's declared access rule, which is also what the guide prints.
"""

import asyncio

import pytest

from streamkeep import Acl, blocking
from streamkeep_broker.kafka.registry import ROUTES
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import HANDSHAKE_KEYS
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, OPERATIONS
from tests.support.kafka.requests import build, leaves, ordinary_values
from tests.support.kafka.secured import secured_cluster
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

PERMISSIONS = [(operation, resource) for resource, each in OPERATIONS.items() for operation in each]
ROLES = {
    "stranger": [],
    **{f"{operation}-{resource}": [(operation, resource)] for operation, resource in PERMISSIONS},
    "consumer": [("read", "group"), ("read", "topic")],
    "observer": [("describe", "group"), ("describe", "topic"), ("describe", "cluster")],
    "group-operator": [("delete", "group"), ("read", "topic")],
    "transactional-producer": [("write", "transactional-id"), ("write", "topic")],
    "copier": [("write", "transactional-id"), ("read", "group"), ("read", "topic")],
    "operator": PERMISSIONS,
}
ALSO_SUFFICIENT = {
    "CreateTopics": [("create", "cluster")],
    "InitProducerId": [("idempotent-write", "cluster")],
    "DescribeConfigs": [("describe-configs", "topic"), ("alter-configs", "topic")],
    "AlterConfigs": [("alter-configs", "topic")],
    "IncrementalAlterConfigs": [("alter-configs", "topic")],
    "ListConfigResources": [("describe-configs", "cluster"), ("alter-configs", "cluster")],
    "DescribeClientQuotas": [("describe-configs", "cluster"), ("alter-configs", "cluster")],
    "AlterClientQuotas": [("alter-configs", "cluster")],
}
"""The alternatives that an access rule mentions in its note."""
DENIALS = {code for code in ErrorCode if code.name.endswith("_AUTHORIZATION_FAILED")}
APIS = {route.api.name: route.api for route in ROUTES}
GUARDED = [route for route in ROUTES if route.api.key not in HANDSHAKE_KEYS]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("kafka")) as secured:
        secured.admin.add_acls(
            [
                Acl(f"User:{role}", operation, resource, "" if resource == CLUSTER else "*")
                for role, permissions in ROLES.items()
                for operation, resource in permissions
            ]
        )
        stars = [each for each in secured.admin.list_acls() if each.resource_type == "topic"]
        secured.admin.add_acls([each._replace(name="__", prefix=True) for each in stars])
        secured.cluster.create_topic("orders", partitions=1)
        with blocking.Producer(secured.cluster.bootstrap, tls=secured.cluster.tls) as producer:
            producer.send("orders", b"first").result()  # So the broker has also seen the ACLs.
        asyncio.run(commit_an_offset(secured))
        yield secured


async def commit_an_offset(secured):
    """Create the group `orders`. Its first FindCoordinator request also creates the offsets topic."""
    async with asyncio.timeout(DEADLINE_S), secured.connect("operator") as client:
        for name in ("FindCoordinator", "OffsetCommit"):
            while await error_codes(client, APIS[name], APIS[name].max_version, committed_offset=1) != {0}:
                await asyncio.sleep(0.05)


def with_implied(permissions):
    implying = ("read", "write", "delete", "alter")
    return {*permissions, *((DESCRIBE, each) for operation, each in permissions if operation in implying)}


def is_allowed(route, held):
    return held >= {*route.access.needs} or bool(held & {*ALSO_SUFFICIENT.get(route.api.name, ())})


def request_for(api, version, topic="orders", group="orders", **values):
    return build(api.request, version, ordinary_values(topic, group) | values)


async def error_codes(client, api, version, *names, **values):
    """Return the error codes of an ordinary request, once the group's host has loaded."""
    request = request_for(api, version, *names, **values)
    async with asyncio.timeout(DEADLINE_S):
        while True:
            response = await client.call(api, request, version)
            codes = {
                value for field, value in leaves(response) if field in ("error_code", "partition_error_code")
            }
            if api.name == "DescribeLogDirs" and version < 3 and not response.results:
                return {ErrorCode.CLUSTER_AUTHORIZATION_FAILED}  # These versions have no field for it.
            if ErrorCode.COORDINATOR_LOAD_IN_PROGRESS not in codes:
                return codes
            await asyncio.sleep(0.05)


async def state_of(secured):
    """Describe the topic and the group `orders`."""
    readers = [
        APIS[name] for name in ("Metadata", "Fetch", "DescribeConfigs", "OffsetFetch", "DescribeGroups")
    ]
    async with secured.connect("operator") as client:
        versions = {api: 12 if api.name == "Fetch" else api.max_version for api in readers}
        return [await client.call(api, request_for(api, each), each) for api, each in versions.items()]


def test_only_apis_that_reveal_nothing_or_filter_their_results_need_no_permission():
    unguarded = {route.api.name for route in GUARDED if not route.access.needs}

    assert unguarded == {"DescribeCluster", "ListGroups", "ListTransactions"}
    assert all(need in PERMISSIONS for route in ROUTES for need in route.access.needs)


@pytest.mark.parametrize("role", ROLES)
async def test_a_role_is_allowed_exactly_what_the_access_rules_say(secured, role):
    """Denied requests change nothing, and do not reveal whether their topic or group exists."""
    before, surprises, held = await state_of(secured), [], with_implied(ROLES[role])
    other_group = "orders" if (DESCRIBE, "group") in held else "missing"
    async with secured.connect(role) as client:
        for route in GUARDED:
            api, expected = route.api, is_allowed(route, held)
            for version in {api.min_version, api.max_version}:
                own = f"{role}-{api.name}-{version}"
                names = [(own, own)] if expected else [("orders", "orders"), ("missing", other_group)]
                ids = {"topic_id": before[0].topics[0].topic_id} if api.name == "Fetch" else {}
                found = [await error_codes(client, api, version, *each, **ids) for each in names]
                if found[0] != found[-1] or bool(found[0] & DENIALS) == expected:
                    surprises.append((api.name, version, "allowed" if expected else "denied", found))

    assert surprises == []
    assert await state_of(secured) == before


async def test_without_credentials_every_api_but_the_handshake_closes_the_connection(secured):
    for api in (route.api for route in GUARDED):
        async with secured.connect() as client:
            client.send(api, request_for(api, api.max_version))
            assert await client.is_closed_by_broker(), api.name
