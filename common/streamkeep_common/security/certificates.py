"""Extracts the principal and the expiry time from a client certificate that TLS has verified."""

from __future__ import annotations

import logging
import re
from functools import lru_cache
from typing import Any, Final

from cryptography import x509

from streamkeep_common.security.identity import Identity, RefusedError, principal_of

_CACHED: Final = 1_024
_ALTERNATIVE_NAMES: Final[dict[str, Any]] = {
    "dns": x509.DNSName,
    "uri": x509.UniformResourceIdentifier,
    "email": x509.RFC822Name,
}
_ROOTS: Final = frozenset({x509.OID_DOMAIN_COMPONENT, x509.OID_COUNTRY_NAME, x509.OID_ORGANIZATION_NAME})

_logger = logging.getLogger(__name__)


@lru_cache(_CACHED)
def expiry_ms(der: bytes) -> float:
    """Return when the certificate expires. Raises RefusedError if it is malformed."""
    return _parse(der).not_valid_after_utc.timestamp() * 1_000


@lru_cache(_CACHED)
def identify(der: bytes, rule: str) -> Identity:
    """Return the identity in a client certificate, according to the `certificate_principal` setting (`rule`).

    Raises RefusedError if no name in the certificate matches the rule.
    """
    field, _, pattern = rule.partition(":")
    certificate = _parse(der)
    values = _values(certificate, field)
    if field == "cn" and not pattern and len(set(values)) > 1:
        first, values = values[0], [_most_specific_name(certificate.subject)]
        _logger.warning(
            "the client certificate %.500r has several CNs, and is named by the most specific one, %.80r; "
            "certificate_principal='cn:.*' would name it by the first, %.80r",
            certificate.subject.rfc4514_string(),
            values[0],
            first,
        )
    for value in values:
        if match := re.fullmatch(pattern or ".*", value):
            name = match[1] if match.re.groups else value
            return Identity(principal_of(name or ""), "certificate", expiry_ms(der))
    raise RefusedError(
        f"the client certificate has no {field} that matches the setting certificate_principal"
    )


def _most_specific_name(subject: x509.Name) -> str:
    """Return the CN that is farthest from the directory's root. Raises RefusedError if two are equally far.

    X.501 encodes the root first. A subject that was given to a tool in LDAP's order has it last.
    """
    parts = [
        part for part in subject.rdns if any(each.oid in (x509.OID_COMMON_NAME, *_ROOTS) for each in part)
    ]
    names = [part.get_attributes_for_oid(x509.OID_COMMON_NAME) for part in parts]
    is_root_last = names[0] and not names[-1]
    name, *others = next(filter(None, names if is_root_last else reversed(names)))
    if others:
        raise RefusedError(
            "the client certificate has several equally specific CNs: choose one with a regular expression "
            "in the setting certificate_principal"
        )
    return str(name.value)


def _parse(der: bytes) -> x509.Certificate:
    try:
        return x509.load_der_x509_certificate(der)
    except (ValueError, x509.InvalidVersion):
        raise RefusedError("the client certificate is malformed") from None


def _values(certificate: x509.Certificate, field: str) -> list[str]:
    if field == "subject":
        return [certificate.subject.rfc4514_string()]
    if field == "cn":
        return [str(each.value) for each in certificate.subject.get_attributes_for_oid(x509.OID_COMMON_NAME)]
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [str(each) for each in names.get_values_for_type(_ALTERNATIVE_NAMES[field])]
