"""The outcomes of authenticating a caller: its identity, or the error that rejects it."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

MAX_NAME_CHARACTERS: Final = 500

_RESERVED: Final = ("ANONYMOUS", "*")


class RefusedError(Exception):
    """Authentication failed.

    The reason goes to the caller and into logs, so it must never quote credentials.
    """

    def __init__(self, reason: str, user: str = "") -> None:
        super().__init__(reason)
        self.user = user


@dataclass(frozen=True, slots=True)
class Identity:
    """A caller's identity and when it expires.

    `revocation` is a function that returns why the identity has been revoked, or "" if it has not.
    `groups` are the principals of a token's groups, and `prefix` is what its issuer adds to names.
    """

    principal: str
    mechanism: str
    expires_ms: float = math.inf
    revocation: Callable[[], str] = str
    groups: frozenset[str] = frozenset()
    prefix: str = ""

    def lapse(self, now_ms: int) -> str:
        """Return a message if the identity has expired or been revoked, or "" if it is still valid."""
        if now_ms >= self.expires_ms:
            return f"the {self.mechanism} credentials of {self.principal} have expired"
        return self.revocation()

    def is_same_caller(self, other: Identity) -> bool:
        return (self.principal, self.mechanism) == (other.principal, other.mechanism)


@lru_cache(4_096)
def interned(groups: frozenset[str]) -> frozenset[str]:
    """Return one object for equal sets, so that finding a cached decision need not compare their members."""
    return groups


def principal_of(name: str) -> str:
    """Return the principal `User:<name>`. Raises RefusedError if the name is malformed or reserved."""
    is_plain = name.isprintable() and name == name.strip() and 0 < len(name) <= MAX_NAME_CHARACTERS
    if not is_plain or name in _RESERVED:
        raise RefusedError(f"{name[:80]!r} is not a valid principal name")
    return f"User:{name}"
