"""Decides which users, ACL rules and quota limits a release owns, and in which order they go. No I/O.

Each function compares three sets of entries: those in the release's record, those that its values want, and
those that the cluster has. A role counts as its rules, so one that two roles share stays with either.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from typing import Any, NamedTuple

from streamctl.commands.acl.roles import role_acls, schemas_needed_by
from streamkeep import Acl, Quota
from streamkeep_chart.plan import ACL_RESOURCES, Plan

QUOTA_LIMITS = {
    "produce": "produce_bytes_per_s",
    "fetch": "fetch_bytes_per_s",
    "requests": "requests_per_s",
    "connections": "connections",
}
"""The SDK's name for each limit in the values."""
RULES_PER_REQUEST = 1_000
MAX_NAMES = 20


class Login(NamedTuple):
    """A user with a password."""

    name: str

    def __str__(self) -> str:
        return f"user {self.name}"


class Limit(NamedTuple):
    """One limit of a quota, whatever its value. `name` is a key of QUOTA_LIMITS."""

    principal: str
    client_id: str
    name: str

    def __str__(self) -> str:
        client = f"client id {self.client_id!r}" if self.client_id else ""
        return f"{self.name} quota of {' with '.join(filter(None, (self.principal, client)))}"


Entry = Login | Acl | Limit
Step = Login | list[Acl] | Limit
"""What one request removes."""


def wanted_by(plan: Plan) -> set[Entry]:
    limits = (
        Limit(quota.get("principal", ""), quota.get("clientId", ""), name)
        for quota in plan.quotas
        for name in QUOTA_LIMITS.keys() & quota.keys()
    )
    rules = (rule for acl in plan.acls for rule in rules_of(acl))
    return {*(Login(each.name) for each in plan.all_users), *rules, *limits}


def rules_of(acl: Mapping[str, Any]) -> list[Acl]:
    """Return the rules that `streamctl acl add` makes of an item of `acls`."""
    names = {kind: acl.get(key, []) for key, kind in ACL_RESOURCES.items()}
    names["cluster"] = [""] if acl.get("cluster") else []
    principal, prefix, host = acl["principal"], acl.get("prefix", False), acl.get("host", "*")
    if "role" in acl:
        try:
            return role_acls(acl["role"], principal, names, prefix=prefix, host=host)
        except ValueError:  # The command fails alike, which reports the mistake and stops pruning.
            return []
    return [
        Acl(principal, operation, kind, name, prefix and kind != "cluster", acl.get("deny", False), host)
        for kind in names
        for name in names[kind]
        for operation in acl["operations"]
    ]


def entries_of(users: Iterable[str], rules: Iterable[Acl], quotas: Iterable[Quota]) -> set[Entry]:
    """Return the entries that a cluster's lists amount to."""
    limits = (
        Limit(quota.principal, quota.client_id, name)
        for quota in quotas
        for name, field in QUOTA_LIMITS.items()
        if getattr(quota, field)
    )
    return {*map(Login, users), *rules, *limits}


def owned(recorded: Set[Entry], wanted: Set[Entry], actual: Set[Entry], proven: Set[Login]) -> set[Entry]:
    """Return the next record: all that is wanted, and what was recorded for as long as it exists.

    A user who exists already is taken over only if its password has `proven` it to be the listed one.
    Otherwise, correcting a clash of names in the values would delete somebody else's user.
    """
    strangers = {each for each in actual if isinstance(each, Login)} - proven
    return {*(wanted - strangers), *(recorded & actual)}


def with_own_password(
    recorded: Set[Entry], passwords: Mapping[str, str], actual: Mapping[str, str]
) -> set[str]:
    """Return the recorded users whose password nobody has changed by hand. Both mappings have passwords' ids.

    Only these follow their secrets. For another, the secret may hold the very password that was revoked.
    """
    return {
        name for name, now in actual.items() if Login(name) in recorded and passwords.get(name, now) == now
    }


def leftovers(recorded: Set[Entry], wanted: Set[Entry], actual: Set[Entry], admin: str) -> list[Entry]:
    """Return what is to be removed: users, then rules, then limits.

    Rules that deny are never among them, because removing one widens access. Nor are the rules that allow
    `admin`, the job's own principal, or the right to read the schemas of a topic that a rule added by hand
    allows, which `streamctl acl remove --role` keeps too.
    """
    found = (recorded & actual) - wanted
    needed = schemas_needed_by(each for each in actual - recorded - wanted if isinstance(each, Acl))
    spared = {each for each in found if isinstance(each, Acl) and (each.deny or each.principal == admin)}
    return sorted(found - spared - needed, key=lambda each: ((Login, Acl, Limit).index(type(each)), each))


def steps(ordered: Iterable[Entry]) -> list[Step]:
    """Return the requests that remove these entries."""
    found: list[Step] = []
    for entry in ordered:
        last = found[-1] if found else None
        if not isinstance(entry, Acl):
            found.append(entry)
        elif isinstance(last, list) and len(last) < RULES_PER_REQUEST:
            last.append(entry)
        else:
            found.append([entry])
    return found


def report(
    left: Collection[Entry], recorded: Set[Entry], wanted: Set[Entry], actual: Set[Entry]
) -> Iterator[str]:
    """Yield the lines that name the leftovers. They are the same whether or not the job goes on to prune."""
    yield "Left over from earlier values:" if left else "Nothing that is recorded needs to be removed."
    yield from (f"  {each}" for each in left)
    for each in sorted((actual & recorded) - wanted - set(left), key=str):
        if isinstance(each, Acl) and each.deny:
            yield f"Keeping `{each}`, whose removal may widen access. Use `streamctl acl remove --deny`."
        else:
            yield f"Keeping `{each}`, which the job itself or a rule that was added by hand needs."
    yield from _unrecorded(actual - recorded)


def _unrecorded(entries: Set[Entry]) -> Iterator[str]:
    """The job cannot tell what was added by hand from what left the values before there was a record."""
    for what, noun, names in (
        ("the users", "user", {it.name for it in entries if isinstance(it, Login)}),
        ("ACL rules of", "acl", {it.principal for it in entries if isinstance(it, Acl)}),
        ("quotas of", "quota", {it.principal or it.client_id for it in entries if isinstance(it, Limit)}),
    ):
        if names:
            more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
            shown = ", ".join(sorted(names)[:MAX_NAMES])
            yield f"Not recorded, so never removed: {what} {shown}{more}. See `streamctl {noun} list`."
