"""Verifies the bearer tokens (JWT) of an OpenID provider."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import jwt

from streamkeep_common.seams import Clock, RpcError
from streamkeep_common.security.identity import Identity, RefusedError, principal_of
from streamkeep_common.security.jwks import Key, KeySet
from streamkeep_common.settings.security import SecuritySettings

MAX_CACHED: Final = 4_096
"""The most verified tokens to cache. Every call carries its token, so this saves verifying it each time."""

_REASONS: Final[dict[type[Exception], str]] = {
    jwt.ExpiredSignatureError: "has expired, by the server's clock",
    jwt.ImmatureSignatureError: "is not valid yet: the clocks differ by more than oidc_clock_skew_ms",
    jwt.InvalidAudienceError: "is for another audience",
    jwt.InvalidIssuerError: "is from another issuer",
}


class Tokens:
    """Token authentication for one listener."""

    def __init__(self, settings: SecuritySettings, clock: Clock) -> None:
        self._settings = settings
        self._keys = KeySet(settings, clock)
        self._verified: dict[str, Identity] = {}

    async def identify(self, token: str) -> Identity:
        """Verify a token and return its identity. Raises RefusedError or RpcError(UNAVAILABLE).

        The result is cached, so the caller must check that the identity has not expired or been revoked.
        """
        await self._keys.catch_up()
        identity = self._verified.get(token)
        if identity is None:
            identity = self._verified[token] = await self._verify(token)
            if len(self._verified) > MAX_CACHED:
                del self._verified[next(iter(self._verified))]
        return identity

    def close(self) -> None:
        self._keys.close()

    async def _verify(self, token: str) -> Identity:
        try:
            key = await self._signing_key(token)
            return self._identity(self._claims(token, key), key)
        except jwt.MissingRequiredClaimError as error:
            raise RefusedError(f"the token has no claim {error.claim!r}") from None
        except (jwt.PyJWTError, RecursionError) as error:
            raise RefusedError(f"the token {_REASONS.get(type(error), 'is malformed')}") from None

    async def _signing_key(self, token: str) -> Key:
        """Return the provider's key that signed the token. Raises RefusedError if no key did."""
        header = jwt.get_unverified_header(token)
        cached = self._keys.cached()
        if key := _find_signer(token, header, cached):
            return key
        try:
            # Reload even if the key id is known or absent: the provider may have replaced the key.
            keys = await self._keys.reloaded()
        except RpcError:
            if "kid" not in header or all(each.key_id != header["kid"] for each in cached):
                raise
            keys = cached
        if key := _find_signer(token, header, keys):
            return key
        raise RefusedError(f"the token {_why_unsigned(header, keys)}")

    def _claims(self, token: str, key: Key) -> dict[str, Any]:
        settings = self._settings
        return jwt.decode(
            token,
            key.public_key,
            algorithms=key.algorithms,
            audience=settings.oidc_audience,
            issuer=settings.oidc_issuer,
            leeway=settings.oidc_clock_skew_ms / 1_000,
            options={"require": ["exp", settings.oidc_principal_claim]},
        )

    def _identity(self, claims: dict[str, Any], key: Key) -> Identity:
        settings = self._settings
        name = claims[settings.oidc_principal_claim]
        if not isinstance(name, str) or not name:
            raise RefusedError(
                f"the token's claim {settings.oidc_principal_claim!r} must be a non-empty string, because "
                "it names the principal"
            )

        def revocation() -> str:
            is_listed = any(each.public_key == key.public_key for each in self._keys.cached())
            return "" if is_listed else "the provider has withdrawn the key that signed the token"

        expires_ms = int(claims["exp"]) * 1_000 + settings.oidc_clock_skew_ms
        return Identity(principal_of(settings.oidc_principal_prefix + name), "oidc", expires_ms, revocation)


def _named_keys(header: dict[str, Any], keys: list[Key]) -> list[Key]:
    """Return the provider's keys that may have signed the token, judging by its key id.

    A key without an id matches every token, and a token without a key id matches every key.
    """
    return [each for each in keys if "kid" not in header or each.key_id in (None, header["kid"])]


def _find_signer(token: str, header: dict[str, Any], keys: list[Key]) -> Key | None:
    for key in _named_keys(header, keys):
        if header.get("alg") in key.algorithms:
            with suppress(jwt.InvalidSignatureError):
                jwt.PyJWS().decode(token, key.public_key, key.algorithms)
                return key
    return None


def _why_unsigned(header: dict[str, Any], keys: list[Key]) -> str:
    named = _named_keys(header, keys)
    if not named:
        return "is signed with a key that the provider does not list"
    if not any(header.get("alg") in each.algorithms for each in named):
        return "is not signed with the algorithm of its key"
    return "has a wrong signature"
