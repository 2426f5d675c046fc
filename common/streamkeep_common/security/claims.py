"""Checks the claims of a token whose signature is valid, and names its user and groups.

This module performs no I/O. Its functions raise RefusedError.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from streamkeep_common.authorization.terms import GROUP_PREFIX, MAX_GROUPS_BYTES
from streamkeep_common.security.identity import RefusedError, interned, principal_of
from streamkeep_common.settings.issuers import IssuerSettings

Claims = Mapping[str, Any]


def check_required(claims: Claims, issuer: IssuerSettings) -> None:
    """Check that the issuer's required claim, if it has one, is or includes an accepted value."""
    if not issuer.required_claim:
        return
    name, accepted = issuer.requirement
    if (value := _find(claims, name)) is None:
        raise RefusedError(f"the token has no claim {name!r}")
    if set(accepted).isdisjoint(_texts(name, value)):
        raise RefusedError(
            f"the token's claim {name!r} is {value!r:.200}, which is not in {issuer.section}required_claim"
        )


def principal(claims: Claims, issuer: IssuerSettings, reserved: tuple[str, ...]) -> str:
    """Return the user's principal. Names that start with one of `reserved` belong to other issuers."""
    name = claims[issuer.principal_claim]
    if not isinstance(name, str) or not name:
        raise RefusedError(
            f"the token's claim {issuer.principal_claim!r} must be a non-empty string, because it names the "
            "principal"
        )
    name = issuer.principal_prefix + name
    if name.startswith(reserved):
        raise RefusedError(f"the name {name[:80]!r} has the principal prefix of another issuer")
    return principal_of(name)


def groups(claims: Claims, issuer: IssuerSettings, reserved: tuple[str, ...]) -> frozenset[str]:
    """Return the principals of the user's groups, apart from those that no rule for this issuer can name.

    A list that is incomplete or unreadable refuses the token, since a deny rule may name a missing group.
    """
    if not (claim := issuer.groups_claim):
        return frozenset()
    if (value := _find(claims, claim)) is None:
        # OpenID Connect Core, section 5.6.2, and Entra ID's marker for the same.
        if _find(claims, f"_claim_names.{claim}") or _find(claims, f"has{claim}"):
            raise RefusedError(
                f"the provider has left the claim {claim!r} out of the token, as it does for too many "
                "groups: let it list only the groups that are assigned to this application"
            )
        return frozenset()
    names = (issuer.principal_prefix + each for each in _texts(claim, value) if each and each.isprintable())
    found = frozenset(GROUP_PREFIX + each for each in names if not each.startswith(reserved))
    if len("\n".join(found).encode()) > MAX_GROUPS_BYTES:
        raise RefusedError(f"the names of the token's {len(found)} groups exceed {MAX_GROUPS_BYTES} bytes")
    return interned(found)


def _find(claims: Claims, path: str) -> Any:
    """Return a claim, or None. A dot is part of a name, as in `kubernetes.io`, or leads into an object."""
    if path in claims:
        return claims[path]
    nested = (
        _find(inner, path.removeprefix(f"{name}."))
        for name, inner in claims.items()
        if isinstance(inner, dict) and path.startswith(f"{name}.")
    )
    return next((each for each in nested if each is not None), None)


def _texts(name: str, value: Any) -> list[str]:
    values = value if isinstance(value, list) else [value]
    if not all(isinstance(each, str) for each in values):
        raise RefusedError(f"the token's claim {name!r} must be a string or a list of strings")
    return values
