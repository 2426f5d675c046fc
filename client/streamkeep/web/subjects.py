"""Applies the cluster's ACLs to the subjects of a schema registry, which the cluster does not serve."""

from __future__ import annotations

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.web.visitors import Identity
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, SUBJECT
from streamkeep_common.image.access import Acl


async def is_super_user(admin: ClusterAdmin, principal: str) -> bool:
    decision = await admin.check_access(principal, DESCRIBE, CLUSTER)
    return decision.allowed and decision.acl is None


async def subject_rules(admin: ClusterAdmin) -> Authorizer:
    """Return the rules to evaluate here, since a list of subjects needs a decision for each."""
    rules: dict[str, list[Acl]] = {}
    for each in await admin.list_acls():
        if each.resource_type in (SUBJECT, CLUSTER):
            rules.setdefault(each.principal, []).append(each)
    return Authorizer(rules)


def allows(rules: Authorizer, who: Identity, address: str, operation: str, subject: str) -> bool:
    """The empty subject stands for the whole registry, which the rules on the cluster govern."""
    kind = SUBJECT if subject else CLUSTER
    return rules.decide(who.principal, address, operation, kind, subject, who.groups).allowed
