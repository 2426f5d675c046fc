"""Finds out who may read a copy of a topic's records, but not the original. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import ip_network

from streamkeep_common.authorization.terms import ALL, ANY_PRINCIPAL, READ, TOPIC, WILDCARD
from streamkeep_common.image import Acl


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


def _on_reading(topic: str, acls: Iterable[Acl]) -> list[Acl]:
    return [
        each
        for each in acls
        if each.resource_type == TOPIC and each.operation in (READ, ALL)
        if (topic.startswith(each.name) if each.prefix else each.name in (topic, WILDCARD))
    ]


def _reads(rules: Sequence[Acl], names: set[str], hosts: str) -> bool:
    """Decide for a caller in the network `hosts` to whom no rule for a narrower network applies."""
    own = (each for each in rules if each.principal == ANY_PRINCIPAL or each.principal in names)
    return {each.deny for each in own if _includes(each.host, hosts)} == {False}


def _includes(outer: str, inner: str) -> bool:
    if WILDCARD in (outer, inner):
        return outer == WILDCARD
    return all(ip_network(inner)[end] in ip_network(outer) for end in (0, -1))
