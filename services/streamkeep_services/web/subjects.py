"""Applies the cluster's ACLs to the subjects of a schema registry, which the cluster does not serve."""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep.admin.admin import ClusterAdmin
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, SUBJECT
from streamkeep_common.errors import from_proto
from streamkeep_common.image.access import Acl
from streamkeep_common.methods import CHECK_ACCESS
from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest, CheckAccessResponse
from streamkeep_services.web.visitors import Identity


async def is_super_user(client: Client, principal: str) -> bool:
    """Unlike `Admin.check_access`, this logs no warnings about rules that nearly matched."""

    def check(response: CheckAccessResponse) -> None:
        if response.error.code:
            raise from_proto(response.error)

    request = CheckAccessRequest(principal=principal, operation=DESCRIBE, resource_type=CLUSTER)
    decision = await client.coordinators.ask(
        Target.ANY, CHECK_ACCESS, request, timeout_s=client.request_timeout_s, check=check
    )
    return decision.allowed and not decision.HasField("acl")


async def subject_rules(client: Client) -> Authorizer:
    """Return the rules to evaluate here, since a list of subjects needs a decision for each."""
    rules: dict[str, list[Acl]] = {}
    for each in await ClusterAdmin(client).list_acls():
        if each.resource_type in (SUBJECT, CLUSTER):
            rules.setdefault(each.principal, []).append(each)
    return Authorizer(rules)


def allows(rules: Authorizer, who: Identity, address: str, operation: str, subject: str) -> bool:
    """The empty subject stands for the whole registry, which the rules on the cluster govern."""
    kind = SUBJECT if subject else CLUSTER
    return rules.decide(who.principal, address, operation, kind, subject, who.groups).allowed
