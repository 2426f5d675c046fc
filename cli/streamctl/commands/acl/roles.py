"""Expands roles into ACL rules. A role is a TOML template, described in docs/reference/access-control.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from streamctl.errors import did_you_mean
from streamkeep_common.authorization.terms import (
    ALL,
    CLUSTER,
    MAX_RESOURCE_NAME,
    OPERATIONS,
    READ,
    SUBJECT,
    TOPIC,
    WILDCARD,
    WRITE,
)
from streamkeep_common.image.access import Acl, is_allowing_star
from streamkeep_common.settings.toml_file import read_toml
from streamkeep_common.topics import INTERNAL_PREFIX, SCHEMAS_TOPIC

_ROLES = Path(__file__).parents[2] / "data" / "roles"
BUILT_IN = {path.stem: path for path in sorted(_ROLES.glob("*.toml"))}

_FIELDS = {
    "resource": str,
    "operations": list,
    "name": str,
    "prefix": bool,
    "deny": bool,
    "host": str,
    "optional": bool,
    "of_topics": bool,
    "internal": bool,
}


def role_acls(
    role: str, principal: str, names: Mapping[str, Sequence[str]], *, prefix: bool, host: str
) -> list[Acl]:
    """Return the ACL rules of a built-in role or a role file. Raises ValueError.

    `names` has the user's resource names by resource type. They are used in the role's rules that do not name
    a resource themselves.
    """
    try:
        rules = _read(role)
        open_types = {rule["resource"] for rule in rules if "name" not in rule}
        if unused := sorted(kind for kind, given in names.items() if given and kind not in open_types):
            raise ValueError(f"--{unused[0]} does not apply to the chosen role; omit the option")
        return [
            acl
            for rule in rules
            for named in _expand(rule, principal, names, prefix=prefix, host=host)
            for acl in (_with_internal(named) if rule.get("internal") else [named])
        ]
    except ValueError as error:
        raise ValueError(f"role {role}: {error}") from None


def _read(role: str) -> list[dict[str, Any]]:
    try:
        document = read_toml(BUILT_IN.get(role, Path(role)))
    except FileNotFoundError:
        raise ValueError(f"the role is neither a file nor one of {', '.join(BUILT_IN)}") from None
    rules = document.pop("rule", None)
    if document or not (rules and isinstance(rules, list) and all(isinstance(each, dict) for each in rules)):
        raise ValueError("invalid role file: a valid one consists of [[rule]] tables and nothing else")
    for rule in rules:
        _check(rule)
    return rules


def _check(rule: Mapping[str, Any]) -> None:
    for key, value in rule.items():
        if key not in _FIELDS:
            raise ValueError(f"a rule has no field '{key}'{did_you_mean(key, _FIELDS)}")
        if not isinstance(value, _FIELDS[key]):
            raise ValueError(f"'{key}' must be a {_FIELDS[key].__name__}, not {value!r}")
    if rule.get("resource") not in OPERATIONS or not rule.get("operations"):
        raise ValueError(f"each rule needs 'operations' and a 'resource' out of {', '.join(OPERATIONS)}")
    if rule.get("of_topics") and (rule["resource"] != SUBJECT or "name" in rule):
        raise ValueError("'of_topics' applies only to a rule for subjects that has no name")
    if rule.get("internal") and rule["resource"] != TOPIC:
        raise ValueError("'internal' applies only to a rule for topics")


def _expand(
    rule: Mapping[str, Any], principal: str, names: Mapping[str, Sequence[str]], *, prefix: bool, host: str
) -> Iterator[Acl]:
    kind = rule["resource"]
    is_fixed = "name" in rule or kind == CLUSTER
    chosen = [rule.get("name", "")] if is_fixed else names.get(kind, ())
    is_prefix = rule.get("prefix", prefix and not is_fixed)
    if rule.get("of_topics"):
        chosen = [*chosen, *_subjects_of(names.get(TOPIC, ()), is_prefix=is_prefix)]
    if not chosen and not rule.get("optional"):
        raise ValueError(f"it needs --{kind}")
    for name in chosen:
        for operation in rule["operations"]:
            yield Acl(
                principal,
                str(operation),
                kind,
                name,
                is_prefix,
                rule.get("deny", False),
                rule.get("host", host),
            )


def _with_internal(acl: Acl) -> list[Acl]:
    """Return the rule, and if it is a star, another for the cluster's own topics, which it leaves out."""
    return [acl, acl._replace(name=INTERNAL_PREFIX, prefix=True)] if is_allowing_star(acl) else [acl]


def _subjects_of(topics: Sequence[str], *, is_prefix: bool) -> Iterator[str]:
    """Yield the names of the subjects under which serializers register the schemas of these topics."""
    for topic in topics:
        subjects = [topic] if is_prefix or topic == WILDCARD else [f"{topic}-key", f"{topic}-value"]
        yield from (each for each in subjects if len(each) <= MAX_RESOURCE_NAME)


def schemas_needed_by(rules: Iterable[Acl]) -> set[Acl]:
    """Return the rules on subjects without which these rules on topics could not be used with schemas."""
    return {
        each._replace(operation=READ, resource_type=SUBJECT, name=subject)
        for each in rules
        if each.resource_type == TOPIC and each.operation in (READ, WRITE, ALL) and not each.deny
        for subject in _subjects_of([each.name], is_prefix=each.prefix)
    }


def is_later_addition(acl: Acl) -> bool:
    """Return whether a role's rule is one that the role lacked in earlier releases."""
    return acl.resource_type == SUBJECT or acl.name in (SCHEMAS_TOPIC, INTERNAL_PREFIX)
