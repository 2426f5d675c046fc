"""Gets OAUTHBEARER tokens for kafka-python in the ways that librdkafka's properties describe."""

from __future__ import annotations

import json
import ssl
import urllib.request
import uuid
from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import jwt
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from kafka.net.sasl.oauth import AbstractTokenProvider

from streamkeep_common.errors import AuthenticationFailedError
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.tls.building import tls_context

TRUE = ("true", "t", "1")

_JWT_BEARER = "urn:ietf:params:oauth:grant-type:jwt-bearer"
_TIMEOUT_S = 10.0


class Tokens(AbstractTokenProvider):  # type: ignore[misc]  # kafka-python has no types
    """Gets a token for each connection: with a client secret, with an assertion, or an unsigned one."""

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._options = {name.removeprefix("sasl.oauthbearer."): value for name, value in properties.items()}
        self._is_unsigned = properties.get("enable.sasl.oauthbearer.unsecure.jwt", "").lower() in TRUE

    def token(self) -> str:
        try:
            return self._unsigned() if self._is_unsigned else self._ask()
        except (OSError, ValueError, TypeError, LookupError, jwt.PyJWTError) as error:
            raise AuthenticationFailedError(f"cannot get an OAuth token for Kafka: {error!r}") from None

    def extensions(self) -> dict[str, str]:
        if self._is_unsigned:
            named = ((name.partition("extension_"), value) for name, value in self._config().items())
            return {name: value for (before, _, name), value in named if not before}
        return _pairs(self._options.get("extensions", "").split(","))

    def _config(self) -> dict[str, str]:
        return _pairs(self._options.get("config", "").split())

    def _unsigned(self) -> str:
        config, now_s = self._config(), RealClock().now_ms() // 1_000
        claims: dict[str, Any] = {"iat": now_s, "exp": now_s + int(config.get("lifeSeconds", 3_600))}
        claims[config.get("principalClaimName", "sub")] = config["principal"]
        if scope := config.get("scope"):
            claims[config.get("scopeClaimName", "scope")] = scope.split(",")
        return jwt.encode(claims, "", "none")

    def _ask(self) -> str:
        options = self._options
        if not (url := options.get("token.endpoint.url", "")).startswith(("https://", "http://")):
            raise ValueError("sasl.oauthbearer.token.endpoint.url must be an HTTP or HTTPS URL")
        request = urllib.request.Request(url)  # noqa: S310 - the scheme is checked above
        form = {"grant_type": options.get("grant.type", "client_credentials"), "scope": options.get("scope")}
        if form["grant_type"] == _JWT_BEARER:
            form["assertion"] = self._assertion()
        else:
            client = options.get("client.id") or options.get("client.credentials.client.id", "")
            secret = options.get("client.secret") or options.get("client.credentials.client.secret", "")
            login = b64encode(f"{client}:{secret}".encode()).decode()
            request.add_unredirected_header("Authorization", f"Basic {login}")
        request.data = urlencode({name: value for name, value in form.items() if value}).encode()
        location = options.get("https.ca.location", "probe")
        trusted = trusting(location, options.get("https.ca.pem"))
        with urllib.request.urlopen(request, timeout=_TIMEOUT_S, context=trusted) as response:  # noqa: S310
            answer = json.loads(response.read(MIB))
        return str(answer["access_token"] if "access_token" in answer else answer["id_token"])

    def _assertion(self) -> str:
        """Return the JWT that proves the client's identity to the token endpoint (RFC 7523)."""
        options = {name.removeprefix("assertion."): value for name, value in self._options.items()}
        if "file" in options:
            return Path(options["file"]).read_text().strip()
        template = options.get("jwt.template.file")
        parts = json.loads(Path(template).read_bytes()) if template else {}
        claims, now_s = parts.get("payload", {}), RealClock().now_ms() // 1_000
        claims |= {
            each: options[f"claim.{each}"] for each in ("aud", "iss", "sub") if f"claim.{each}" in options
        }
        claims["iat"] = now_s
        claims["exp"] = now_s + int(options.get("claim.exp.seconds", 300))
        claims["nbf"] = now_s - int(options.get("claim.nbf.seconds", 60))
        if options.get("claim.jti.include", "").lower() in TRUE:
            claims["jti"] = str(uuid.uuid4())
        pem = options.get("private.key.pem") or Path(options["private.key.file"]).read_text()
        passphrase = options.get("private.key.passphrase", "") if "ENCRYPTED" in pem else ""
        key: Any = load_pem_private_key(pem.encode(), passphrase.encode() or None)
        header = parts.get("header", {}) | {"alg": options.get("algorithm", "RS256").upper()}
        return jwt.encode(claims, key, headers=header)


def trusting(location: str, pem: str | None) -> ssl.SSLContext:
    """Return a client's context for a pair of librdkafka's CA properties."""
    if location == "probe":
        return tls_context(ca_pem=pem)
    if Path(location).is_dir():
        return tls_context(ca_folder=location, ca_pem=pem)
    return tls_context(ca_file=location, ca_pem=pem)


def _pairs(texts: list[str]) -> dict[str, str]:
    pairs = (each.partition("=") for each in texts if each)
    return {name.strip(): value.strip() for name, _, value in pairs}
