"""Verifies the bearer tokens (JWT) of OpenID providers."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import jwt

from streamkeep_common.seams import Clock, RpcError
from streamkeep_common.security import claims
from streamkeep_common.security.identity import Identity, RefusedError
from streamkeep_common.security.jwks import Key, KeySet
from streamkeep_common.settings.issuers import IssuerSettings
from streamkeep_common.settings.security import SecuritySettings

MAX_CACHED: Final = 4_096
"""The most verified tokens to cache. Every call carries its token, so this saves verifying it each time."""


class Tokens:
    """Token authentication for one listener."""

    def __init__(self, settings: SecuritySettings, clock: Clock) -> None:
        issuers = settings.all_issuers
        self._issuers = [_Issuer(each, issuers, clock) for each in issuers]
        self._verified: dict[str, tuple[_Issuer, Identity]] = {}

    async def identify(self, token: str) -> Identity:
        """Verify a token and return its identity. Raises RefusedError or RpcError(UNAVAILABLE).

        The result is cached, so the caller must check that the identity has not expired or been revoked.
        """
        issuer, identity = self._verified.get(token) or (self._issuer_of(token), None)
        await issuer.keys.catch_up()
        if identity is None:
            identity = await issuer.verify(token)
            self._verified[token] = issuer, identity
            if len(self._verified) > MAX_CACHED:
                del self._verified[next(iter(self._verified))]
        return identity

    def close(self) -> None:
        for each in self._issuers:
            each.keys.close()

    def _issuer_of(self, token: str) -> _Issuer:
        """Return the issuer that the token claims to be from. If it names none, the first will refuse it."""
        named = _unverified(token).get("iss")
        for each in self._issuers:
            if named in (None, each.settings.issuer):
                return each
        accepted = " or ".join(repr(each.settings.issuer) for each in self._issuers)
        raise RefusedError(f"the token is from another issuer: {named!r:.200}, not {accepted}")


class _Issuer:
    """Verifies the tokens of one issuer, with only that issuer's keys."""

    def __init__(self, settings: IssuerSettings, everyone: Sequence[IssuerSettings], clock: Clock) -> None:
        self.settings = settings
        self.keys = KeySet(settings, clock)
        prefixes = (each.principal_prefix for each in everyone)
        # One prefix may start with another, so a name belongs to the issuer with the longest that matches.
        self._reserved = tuple(each for each in prefixes if len(each) > len(settings.principal_prefix))

    async def verify(self, token: str) -> Identity:
        try:
            key = await self._signing_key(token)
            return self._identity(self._claims(token, key), key)
        except (jwt.PyJWTError, RecursionError) as error:
            raise RefusedError(f"the token {self._fault(token, error)}") from None

    def _fault(self, token: str, error: Exception) -> str:
        settings = self.settings
        match error:
            case jwt.MissingRequiredClaimError(claim="aud"):
                return f"has no claim 'aud': such tokens need the setting {settings.section}required_claim"
            case jwt.MissingRequiredClaimError():
                return f"has no claim {error.claim!r}"
            case jwt.ExpiredSignatureError():
                return "has expired, by the server's clock"
            case jwt.ImmatureSignatureError():
                return f"is not valid yet: the clocks differ by more than {settings.section}clock_skew_ms"
            case jwt.InvalidAudienceError():
                return (
                    f"is for another audience: {_unverified(token)['aud']!r:.200}, not {settings.audience!r}"
                )
        return "is malformed"

    async def _signing_key(self, token: str) -> Key:
        """Return the provider's key that signed the token. Raises RefusedError if no key did."""
        header = jwt.get_unverified_header(token)
        cached = self.keys.cached()
        if key := _find_signer(token, header, cached):
            return key
        try:
            # Reload even if the key id is known or absent: the provider may have replaced the key.
            keys = await self.keys.reloaded()
        except RpcError:
            if "kid" not in header or all(each.key_id != header["kid"] for each in cached):
                raise
            keys = cached
        if key := _find_signer(token, header, keys):
            return key
        raise RefusedError(f"the token {_why_unsigned(header, keys)}")

    def _claims(self, token: str, key: Key) -> dict[str, Any]:
        settings = self.settings
        return jwt.decode(
            token,
            key.public_key,
            algorithms=key.algorithms,
            audience=settings.audience,
            issuer=settings.issuer,
            leeway=settings.clock_skew_ms / 1_000,
            options={"require": ["exp", settings.principal_claim], "verify_aud": bool(settings.audience)},
        )

    def _identity(self, verified: claims.Claims, key: Key) -> Identity:
        settings = self.settings
        claims.check_required(verified, settings)

        def revocation() -> str:
            is_listed = any(each.public_key == key.public_key for each in self.keys.cached())
            return "" if is_listed else "the provider has withdrawn the key that signed the token"

        return Identity(
            claims.principal(verified, settings, self._reserved),
            "oidc",
            int(verified["exp"]) * 1_000 + settings.clock_skew_ms,
            revocation,
            claims.groups(verified, settings, self._reserved),
            settings.principal_prefix,
        )


def _unverified(token: str) -> claims.Claims:
    try:
        return jwt.decode(token, options={"verify_signature": False})
    except (jwt.PyJWTError, RecursionError):
        raise RefusedError("the token is malformed") from None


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
