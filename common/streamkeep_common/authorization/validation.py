"""Validates ACLs, quotas and users.

Invalid input is rejected, never corrected. A wrongly corrected deny rule might never match, and would leave
access open.

Every check raises ValueError, which says what is wrong.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from ipaddress import IPv6Address, ip_network

from streamkeep_common.authorization.terms import (
    ALL,
    ANY_PRINCIPAL,
    CLUSTER,
    GRANTABLE_OPERATIONS,
    GROUP_PREFIX,
    MAX_GROUPS_BYTES,
    MAX_PRINCIPAL,
    MAX_RESOURCE_NAME,
    OPERATIONS,
    TOPIC,
    USER_PREFIX,
    WILDCARD,
)
from streamkeep_common.image import Acl, ScramVerifier

MAX_QUOTA_LIMIT = 1 << 50

_USER_NAME = re.compile(r"[A-Za-z0-9._@+-]{1,128}")
_TOPIC_NAME = re.compile(r"[A-Za-z0-9._-]+|\*")


def check_acl(acl: Acl) -> None:
    check_principal(acl.principal)
    _check_choice("the resource type", acl.resource_type, OPERATIONS)
    _check_choice(
        f"an operation on a {acl.resource_type}",
        acl.operation,
        (*GRANTABLE_OPERATIONS[acl.resource_type], ALL),
    )
    if acl.resource_type != CLUSTER:
        _check_resource_name(acl)
    elif acl.name or acl.prefix:
        raise ValueError("an ACL on the cluster must not have a resource name or a prefix")
    if acl.host != WILDCARD:
        _check_host(acl.host)


def check_attempt(
    principal: str, host: str, operation: str, resource_type: str, name: str, *, groups: Collection[str] = ()
) -> None:
    """Validate a query that asks whether the ACLs would allow an operation. The host may be empty."""
    check_acl(Acl(principal, operation, resource_type, name, host=host or WILDCARD))
    if operation == ALL or "/" in host:
        raise ValueError("an access check needs exactly one operation and one IP address")
    if sum(map(len, groups)) > MAX_GROUPS_BYTES:
        raise ValueError(f"the names of the groups must not exceed {MAX_GROUPS_BYTES} characters in all")
    for group in groups:
        if not group.startswith(GROUP_PREFIX):
            raise ValueError(f"the group {group[:80]!r} must start with '{GROUP_PREFIX}'")
        check_principal(group)


def check_principal(principal: str) -> None:
    _check_text("the principal", principal, MAX_PRINCIPAL)
    kind = GROUP_PREFIX if principal.lower().startswith(GROUP_PREFIX.lower()) else USER_PREFIX
    if not principal.startswith(kind):
        meant = kind + re.sub(f"(?i)^{kind}", "", principal)
        raise ValueError(f"the principal {principal!r} must start with '{kind}'; did you mean {meant!r}?")
    _check_text("the principal's name", principal.removeprefix(kind), MAX_PRINCIPAL)
    if principal != ANY_PRINCIPAL and principal.endswith(WILDCARD):
        raise ValueError(
            f"the principal {principal!r} must not end with a wildcard: name one principal, or use "
            f"'{ANY_PRINCIPAL}' for all"
        )


def check_quota_entity(principal: str, client_id: str) -> None:
    if not (principal or client_id):
        raise ValueError("a quota needs a principal, a client id or both")
    if principal:
        check_principal(principal)
    if principal.startswith(GROUP_PREFIX):
        raise ValueError(f"a quota cannot name the group {principal!r}: name a user, or '{ANY_PRINCIPAL}'")
    if client_id:
        _check_text("the client id", client_id, MAX_RESOURCE_NAME)


def check_user_name(name: str) -> None:
    if not _USER_NAME.fullmatch(name):
        raise ValueError(
            f"a user name must be 1 to 128 ASCII letters, digits and . _ @ + -, not {name[:140]!r}"
        )
    if name == "ANONYMOUS":
        raise ValueError("the name ANONYMOUS is reserved for callers without credentials")


def check_verifier(verifier: ScramVerifier, key_bytes: int = 32, min_salt_bytes: int = 16) -> None:
    if not (
        min_salt_bytes <= len(verifier.salt) <= 64
        and 4_096 <= verifier.iterations <= 100_000
        and len(verifier.stored_key) == len(verifier.server_key) == key_bytes
    ):
        raise ValueError(
            f"SCRAM credentials must have {min_salt_bytes} to 64 bytes of salt, 4096 to 100000 iterations "
            f"and keys of {key_bytes} bytes"
        )
    if verifier.sha512 is not None:
        check_verifier(verifier.sha512, key_bytes=64)


def _check_resource_name(acl: Acl) -> None:
    _check_text(f"the {acl.resource_type} name", acl.name, MAX_RESOURCE_NAME)
    if acl.name.endswith(WILDCARD) and (acl.prefix or acl.name != WILDCARD):
        raise ValueError(
            f"{acl.name!r} is not a pattern: use a prefix rule without '*', or the literal name '*'"
        )
    if acl.resource_type == TOPIC and not _TOPIC_NAME.fullmatch(acl.name):
        raise ValueError(f"no topic can match {acl.name!r}: topic names have only letters, digits and . _ -")


def _check_host(host: str) -> None:
    """Raise ValueError unless the host is an IP address or network in canonical notation.

    Only one spelling is accepted, so that the text that added an ACL also removes it.
    """
    _check_text("the host", host, 64)
    try:
        network = ip_network(host, strict=False)
    except ValueError:
        raise ValueError(
            f"the host {host!r} is not an IP address, a network such as 10.0.0.0/8, or '*'"
        ) from None
    address = network.network_address
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        raise ValueError(f"write the host {host!r} in IPv4 notation")
    canonical = str(address if network.num_addresses == 1 else network)
    if host != canonical:
        raise ValueError(f"write the host {host!r} as {canonical!r}")


def _check_text(what: str, text: str, max_length: int) -> None:
    if not 1 <= len(text) <= max_length:
        raise ValueError(f"{what} must have 1 to {max_length} characters, not {len(text)}")
    if text != text.strip():
        raise ValueError(f"{what} {text!r} has leading or trailing whitespace")
    if not text.isprintable():
        raise ValueError(f"{what} {text!r} contains an invisible character")


def _check_choice(what: str, text: str, choices: Collection[str]) -> None:
    if text not in choices:
        meant = text[:40].strip().lower().replace("_", "-")
        hint = f"; did you mean {meant!r}?" if meant in choices else ""
        raise ValueError(f"{what} must be one of {', '.join(choices)}, not {text[:40]!r}{hint}")
