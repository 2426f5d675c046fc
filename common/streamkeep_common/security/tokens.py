"""Verifies the bearer tokens (JWT) of an OpenID provider."""

from __future__ import annotations

from typing import Any, Final

import jwt

from streamkeep_common.seams import Clock
from streamkeep_common.security.identity import Identity, RefusedError, principal_of
from streamkeep_common.security.jwks import KeySet
from streamkeep_common.settings.security import SecuritySettings

MAX_CACHED: Final = 4_096
"""Every call carries its token; the signature is checked only for the first."""

_REASONS: Final[dict[type[Exception], str]] = {
    jwt.ExpiredSignatureError: "has expired, by the server's clock",
    jwt.ImmatureSignatureError: "is not valid yet: the clocks differ by more than oidc_clock_skew_ms",
    jwt.InvalidAudienceError: "is for another audience",
    jwt.InvalidIssuerError: "is from another issuer",
    jwt.InvalidSignatureError: "has a wrong signature",
    jwt.InvalidAlgorithmError: "is not signed with the algorithm of its key",
}


class Tokens:
    """Those of one listener."""

    def __init__(self, settings: SecuritySettings, clock: Clock) -> None:
        self._settings = settings
        self._keys = KeySet(settings, clock)
        self._verified: dict[str, Identity] = {}

    async def identify(self, token: str) -> Identity:
        """The identity may have lapsed since it was cached. Raises RefusedError, or RpcError(UNAVAILABLE)."""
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
            key = await self._keys.find(jwt.get_unverified_header(token).get("kid"))
            if key is None:
                raise RefusedError("the token is signed with a key that the provider does not list")
            return self._identity(self._claims(token, key), key)
        except jwt.MissingRequiredClaimError as error:
            raise RefusedError(f"the token has no claim {error.claim!r}") from None
        except (jwt.PyJWTError, RecursionError) as error:
            raise RefusedError(f"the token {_REASONS.get(type(error), 'is malformed')}") from None

    def _claims(self, token: str, key: jwt.PyJWK) -> dict[str, Any]:
        settings = self._settings
        return jwt.decode(
            token,
            key,
            algorithms=[key.algorithm_name],
            audience=settings.oidc_audience,
            issuer=settings.oidc_issuer,
            leeway=settings.oidc_clock_skew_ms / 1_000,
            options={"require": ["exp", settings.oidc_principal_claim]},
        )

    def _identity(self, claims: dict[str, Any], key: jwt.PyJWK) -> Identity:
        settings = self._settings
        name = claims[settings.oidc_principal_claim]
        if not isinstance(name, str) or not name:
            raise RefusedError(f"the token's claim {settings.oidc_principal_claim!r} is not a name")

        def revocation() -> str:
            listed = self._keys.cached(key.key_id)
            is_listed = listed is not None and listed.key == key.key
            return "" if is_listed else "the provider has withdrawn the key that signed the token"

        expires_ms = int(claims["exp"]) * 1_000 + settings.oidc_clock_skew_ms
        return Identity(principal_of(settings.oidc_principal_prefix + name), "oidc", expires_ms, revocation)
