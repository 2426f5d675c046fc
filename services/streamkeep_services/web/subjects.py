"""Applies the cluster's ACLs to the subjects of a schema registry, which the cluster does not serve."""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep._topics.denials import decision_on
from streamkeep.admin.admin import ClusterAdmin
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, SUBJECT
from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest
from streamkeep_services.web.visitors import Identity


async def is_super_user(client: Client, principal: str) -> bool:
    request = CheckAccessRequest(principal=principal, operation=DESCRIBE, resource_type=CLUSTER)
    decision = await decision_on(client, request)
    return decision.allowed and not decision.HasField("acl")


async def subject_rules(client: Client) -> Authorizer:
    """Return the rules to evaluate here, since a list of subjects needs a decision for each."""
    rules = await ClusterAdmin(client).list_acls()
    return Authorizer.of(each for each in rules if each.resource_type in (SUBJECT, CLUSTER))


def allows(rules: Authorizer, who: Identity, address: str, operation: str, subject: str) -> bool:
    """The empty subject stands for the whole registry, which the rules on the cluster govern."""
    kind = SUBJECT if subject else CLUSTER
    return rules.decide(who.principal, address, operation, kind, subject, who.groups).allowed
