"""Evaluates ACLs like Kafka's StandardAuthorizer.

Super users may do anything. For other users, a deny rule overrides an allow rule, and an operation that no
rule allows is denied. The rules of a user's groups count like the user's own. Unlike in Kafka, a rule that
allows on the topic `*` leaves out the cluster's own topics, unless it is one of the wide stars.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from streamkeep_common.authorization.terms import (
    ALL,
    ALTER,
    ALTER_CONFIGS,
    ANY_PRINCIPAL,
    CLUSTER,
    CREATE,
    DELETE,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    EXPORT_USERS,
    GRANTABLE_OPERATIONS,
    GROUP_PREFIX,
    MAX_RESOURCE_NAME,
    READ,
    TOPIC,
    WILDCARD,
    WRITE,
)
from streamkeep_common.image import Acl
from streamkeep_common.image.access import is_allowing_star
from streamkeep_common.topics import is_internal

MAX_CACHED = 20_000
"""The most decisions to cache. Clients choose the resource names, so the cache needs a bound."""

_DESCRIBING = (DESCRIBE, READ, WRITE, DELETE, ALTER)
_ALLOWED_BY = {
    DESCRIBE: _DESCRIBING,
    DESCRIBE_CONFIGS: (*_DESCRIBING, ALTER_CONFIGS),
    ALTER_CONFIGS: (ALTER,),
}
_DENIED_BY = {DESCRIBE_CONFIGS: (DESCRIBE,), ALTER_CONFIGS: (ALTER,)}


class Decision(NamedTuple):
    """The result of an authorization check. `acl` is the ACL that decided it, if there is one."""

    allowed: bool
    acl: Acl | None = None

    @property
    def reason(self) -> str:
        if self.acl is not None:
            return str(self.acl)
        return "super user" if self.allowed else "no rule allows it"


_SUPER_USER = Decision(allowed=True)
_NO_RULE = Decision(allowed=False)


class Authorizer:
    """Evaluates one fixed set of ACLs, keyed by principal. Create a new authorizer when they change."""

    def __init__(
        self,
        acls: Mapping[str, Collection[Acl]],
        super_users: Collection[str] = (),
        wide_stars: Collection[Acl] = (),
    ) -> None:
        self._acls = acls
        self._wide_stars = wide_stars
        self._super_users = frozenset(super_users)
        self._indexes: dict[str, _Index] = {}
        self._cache: dict[tuple[str, str, str, str, str, frozenset[str]], Decision] = {}

    @classmethod
    def of(cls, rules: Iterable[Acl], wide_stars: Collection[Acl] = ()) -> Authorizer:
        """Return an authorizer for a list of rules, without super users."""
        by_principal: dict[str, list[Acl]] = {}
        for each in rules:
            by_principal.setdefault(each.principal, []).append(each)
        return cls(by_principal, wide_stars=wide_stars)

    def decide(  # noqa: PLR0917 - the parts of the cache's key
        self,
        principal: str,
        host: str,
        operation: str,
        resource_type: str,
        name: str = "",
        groups: frozenset[str] = frozenset(),
    ) -> Decision:
        """`groups` are the principals of the caller's groups, such as `Group:oidc:sales`."""
        key = principal, host, operation, resource_type, name, groups
        decision = self._cache.get(key)
        if decision is None:
            decision = self._evaluate(*key)
            if len(self._cache) >= MAX_CACHED:
                self._cache.clear()
            if len(name) <= MAX_RESOURCE_NAME:
                self._cache[key] = decision
        return decision

    def allows_any(
        self,
        principal: str,
        host: str,
        operation: str,
        resource_type: str,
        groups: frozenset[str] = frozenset(),
    ) -> bool:
        """Return whether the operation is allowed on at least one resource of that type, existing or not."""
        # No ACL name contains a NUL, so prefix + NUL stands for names not matched by a longer ACL.
        return principal in self._super_users or any(
            self.decide(
                principal, host, operation, resource_type, acl.name + "\0" * acl.prefix, groups
            ).allowed
            for owner in self._owners(principal, groups)
            for acl in self._acls.get(owner, ())
            if acl.resource_type == resource_type and not acl.deny and _covers(acl, operation)
        )

    def _evaluate(  # noqa: PLR0917 - as for `decide`
        self, principal: str, host: str, operation: str, resource_type: str, name: str, groups: frozenset[str]
    ) -> Decision:
        if principal in self._super_users:
            return _SUPER_USER
        decision = _NO_RULE
        for owner in self._owners(principal, groups):
            for acl in self._candidates(owner, resource_type, name):
                if _covers(acl, operation) and (acl.host == WILDCARD or _contains(acl.host, host)):
                    if acl.deny:
                        return Decision(allowed=False, acl=acl)
                    if not decision.allowed:
                        decision = Decision(allowed=True, acl=acl)
        if decision is _NO_RULE and operation == CREATE and resource_type == TOPIC:
            return self._evaluate(principal, host, CREATE, CLUSTER, "", groups)
        return decision

    def _owners(self, principal: str, groups: frozenset[str]) -> tuple[str, ...]:
        """Return the principals whose rules apply, in an order that makes all servers name the same rule."""
        return principal, *sorted(self._acls.keys() & groups), ANY_PRINCIPAL

    def _candidates(self, principal: str, resource_type: str, name: str) -> Iterable[Acl]:
        if principal not in self._acls:
            return ()
        if principal not in self._indexes:
            self._indexes[principal] = _Index(self._acls[principal])
        matching = self._indexes[principal].matching(resource_type, name)
        return (each for each in matching if not leaves_out(each, name, self._wide_stars))


class _Index:
    """Indexes one principal's ACLs by resource, so that a lookup need not scan them all."""

    def __init__(self, acls: Iterable[Acl]) -> None:
        self._literal: dict[tuple[str, str], list[Acl]] = {}
        self._prefixed: dict[tuple[str, str], list[Acl]] = {}
        for acl in sorted(acls):
            rules = self._prefixed if acl.prefix else self._literal
            rules.setdefault((acl.resource_type, acl.name), []).append(acl)
        self._prefix_lengths = sorted({len(name) for _, name in self._prefixed}, reverse=True)

    def matching(self, resource_type: str, name: str) -> Iterator[Acl]:
        """Yield the ACLs whose resource pattern matches this resource, most specific first."""
        yield from self._literal.get((resource_type, name), ())
        for length in self._prefix_lengths:
            yield from self._prefixed.get((resource_type, name[:length]), ())
        yield from self._literal.get((resource_type, WILDCARD), ())


def may_overlap(one: Acl, other: Acl) -> bool:
    """Return whether some request could match both rules, hosts aside. Any user may be in a group."""
    users = {each.principal for each in (one, other) if not each.principal.startswith(GROUP_PREFIX)}
    return (
        one.resource_type == other.resource_type
        and len(users - {ANY_PRINCIPAL}) <= 1
        and (covers_name(one, other.name) or covers_name(other, one.name))
        and any(
            _covers(one, each) and _covers(other, each) for each in GRANTABLE_OPERATIONS[one.resource_type]
        )
    )


def leaves_out(acl: Acl, name: str, wide_stars: Collection[Acl] = ()) -> bool:
    """Return whether the rule is a star that does not apply to this name, which is an internal topic's."""
    return is_internal(name) and is_allowing_star(acl) and acl not in wide_stars


def covers_name(acl: Acl, name: str) -> bool:
    return name.startswith(acl.name) if acl.prefix else acl.name in (name, WILDCARD)


def _covers(acl: Acl, operation: str) -> bool:
    """Return whether the ACL applies to the operation.

    Allowing read, write, delete or alter also allows describe, but denying them does not deny describe.
    Unlike in Kafka, whatever allows or denies describe or alter does the same for its config operation.
    A rule for all operations denies export-users, but does not allow it.
    """
    if acl.operation == ALL:
        return acl.deny or operation != EXPORT_USERS
    if acl.operation == operation:
        return True
    return acl.operation in (_DENIED_BY if acl.deny else _ALLOWED_BY).get(operation, ())


@lru_cache(maxsize=4_096)
def _contains(network: str, host: str) -> bool:
    try:
        return ip_address(host) in ip_network(network)
    except ValueError:  # A caller within the process has no address.
        return False
