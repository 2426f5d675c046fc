"""Caches the public keys of an OpenID provider. If reloading them fails, the cached keys stay in use."""

from __future__ import annotations

import asyncio
import http.client
import json
import logging
import math
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import jwt

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Clock, RpcError, Status
from streamkeep_common.seams.tls.building import tls_context
from streamkeep_common.security.credentials import read_token_file
from streamkeep_common.settings.issuers import HTTPS_URL, IssuerSettings
from streamkeep_common.tasks import start_task

FETCH_TIMEOUT_S: Final = 3.0
MIN_INTERVAL_S: Final = 1.0
"""The minimum time between two loads of the OIDC provider's signing keys."""
OVERDUE_S: Final = 5.0
"""How overdue a refresh of the OIDC provider's signing keys must be before token checks wait for it.

Refreshes are triggered by incoming tokens and normally run in the background, so a refresh is this late only
on a server that has received no tokens for a while.
"""
MAX_BYTES: Final = MIB

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"

_ALGORITHMS: Final = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    "EC P-256": ("ES256",),
    "EC P-384": ("ES384",),
    "EC P-521": ("ES512",),
    "EC secp256k1": ("ES256K",),
    "OKP Ed25519": ("EdDSA",),
    "OKP Ed448": ("EdDSA",),
}
"""The accepted signature algorithms, by key type and curve.

Shared secrets are excluded, because anyone who can read the key set could then sign tokens.
"""
_LOAD_ERRORS: Final = (OSError, ValueError, RecursionError, http.client.HTTPException)

_logger = logging.getLogger(__name__)


class Key(NamedTuple):
    """One of the OpenID provider's public keys, and the signature algorithms that it may verify.

    RFC 7517 makes `key_id` optional, and lets several keys share one.
    """

    key_id: str | None
    algorithms: tuple[str, ...]
    public_key: Any


class KeySet:
    """Caches the public keys (JWKS) of an OpenID provider, from a file or a URL.

    Raises InvalidSettingError if the file cannot be used. A URL is fetched when it is first needed.
    """

    def __init__(self, settings: IssuerSettings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._keys: list[Key] = []
        self._loading: asyncio.Task[None] | None = None
        self._tried_s = -math.inf
        self._has_failed = False
        if _is_file(settings):
            try:
                self._keys, self._tried_s = _load(settings), clock.monotonic()
            except _LOAD_ERRORS as error:
                raise InvalidSettingError(
                    f"{settings.section}jwks {settings.jwks} cannot be used: {error}"
                ) from None

    def cached(self) -> list[Key]:
        """Return the cached keys immediately, and refresh stale ones in the background."""
        if self._age_s() * 1_000 >= self._settings.jwks_refresh_ms:
            self._refresh()
        return self._keys

    async def catch_up(self) -> None:
        """Reload the signing keys if a refresh is overdue, so that withdrawn keys are no longer trusted."""
        if self._keys and self._age_s() >= self._settings.jwks_refresh_ms / 1_000 + OVERDUE_S:
            await asyncio.shield(self._refresh())

    async def reloaded(self) -> list[Key]:
        """Reload the provider's keys and return them. This is called when no cached key verifies a token.

        Raises RpcError(UNAVAILABLE) if they cannot be loaded.
        """
        loading = self._refresh()
        if not self._has_failed:
            await asyncio.shield(loading)
        if self._has_failed:
            raise RpcError(
                Status.UNAVAILABLE,
                "the server cannot load the token provider's keys (JWKS); see the server's log",
            )
        return self._keys

    def close(self) -> None:
        if self._loading is not None:
            self._loading.cancel()

    def _age_s(self) -> float:
        return self._clock.monotonic() - self._tried_s

    def _refresh(self) -> asyncio.Task[None]:
        if self._loading is None or self._loading.done():
            self._loading = start_task(self._reload())
        return self._loading

    async def _reload(self) -> None:
        await self._clock.sleep(max(0, MIN_INTERVAL_S - self._age_s()))
        try:
            self._keys = await asyncio.to_thread(_load, self._settings)
        except _LOAD_ERRORS as error:
            if not self._has_failed:
                source = self._settings.jwks or self._settings.issuer
                _logger.warning("cannot load the JWKS from %s: %s", source, error)
            self._has_failed = True
        else:
            self._has_failed = False
        finally:
            self._tried_s = self._clock.monotonic()


def _is_file(settings: IssuerSettings) -> bool:
    return bool(settings.jwks) and not HTTPS_URL.match(settings.jwks)


def _load(settings: IssuerSettings) -> list[Key]:
    if not _is_file(settings):
        return _parse(_fetch(settings.jwks or _discover(settings), settings))
    with Path(settings.jwks).open("rb") as file:
        return _parse(file.read(MAX_BYTES))


def _discover(settings: IssuerSettings) -> str:
    """Return the URL of the provider's keys from its discovery document.

    See OpenID Connect Discovery 1.0, section 4.
    """
    document = json.loads(_fetch(settings.issuer.rstrip("/") + DISCOVERY_PATH, settings))
    if not isinstance(document, dict):
        raise ValueError("the OIDC provider's discovery document is not a JSON object")
    issuer, url = document.get("issuer"), document.get("jwks_uri")
    if issuer != settings.issuer:
        raise ValueError(
            f"the OIDC discovery document is for the issuer {str(issuer)[:200]!r}, not for "
            f"'{settings.section}issuer'"
        )
    if not isinstance(url, str) or not HTTPS_URL.match(url):
        raise ValueError("the OIDC discovery document has no https URL in jwks_uri")
    return url


def _fetch(address: str, settings: IssuerSettings) -> bytes:
    """Fetch a document from the OpenID provider over HTTPS.

    Redirects are not followed, because one could lead to plaintext or send the bearer token to another host.
    """
    url = urlsplit(address)
    context = tls_context(ca_file=settings.jwks_ca_file or None)
    headers = {"User-Agent": "streamkeep"}
    if settings.jwks_token_file:
        headers["Authorization"] = f"Bearer {read_token_file(settings.jwks_token_file)}"
    with closing(http.client.HTTPSConnection(url.netloc, timeout=FETCH_TIMEOUT_S, context=context)) as server:
        server.request("GET", url._replace(scheme="", netloc="").geturl(), headers=headers)
        with server.getresponse() as response:
            if response.status != http.client.OK:
                raise ValueError(f"{address[:200]} returned HTTP status {response.status}")
            return response.read(MAX_BYTES)


def _parse(data: bytes) -> list[Key]:
    document = json.loads(data)
    entries = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(entries, list):
        raise ValueError("the document is not a JSON Web Key Set: it has no list named 'keys'")
    keys = [key for entry in entries if (key := _key_of(entry)) is not None]
    if not keys:
        raise ValueError("the JSON Web Key Set has no usable public key for signatures")
    return keys


def _key_of(entry: Any) -> Key | None:
    """Parse one key of a JWKS (RFC 7517). Return None if it is malformed or not a supported signing key."""
    if not isinstance(entry, dict) or "d" in entry or not _is_for_signatures(entry):
        return None
    kind = "RSA" if entry.get("kty") == "RSA" else f"{entry.get('kty')} {entry.get('crv')}"
    algorithms = tuple(each for each in _ALGORITHMS.get(kind, ()) if entry.get("alg") in (None, "", each))
    try:
        return Key(entry.get("kid"), algorithms, jwt.PyJWK(entry, algorithms[0]).key) if algorithms else None
    except (jwt.PyJWTError, KeyError, TypeError, ValueError):
        return None


def _is_for_signatures(entry: dict[str, Any]) -> bool:
    operations = entry.get("key_ops", ["verify"])
    return entry.get("use", "sig") == "sig" and isinstance(operations, list) and "verify" in operations
