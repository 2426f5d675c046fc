"""Tells beforehand that the cluster would deny something, because each denied attempt is audited."""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep.admin.admin import ClusterAdmin
from streamkeep_common.authorization.terms import ANY_PRINCIPAL, NOT_ENFORCED, READ, TOPIC, WILDCARD
from streamkeep_common.errors import raise_if_error
from streamkeep_common.methods import CHECK_ACCESS, GET_METADATA
from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest, CheckAccessResponse
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest


async def decision_on(client: Client, attempt: CheckAccessRequest) -> CheckAccessResponse:
    """Unlike `Admin.check_access`, this logs no warnings about rules that nearly matched."""
    return await client.coordinators.ask(
        Target.ANY,
        CHECK_ACCESS,
        attempt,
        timeout_s=client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )


async def is_surely_denied(client: Client, attempt: CheckAccessRequest) -> bool:
    """Return whether the attempt would be denied from any address. Needs `describe` on the cluster."""
    decision = await decision_on(client, attempt)
    if decision.allowed or NOT_ENFORCED in decision.warnings:
        return False
    # A client does not know under which address the servers see it.
    names = {attempt.principal, *attempt.groups, ANY_PRINCIPAL}
    rules = await ClusterAdmin(client).list_acls()
    return all(each.deny or each.host == WILDCARD for each in rules if each.principal in names)


async def surely_unwritable(client: Client, topics: Sequence[str]) -> list[str]:
    """Return those of the topics to which this client may not write. Asking needs no right."""
    request = GetMetadataRequest(names=topics, asks_write_access=True)
    answer = await client.coordinators.ask(
        Target.ANY, GET_METADATA, request, timeout_s=client.request_timeout_s
    )
    return list(answer.unwritable_names)


async def is_surely_unreadable(client: Client, topic: str) -> bool:
    """Return whether this client, which needs `describe` on the cluster, may not read the topic."""
    who = await ClusterAdmin(client).who_am_i()
    attempt = CheckAccessRequest(
        principal=who.principal, groups=who.groups, operation=READ, resource_type=TOPIC, name=topic
    )
    return await is_surely_denied(client, attempt)
