"""Translates a link file's librdkafka security properties into kafka-python's settings."""

from __future__ import annotations

import os
import ssl
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

from streamkeep.mirror.sources.kafka.tokens import TRUE, Tokens, trusting
from streamkeep_common.errors import UnsupportedFeatureError

_UNSUPPORTED = ("ssl.engine.location", "sasl.oauthbearer.metadata.authentication.type")


def security_settings(properties: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings with which kafka-python connects as librdkafka would. Raises
    UnsupportedFeatureError for a property without a counterpart, and OSError or ValueError for an
    unreadable file.
    """
    for name in (each for each in _UNSUPPORTED if properties.get(each, "none") != "none"):
        raise UnsupportedFeatureError(
            f"groups cannot be read with the Kafka property {name}; use key files, a password, or an OIDC "
            "client secret or assertion"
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
            "sasl_oauth_token_provider": Tokens(properties),
        }
    return settings


def _tls_context(properties: Mapping[str, str]) -> ssl.SSLContext:
    context = trusting(properties.get("ssl.ca.location", "probe"), properties.get("ssl.ca.pem"))
    verifies = properties.get("enable.ssl.certificate.verification", "true").lower() in TRUE
    context.check_hostname = verifies and properties.get("ssl.endpoint.identification.algorithm") != "none"
    context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
    if crl := properties.get("ssl.crl.location"):
        context.load_verify_locations(crl)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    # Python loads a client certificate only from files. The folder is private to this user.
    with tempfile.TemporaryDirectory() as folder:
        own = {**properties, **_keystore_as_pem(properties)}
        certificate, key = (_file(own, each, folder) for each in ("ssl.certificate", "ssl.key"))
        if certificate is not None:
            context.load_cert_chain(certificate, key, properties.get("ssl.key.password", ""))
    return context


def _keystore_as_pem(properties: Mapping[str, str]) -> dict[str, str]:
    """Return the PEM properties that stand for the PKCS#12 keystore, if there is one."""
    if not (location := properties.get("ssl.keystore.location")):
        return {}
    password = properties.get("ssl.keystore.password", "").encode() or None
    key, certificate, chain = pkcs12.load_key_and_certificates(Path(location).read_bytes(), password)
    if key is None or certificate is None:
        raise ValueError(f"the keystore {location} has no key with a certificate")
    certificates = b"".join(each.public_bytes(Encoding.PEM) for each in (certificate, *chain))
    return {
        "ssl.certificate.pem": certificates.decode(),
        "ssl.key.pem": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    }


def _file(properties: Mapping[str, str], name: str, folder: str) -> str | None:
    """Return the file that `name`.location gives, or one in `folder` with the text of `name`.pem."""
    if (text := properties.get(f"{name}.pem")) is None:
        return properties.get(f"{name}.location")
    path = Path(folder, name)
    path.write_text(text)
    return os.fspath(path)
