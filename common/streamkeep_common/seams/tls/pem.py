"""Parses the few fields of PEM certificates that `ssl` does not expose. This module performs no I/O.

It exists because the SDK depends on no X.509 library, to stay small. It does not decide which certificates to
trust; the TLS libraries do.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

_BLOCK: Final = re.compile(rb"-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----([^-]*)-----END \1-----")
_VERSION_TAG: Final = 0xA0
_EXTENSIONS_TAG: Final = 0xA3
_UTC_TIME_TAG: Final = 0x17
_KEY_USAGE: Final = "551d0f"
_DIGITAL_SIGNATURE: Final = 0x80
_EC_PUBLIC_KEY: Final = "2a8648ce3d0201"
_KEY_TYPES: Final = {
    "2a864886f70d010101": "RSA",
    "2a864886f70d01010a": "RSA-PSS",
    "2a8648ce3d030107": "P-256",
    "2b81040021": "P-224",
    "2b81040022": "P-384",
    "2b81040023": "P-521",
    "2b6570": "Ed25519",
    "2b6571": "Ed448",
}
"""Key type names, keyed by the encoded object identifier of the algorithm or the curve."""


class Certificate(NamedTuple):
    """The parsed fields of an X.509 certificate. Those that are only compared are left DER-encoded."""

    pem: bytes
    subject: bytes
    issuer: bytes
    public_key: bytes
    key_type: str
    not_before_ms: int
    not_after_ms: int
    signature_algorithm: bytes
    may_sign: bool
    """Whether the key may sign.

    It is False if the certificate lists key usages without `digitalSignature`.
    """

    def is_valid_at(self, now_ms: int) -> bool:
        return self.not_before_ms <= now_ms < self.not_after_ms


def certificates_in(text: bytes) -> list[Certificate]:
    """Parse the certificates in a PEM file, in order, skipping malformed ones and other kinds of block."""
    return [each for block in _BLOCK.finditer(text) if (each := _parse(block)) is not None]


def in_force(authorities: Sequence[Certificate], now_ms: int) -> list[Certificate]:
    """Return the CA certificates that are valid at `now_ms`.

    If several have the same subject and key, only the last to expire is returned.
    """
    # gRPC's BoringSSL uses the first matching issuer even if it has expired, unlike OpenSSL.
    by_expiry = sorted(authorities, key=lambda each: each.not_after_ms)
    return list(
        {(each.subject, each.public_key): each for each in by_expiry if each.is_valid_at(now_ms)}.values()
    )


def _parse(block: re.Match[bytes]) -> Certificate | None:
    """Parse a PEM certificate (RFC 5280, section 4.1). Return None if it is malformed."""
    try:
        _, certificate, _ = _split(base64.b64decode(block[2]))
        _, signed, _ = _split(certificate)
        fields = [content for tag, content in _elements(signed) if tag != _VERSION_TAG]
        _serial, algorithm, issuer, validity, subject, public_key = fields[:6]
        not_before, not_after = (_time_ms(*each) for each in _elements(validity))
        return Certificate(
            block[0] + b"\n",
            subject,
            issuer,
            public_key,
            _key_type(public_key),
            not_before,
            not_after,
            algorithm,
            _may_sign(dict(_elements(signed)).get(_EXTENSIONS_TAG)),
        )
    except ValueError:
        return None


def _key_type(public_key: bytes) -> str:
    algorithm, *parameters = (content.hex() for _, content in _elements(_split(public_key)[1]))
    return _KEY_TYPES.get("".join(parameters) if algorithm == _EC_PUBLIC_KEY else algorithm, "unknown")


def _may_sign(extensions: bytes | None) -> bool:
    for _, extension in _elements(_split(extensions)[1]) if extensions else ():
        (_, name), *_, (_, value) = _elements(extension)
        if name.hex() == _KEY_USAGE:
            bits = _split(value)[1]  # Its first byte counts the unused bits.
            return bool(int.from_bytes(bits[1:2]) & _DIGITAL_SIGNATURE)
    return True


def _time_ms(tag: int, content: bytes) -> int:
    text = content.decode("ascii")
    if tag == _UTC_TIME_TAG:
        text = ("19" if text >= "50" else "20") + text
    return int(datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()) * 1_000


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    elements = []
    while der:
        tag, content, der = _split(der)
        elements.append((tag, content))
    return elements


def _split(der: bytes) -> tuple[int, bytes, bytes]:
    """Parse the first DER element: return its tag, its content, and the bytes after it. Raises ValueError."""
    tag, length = der[:2]
    start = 2
    if length & 0x80:
        start += length & 0x7F
        length = int.from_bytes(der[2:start])
    if start + length > len(der):
        raise ValueError("a DER element in the certificate is truncated")
    return tag, der[start : start + length], der[start + length :]
