"""Finds out who gains access when records are copied, or a rule that denies is removed. Performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from ipaddress import ip_network

from streamkeep_common.authorization.authorizer import Authorizer, covers_name, leaves_out, may_overlap
from streamkeep_common.authorization.terms import (
    ALL,
    ANY_PRINCIPAL,
    CLUSTER,
    CREATE,
    GRANTABLE_OPERATIONS,
    GROUP_PREFIX,
    READ,
    TOPIC,
    WILDCARD,
    WRITE,
)
from streamkeep_common.image import Acl
from streamkeep_common.topics import INTERNAL_PREFIX

RULES_NAMED = 3


def new_readers(original: str, its_acls: Iterable[Acl], copy: str, acls: Iterable[Acl]) -> list[str]:
    """Return the principals that `acls` let read the topic `copy`, although `its_acls` keep them from
    `original`. Any user may be in any group, so a group is named if only the original is denied to it.
    """
    before, after = _on_reading(original, its_acls), _on_reading(copy, acls)
    denials, found = [each for each in before if each.deny], set()

    def gains(*rules: Acl) -> bool:
        """Return whether a caller to whom all of these rules apply gains access."""
        names = {each.principal for each in rules} - {ANY_PRINCIPAL}
        return sum(each.startswith("User:") for each in names) <= 1 and any(
            _reads(after, names, each.host) and not _reads(before, names, each.host) for each in rules
        )

    for grant in (each for each in after if not each.deny):
        if gains(grant):
            found.add(grant.principal)
        else:
            found.update(
                grant.principal if each.principal == ANY_PRINCIPAL else each.principal
                for each in denials
                if gains(grant, each)
            )
    return sorted(found)


def unblocked_by(denial: Acl, staying: Collection[Acl]) -> list[Acl]:
    """Return the rules among `staying` that allow something which only the removed `denial` has prevented."""
    denials = [each for each in staying if each.deny]
    return sorted(each for each in staying if not each.deny and _is_unblocked(each, denial, denials))


def _is_unblocked(grant: Acl, removed: Acl, denials: Sequence[Acl]) -> bool:
    """Try the most general request that both rules match. If another rule denies it, it denies them all."""
    reach = grant
    if (grant.resource_type, removed.resource_type) == (CLUSTER, TOPIC) and grant.operation in (CREATE, ALL):
        reach = grant._replace(operation=CREATE, resource_type=TOPIC, name=WILDCARD)
    outer, inner = (grant, removed) if _includes(grant.host, removed.host) else (removed, grant)
    if not (may_overlap(reach, removed) and _includes(outer.host, inner.host)):
        return False
    principals = {grant.principal, removed.principal} - {ANY_PRINCIPAL}
    groups = frozenset(each for each in principals if each.startswith(GROUP_PREFIX))
    # No rule has a NUL, so a name with one stands for all that no narrower rule matches.
    user = min(principals - groups, default="User:\0")
    name = _narrowest_name(reach, removed)
    others = [each for each in denials if _includes(each.host, inner.host)]
    before, after = _from_any_host([grant, removed, *others]), _from_any_host([grant, *others])
    attempts = [
        (user, "", it, removed.resource_type, name, groups)
        for it in GRANTABLE_OPERATIONS[removed.resource_type]
    ]
    return any(after.decide(*each).allowed and not before.decide(*each).allowed for each in attempts)


def _narrowest_name(*rules: Acl) -> str:
    literal = [each.name for each in rules if not each.prefix and each.name != WILDCARD]
    return (
        literal[0]
        if literal
        else max((each.name for each in rules if each.prefix), key=len, default="") + "\0"
    )


def _from_any_host(rules: Iterable[Acl]) -> Authorizer:
    """Any star may be a wide one, and a needless warning is better than a missing one."""
    anywhere = [each._replace(host=WILDCARD) for each in rules]
    return Authorizer.of(anywhere, wide_stars=anywhere)


def stars_writing_internal(rules: Sequence[Acl], wide_stars: Collection[Acl]) -> list[Acl]:
    """Return the wide stars that let their principals write the cluster's own topics, unless another rule
    decides that anyway, by allowing or denying it for all of those topics.
    """
    any_internal = INTERNAL_PREFIX + "\0"
    deciding = [
        each
        for each in rules
        if each.resource_type == TOPIC and each.operation in (WRITE, ALL)
        if covers_name(each, any_internal) and not leaves_out(each, any_internal)
    ]

    def is_decided(star: Acl) -> bool:
        own = (each for each in deciding if each.principal in (star.principal, ANY_PRINCIPAL))
        return any(_includes(each.host, star.host) for each in own)

    return sorted(each for each in wide_stars if each.operation in (WRITE, ALL) and not is_decided(each))


def widening_warnings(removed: Iterable[Acl], staying: Collection[Acl]) -> list[str]:
    """Return a sentence for each removed rule that has kept the remaining ones from allowing something."""
    return [
        f"removing `{denial}` widens access, because of {_listed(grants)}"
        for denial in removed
        if denial.deny and (grants := unblocked_by(denial, staying))
    ]


def _listed(rules: Sequence[Acl]) -> str:
    more = f" and {len(rules) - RULES_NAMED} more" if len(rules) > RULES_NAMED else ""
    return ", ".join(f"`{each}`" for each in rules[:RULES_NAMED]) + more


def _on_reading(topic: str, acls: Iterable[Acl]) -> list[Acl]:
    return [
        each
        for each in acls
        if each.resource_type == TOPIC and each.operation in (READ, ALL)
        if covers_name(each, topic) and not leaves_out(each, topic)
    ]


def _reads(rules: Sequence[Acl], names: set[str], hosts: str) -> bool:
    """Decide for a caller in the network `hosts` to whom no rule for a narrower network applies."""
    own = (each for each in rules if each.principal == ANY_PRINCIPAL or each.principal in names)
    return {each.deny for each in own if _includes(each.host, hosts)} == {False}


def _includes(outer: str, inner: str) -> bool:
    if WILDCARD in (outer, inner):
        return outer == WILDCARD
    return all(ip_network(inner)[end] in ip_network(outer) for end in (0, -1))
