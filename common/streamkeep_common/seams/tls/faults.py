"""Finds the faults, such as expiry, that let TLS files load but make their handshakes fail.

The checks cover both Python's OpenSSL and gRPC's BoringSSL.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from streamkeep_common.seams.tls.building import tls_context
from streamkeep_common.seams.tls.files import Purpose, Tls
from streamkeep_common.seams.tls.pem import Certificate, in_force

_KEY_TYPES: Final = ("RSA", "P-256", "P-384")
"""The certificate key types that gRPC supports.

With any other, its servers and clients fail the handshake.
"""
_ISSUER_KEY_TYPES: Final = (*_KEY_TYPES, "P-224", "P-521", "Ed25519")
_SIGNATURE_ALGORITHMS: Final = re.compile(
    r"""06092a864886f70d0101(05|0[b-e])(0500)?                   # RSA with SHA-1 or SHA-2
      | 06092a864886f70d01010a.*(
          040201.*040201.*a203020120 | 040202.*040202.*a203020130 | 040203.*040203.*a203020140
        )                                                        # RSA-PSS with a salt as long as its hash
      | (06072a8648ce3d0401|06082a8648ce3d04030[1-4])(0500)?     # ECDSA with SHA-1 or SHA-2
      | 06032b6570                                               # Ed25519
    """,
    re.VERBOSE,
)
"""The signature algorithms that BoringSSL verifies, as DER in hexadecimal."""
_GRPC_CHECKS: Final = ("key", "issuer key", "signature", "order")
_HANDSHAKE_ROUNDS: Final = 4

Faults = dict[str, str]
"""The problems found in TLS files, as a mapping from each failed check's name to the reason."""


def find_faults(
    files: Tls,
    chain: Sequence[Certificate],
    authorities: Sequence[Certificate],
    purpose: Purpose,
    now_ms: int,
) -> Faults:
    """Return the reasons why these TLS files would fail in a handshake, by the name of the failed check.

    `chain` and `authorities` are the contents of the certificate file and of the CA file.
    """
    trusted = in_force(authorities, now_ms)
    faults = {}
    if authorities and not trusted:
        faults["authorities"] = f"no certificate in the CA file {files.ca_file} is valid at this time"
    if chain:
        found = [
            *_static_faults(chain, trusted, now_ms),
            *(_path_faults(chain, trusted, now_ms) if purpose.is_server else ()),
            *_handshake_faults(files, chain[0], trusted, purpose),
        ]
        faults |= {check: f"the certificate {files.certificate_file} {why}" for check, why in found if why}
    return {it: why for it, why in faults.items() if purpose.protocol == "h2" or it not in _GRPC_CHECKS}


def _static_faults(
    chain: Sequence[Certificate], trusted: Sequence[Certificate], now_ms: int
) -> Iterator[tuple[str, str]]:
    leaf = chain[0]
    if now_ms >= leaf.not_after_ms:
        yield "dates", f"expired at {_shown(leaf.not_after_ms)}"
    elif now_ms < leaf.not_before_ms:
        yield "dates", f"is not valid before {_shown(leaf.not_before_ms)}"
    if leaf.key_type not in _KEY_TYPES:
        yield "key", f"has a key of type {leaf.key_type}, which gRPC cannot use; use RSA, P-256 or P-384"
    if not leaf.may_sign:
        yield "key usage", "lacks the key usage digitalSignature"
    issuers = _issuers(leaf, [*trusted, *chain[1:]])
    if issuers and not in_force(issuers, now_ms):
        yield "issuer dates", "has an issuer whose certificate is not valid at this time"


def _path_faults(
    chain: Sequence[Certificate], trusted: Sequence[Certificate], now_ms: int
) -> Iterator[tuple[str, str]]:
    """Yield the faults in a certificate chain that gRPC's BoringSSL rejects although OpenSSL accepts them.

    This matters only for server certificates, because client certificates are always verified by OpenSSL.
    """
    signed, unused = chain[0], list(chain[1:])
    while signed.subject != signed.issuer:
        anchors = _issuers(signed, trusted)
        issuers = anchors or _issuers(signed, unused)
        if issuers and not any(each.key_type in _ISSUER_KEY_TYPES for each in issuers):
            yield "issuer key", f"depends on a key of type {issuers[0].key_type}, which gRPC cannot verify"
        elif not _SIGNATURE_ALGORITHMS.fullmatch(signed.signature_algorithm.hex()):
            yield "signature", "depends on a signature algorithm that gRPC cannot verify"
        if anchors or not (valid := in_force(issuers, now_ms)):
            return
        signed = next(each for each in issuers if each.public_key == valid[0].public_key)
        unused.remove(signed)
        if not signed.is_valid_at(now_ms):
            yield "order", "lists an outdated version of an intermediate before the valid one"


def _issuers(signed: Certificate, candidates: Sequence[Certificate]) -> list[Certificate]:
    return [each for each in candidates if each.subject == signed.issuer]


def _handshake_faults(
    files: Tls, leaf: Certificate, trusted: Sequence[Certificate], purpose: Purpose
) -> Iterator[tuple[str, str]]:
    """Test the certificate `leaf` with in-memory handshakes, one for each use that `purpose` lists.

    Yield each check's name, and why it failed or "" if it passed. Only the check named "trust" tests whether
    the certificate was signed by one of the `trusted` CAs.
    """
    # Trusting `leaf` itself keeps the signer out of these checks. The CAs are trusted too, so that an expired
    # copy of a root at the end of the chain is ignored, as a real peer would ignore it.
    anchors = [leaf, *trusted]
    if purpose.is_server:
        yield "server", _failure("cannot be used by a server", files, anchors, as_server=True)
        if purpose.host:
            yield (
                "host",
                _failure("does not name this server", files, anchors, as_server=True, host=purpose.host),
            )
    if purpose.is_client:
        yield "client", _failure("cannot be used by a client", files, anchors, as_server=False)
    if purpose.is_server and purpose.is_client and trusted:
        yield "trust", _failure(f"is not trusted by {files.ca_file}", files, trusted, as_server=True)


def _failure(
    what: str, files: Tls, trusted: Sequence[Certificate], *, as_server: bool, host: str | None = None
) -> str:
    """Run an in-memory handshake that verifies the certificate. Return why it failed, or "" on success."""
    assert files.certificate_file is not None, "a certificate file is required"
    anchors = b"".join(each.pem for each in trusted).decode("ascii", errors="ignore")
    anchors = anchors.replace("TRUSTED CERTIFICATE", "CERTIFICATE")
    try:
        client = tls_context(ca_pem=anchors)
        client.check_hostname = host is not None
        client.verify_mode = ssl.CERT_REQUIRED if as_server else ssl.CERT_NONE
        server = tls_context(ca_pem=anchors, verify_clients=ssl.CERT_NONE if as_server else ssl.CERT_REQUIRED)
        for context in (server,) if as_server else (server, client):
            context.load_cert_chain(files.certificate_file, files.key_file, password="")
        _shake_hands(client, server, host)
    except ssl.SSLError as error:
        return f"{what}: {getattr(error, 'verify_message', None) or error.reason}"
    return ""


def _shake_hands(client: ssl.SSLContext, server: ssl.SSLContext, host: str | None) -> None:
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = (client.wrap_bio(to_client, to_server, False, host), server.wrap_bio(to_server, to_client, True))
    for side in sides * _HANDSHAKE_ROUNDS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()


def _shown(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms // 1_000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
