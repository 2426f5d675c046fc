"""Answers whether the cluster would let a principal do something, or says what that depends on."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from ipaddress import ip_network
from typing import TYPE_CHECKING, NamedTuple

from streamkeep._topics.denials import decision_on
from streamkeep.admin.access import stored_acls
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import ANY_PRINCIPAL, EXPORT_USERS, NOT_ENFORCED, WILDCARD
from streamkeep_common.image.access import Acl, acl_from_record, wide_stars_in

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest

_RULES_NAMED = 3


class AccessAnswer(NamedTuple):
    """`allowed` is None if the answer depends on the client's address. `warnings` are the cluster's."""

    allowed: bool | None
    reason: str
    warnings: Sequence[str]

    @property
    def result(self) -> str:
        return "depends" if self.allowed is None else "allowed" if self.allowed else "denied"


async def answer_access(cluster: Cluster, attempt: CheckAccessRequest) -> AccessAnswer:
    """Return what the cluster would do. Without a host, the attempt may come from any address."""
    decision = await decision_on(cluster.client, attempt)
    answer = AccessAnswer(decision.allowed, decision.reason, list(decision.warnings))
    is_super_user = decision.allowed and not decision.HasField("acl")
    if not attempt.host and not is_super_user:
        stored = await stored_acls(cluster.client)
        answer = from_any_address(answer, attempt, list(map(acl_from_record, stored)), wide_stars_in(stored))
    # The rules decide on an export of passwords even while they decide nothing else.
    if NOT_ENFORCED in answer.warnings and attempt.operation != EXPORT_USERS:
        otherwise = answer.reason if answer.allowed is None else f"{answer.result} ({answer.reason})"
        return answer._replace(allowed=True, reason=f"ACLs are not enforced. If they were: {otherwise}")
    return answer


def from_any_address(
    general: AccessAnswer, attempt: CheckAccessRequest, rules: Collection[Acl], wide_stars: Collection[Acl]
) -> AccessAnswer:
    """Qualify the `general` answer, which only the rules for all hosts have given, by the other rules."""
    owners = {attempt.principal, *attempt.groups, ANY_PRINCIPAL}
    own = [each for each in rules if each.principal in owners]
    authorizer, groups = Authorizer.of(own, wide_stars), frozenset(attempt.groups)
    resource = attempt.operation, attempt.resource_type, attempt.name
    decisions = (authorizer.decide(attempt.principal, host, *resource, groups) for host in _borders(own))
    exceptions = sorted({each.reason for each in decisions if each.allowed != general.allowed})
    warnings = [each for each in general.warnings if not each.endswith("because no host was given")]
    if not exceptions:
        return general._replace(warnings=warnings)
    named = ", ".join(f"`{each}`" for each in exceptions[:_RULES_NAMED])
    more = f" and {len(exceptions) - _RULES_NAMED} more" if len(exceptions) > _RULES_NAMED else ""
    reason = f"the client's address decides: {named}{more}; otherwise {general.result} ({general.reason})"
    return AccessAnswer(None, reason, warnings)


def _borders(rules: Collection[Acl]) -> Iterator[str]:
    """Yield every address at which a decision can change: the first in each network, and the first after."""
    for network in map(ip_network, {each.host for each in rules} - {WILDCARD}):
        yield str(network[0])
        if int(network[-1]) < 2**network.max_prefixlen - 1:
            yield str(network[-1] + 1)
