"""Translates a link file's librdkafka security properties into kafka-python's settings."""

from __future__ import annotations

import json
import os
import ssl
import tempfile
import urllib.request
from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from kafka.net.sasl.oauth import AbstractTokenProvider

from streamkeep_common.errors import AuthenticationFailedError, UnsupportedFeatureError
from streamkeep_common.limits import MIB

_UNSUPPORTED = (
    "ssl.keystore.location",
    "ssl.engine.location",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.pem",
    "sasl.oauthbearer.metadata.authentication.type",
    "enable.sasl.oauthbearer.unsecure.jwt",
)
_TOKEN_TIMEOUT_S = 10.0


def security_settings(properties: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings with which kafka-python connects as librdkafka would. Raises
    UnsupportedFeatureError for a property without a counterpart, and OSError for an unreadable file.
    """
    for name in (each for each in _UNSUPPORTED if each in properties):
        raise UnsupportedFeatureError(
            f"groups cannot be read with the Kafka property {name}; use PEM files, a password or an OIDC "
            "client secret"
        )
    protocol = properties.get("security.protocol", "plaintext").upper()
    settings: dict[str, Any] = {"security_protocol": protocol}
    if protocol.endswith("SSL"):
        context = _tls_context(properties)
        settings |= {"ssl_context": context, "ssl_check_hostname": context.check_hostname}
    if protocol.startswith("SASL"):
        mechanism = properties.get("sasl.mechanism") or properties.get("sasl.mechanisms", "GSSAPI")
        settings |= {
            "sasl_mechanism": mechanism.upper(),
            "sasl_plain_username": properties.get("sasl.username"),
            "sasl_plain_password": properties.get("sasl.password"),
            "sasl_kerberos_service_name": properties.get("sasl.kerberos.service.name", "kafka"),
            "sasl_oauth_token_provider": _OidcTokens(properties),
        }
    return settings


def _tls_context(properties: Mapping[str, str]) -> ssl.SSLContext:
    location = properties.get("ssl.ca.location", "probe")
    trusted: dict[str, Any] = {"cadata": properties.get("ssl.ca.pem")}
    if location != "probe":
        trusted["capath" if Path(location).is_dir() else "cafile"] = location
    context = ssl.create_default_context(**trusted)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # OpenSSL's default, which librdkafka uses.
    verifies = properties.get("enable.ssl.certificate.verification", "true").lower() not in (
        "false",
        "f",
        "0",
    )
    context.check_hostname = verifies and properties.get("ssl.endpoint.identification.algorithm") != "none"
    context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
    if crl := properties.get("ssl.crl.location"):
        context.load_verify_locations(crl)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    # Python loads a client certificate only from files. The folder is private to this user.
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = (_file(properties, each, folder) for each in ("ssl.certificate", "ssl.key"))
        if certificate is not None:
            context.load_cert_chain(certificate, key, properties.get("ssl.key.password", ""))
    return context


def _file(properties: Mapping[str, str], name: str, folder: str) -> str | None:
    """Return the file that `name`.location gives, or one in `folder` with the text of `name`.pem."""
    if (text := properties.get(f"{name}.pem")) is None:
        return properties.get(f"{name}.location")
    path = Path(folder, name)
    path.write_text(text)
    return os.fspath(path)


class _OidcTokens(AbstractTokenProvider):  # type: ignore[misc]  # kafka-python has no types
    """Gets a token for each connection with OAuth's client credentials grant."""

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._options = {name.removeprefix("sasl.oauthbearer."): value for name, value in properties.items()}

    def token(self) -> str:
        options = self._options
        client = options.get("client.id") or options.get("client.credentials.client.id", "")
        secret = options.get("client.secret") or options.get("client.credentials.client.secret", "")
        form = {"grant_type": "client_credentials", "scope": options.get("scope", "")}
        if not (url := options.get("token.endpoint.url", "")).startswith(("https://", "http://")):
            raise AuthenticationFailedError(
                "sasl.oauthbearer.token.endpoint.url must be an HTTP or HTTPS URL"
            )
        try:
            body = urlencode({name: value for name, value in form.items() if value}).encode()
            request = urllib.request.Request(url, body)  # noqa: S310 - the scheme is checked above
            request.add_unredirected_header(
                "Authorization", f"Basic {b64encode(f'{client}:{secret}'.encode()).decode()}"
            )
            trusted = ssl.create_default_context(
                cafile=options.get("https.ca.location"), cadata=options.get("https.ca.pem")
            )
            with urllib.request.urlopen(request, timeout=_TOKEN_TIMEOUT_S, context=trusted) as response:  # noqa: S310
                return str(json.loads(response.read(MIB))["access_token"])
        except (OSError, ValueError, LookupError) as error:
            raise AuthenticationFailedError(f"cannot get an OIDC token for Kafka: {error!r}") from None

    def extensions(self) -> dict[str, str]:
        pairs = (each.partition("=") for each in self._options.get("extensions", "").split(",") if each)
        return {name.strip(): value.strip() for name, _, value in pairs}
