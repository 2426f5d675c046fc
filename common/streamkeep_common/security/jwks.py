"""The public keys of an OpenID provider, cached. While they cannot be loaded, the last ones stay in use."""

from __future__ import annotations

import asyncio
import http.client
import json
import logging
import math
import ssl
from contextlib import closing
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import jwt

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Clock, RpcError, Status
from streamkeep_common.seams.tasks import start_task
from streamkeep_common.security.credentials import read_token_file
from streamkeep_common.settings.security import SecuritySettings

FETCH_TIMEOUT_S: Final = 3.0
MIN_INTERVAL_S: Final = 1.0
"""Between two loads, however many tokens name unknown keys."""
OVERDUE_S: Final = 5.0
"""Calls do not wait for a refresh until it is this late, which it becomes on a server that gets no tokens."""
MAX_BYTES: Final = MIB

_PUBLIC_KEY_TYPES: Final = ("RSA", "EC", "OKP")
_LOAD_ERRORS: Final = (OSError, ValueError, http.client.HTTPException)

_logger = logging.getLogger(__name__)

Keys = dict[str | None, jwt.PyJWK]


class KeySet:
    """Raises InvalidSettingError for a file that cannot be used. A URL is fetched when first needed."""

    def __init__(self, settings: SecuritySettings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._keys: Keys = {}
        self._loading: asyncio.Task[None] | None = None
        self._tried_s = -math.inf
        self._has_failed = False
        if not _is_url(settings.oidc_jwks):
            try:
                self._keys, self._tried_s = _load(settings), clock.monotonic()
            except _LOAD_ERRORS as error:
                raise InvalidSettingError(f"oidc_jwks {settings.oidc_jwks} cannot be used: {error}") from None

    def cached(self, key_id: str | None) -> jwt.PyJWK | None:
        """Without waiting; old keys are refreshed in the background. A provider's only key needs no id."""
        if self._age_s() * 1_000 >= self._settings.oidc_jwks_refresh_ms:
            self._refresh()
        if key_id is None and len(self._keys) == 1:
            return next(iter(self._keys.values()))
        return self._keys.get(key_id)

    async def catch_up(self) -> None:
        """Waits for a refresh that is overdue, so that a key withdrawn long ago is not trusted once more."""
        if self._keys and self._age_s() >= self._settings.oidc_jwks_refresh_ms / 1_000 + OVERDUE_S:
            await asyncio.shield(self._refresh())

    async def find(self, key_id: str | None) -> jwt.PyJWK | None:
        """None if the provider has no such key. Raises RpcError(UNAVAILABLE) if that cannot be known now."""
        if self.cached(key_id) is None:
            loading = self._refresh()
            if not self._has_failed:
                await asyncio.shield(loading)
        key = self.cached(key_id)
        if key is None and self._has_failed:
            raise RpcError(
                Status.UNAVAILABLE,
                "the server cannot load the token provider's keys (JWKS); its log says why",
            )
        return key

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
                _logger.warning("cannot load the JWKS from %s: %s", self._settings.oidc_jwks, error)
            self._has_failed = True
        else:
            self._has_failed = False
        finally:
            self._tried_s = self._clock.monotonic()


def _is_url(source: str) -> bool:
    return source.startswith("https://")


def _load(settings: SecuritySettings) -> Keys:
    if _is_url(settings.oidc_jwks):
        return _parse(_fetch(settings))
    with Path(settings.oidc_jwks).open("rb") as file:
        return _parse(file.read(MAX_BYTES))


def _fetch(settings: SecuritySettings) -> bytes:
    """Follows no redirect, which could lead to plaintext or hand the bearer token to another host."""
    url = urlsplit(settings.oidc_jwks)
    context = ssl.create_default_context(cafile=settings.oidc_jwks_ca_file or None)
    headers = {"User-Agent": "streamkeep"}
    if settings.oidc_jwks_token_file:
        headers["Authorization"] = f"Bearer {read_token_file(settings.oidc_jwks_token_file)}"
    with closing(http.client.HTTPSConnection(url.netloc, timeout=FETCH_TIMEOUT_S, context=context)) as server:
        server.request("GET", url._replace(scheme="", netloc="").geturl(), headers=headers)
        with server.getresponse() as response:
            if response.status != http.client.OK:
                raise ValueError(f"it answers with HTTP status {response.status}")
            return response.read(MAX_BYTES)


def _parse(data: bytes) -> Keys:
    document = json.loads(data)
    entries = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(entries, list):
        raise ValueError("it is not a JSON Web Key Set")
    try:
        return {key.key_id: key for key in jwt.PyJWKSet(list(filter(_is_for_signatures, entries))).keys}
    except (jwt.PyJWTError, TypeError):
        raise ValueError("it has no usable public key for signatures") from None


def _is_for_signatures(entry: Any) -> bool:
    """Never a shared secret: whoever can read the set could sign with it."""
    is_public = isinstance(entry, dict) and entry.get("kty") in _PUBLIC_KEY_TYPES and "d" not in entry
    return is_public and entry.get("use", "sig") == "sig" and entry.get("alg") != "none"
