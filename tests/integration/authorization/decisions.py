"""Prints, as JSON, what the code on the module path decides under random ACLs of release 0.3.0.

Usage: decisions.py FOLDER USERS. It runs with the code and the test support of that release too.
"""

import asyncio
import json
import random
import re
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import streamkeep_broker
from streamkeep import Tls, Token, blocking
from streamkeep_common.authorization.terms import OPERATIONS
from streamkeep_common.seams import RpcError, Status
from streamkeep_common.security.networks import client_network
from tests.integration.authorization.random_rules import attempts, random_rules
from tests.integration.authorization.rpcs import GROUP, RPCS, TRANSACTIONAL_ID, request_for
from tests.integration.authorization.test_acls import authorizer_of
from tests.integration.authorization.test_every_rpc import first_answer, routes_of
from tests.integration.security.test_kafka_access import DENIALS, GUARDED, error_codes
from tests.support.kafka.secured import secured_cluster

RELEASED = {kind: [it for it in known if not it.endswith("-configs")] for kind, known in OPERATIONS.items()}


def of_the_authorizer():
    for seed in range(100):
        decide = authorizer_of(
            random_rules(random.Random(seed), ["User:a", "User:b", "User:*"], RELEASED)
        ).decide
        yield f"authorizer {seed}", [decide(*each).reason for each in attempts(RELEASED)]


async def refusals(channel, rpc, topic_id):
    try:
        answer = await first_answer(channel, RPCS[rpc], request_for(rpc, "orders", topic_id))
    except RpcError as error:
        assert error.status in (Status.PERMISSION_DENIED, Status.INVALID_ARGUMENT), f"{rpc}: {error}"
        return [error.status.name]
    return re.findall("AUTHORIZATION_FAILED|UNKNOWN_TOPIC", str(answer))


async def of_requests(secured, user, addresses, topic_id):
    found = {}
    network = client_network(Tls(ca_file=secured.authority.ca_file), Token(secured.provider.token(user)))
    for server, address in addresses.items():
        async with AsyncExitStack() as stack:
            channel = network.dial(address)
            stack.push_async_callback(channel.close)
            for rpc in (each for each in RPCS if server in routes_of(each) and each != "Login"):
                found[f"{rpc} {server} {user}"] = await refusals(channel, rpc, topic_id)
    async with secured.connect(user) as client:
        for api in (route.api for route in GUARDED):
            own = f"orders-{user}-{api.name}"
            for kind in (2, 4) if api.name.endswith("Configs") else (2,):  # a topic, and a broker
                codes = await error_codes(client, api, api.max_version, own, own, resource_type=kind)
                found[f"{api.name} kafka {kind} {user}"] = sorted(codes & DENIALS)
    return found


def main(folder, users):
    found = dict(of_the_authorizer())
    with secured_cluster(folder) as secured:
        admin, cluster = secured.admin, secured.cluster
        for seed in range(users):
            rules = random_rules(random.Random(seed), [f"User:u{seed}"], RELEASED)
            # The release's stars covered the cluster's own topics.
            stars = [each for each in rules if (each.resource_type, each.name) == ("topic", "*")]
            admin.add_acls([*rules, *(each._replace(name="__", prefix=True) for each in stars)])
        topic_id = admin.create_topic("orders", partitions=1).topic_id
        with blocking.Producer(cluster.bootstrap, tls=cluster.tls, transactional_id=TRANSACTIONAL_ID):
            admin.alter_group_offsets(GROUP, {("orders", 0): 0}).values_or_raise()
        addresses = {"coordinator": cluster.bootstrap, "broker": admin.broker_addresses()[1]}
        for seed in range(users):
            found |= asyncio.run(of_requests(secured, f"u{seed}", addresses, topic_id))
        level = admin.describe_cluster().feature_level
    json.dump({"code": streamkeep_broker.__file__, "level": level, "decisions": found}, sys.stdout)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
