"""Finds out why a TLS connection fails, because gRPC reports only that the server is unavailable."""

from __future__ import annotations

import asyncio
import ssl
from typing import Final, cast

from streamkeep_common.seams.failures import NO_LOOKUP
from streamkeep_common.seams.network import RpcError, Status
from streamkeep_common.seams.tcp.addresses import connect
from streamkeep_common.seams.tcp.resolver import RESOLVER, host_of
from streamkeep_common.seams.tls.contexts import LoadedTls

TIMEOUT_S: Final = 1.0

_HTTP2_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_OTHER_AUTHORITY: Final = "does not trust the authority that signed this client's certificate"
_NO_TLS: Final = "does not speak TLS, and this client never falls back to plaintext"
_CAUSES: Final = {
    "WRONG_VERSION_NUMBER": _NO_TLS,
    "RECORD_LAYER_FAILURE": _NO_TLS,
    "ALERT_CERTIFICATE_REQUIRED": "requires a client certificate",
    "ALERT_CERTIFICATE_EXPIRED": "refuses this client's certificate, which has expired",
    "ALERT_UNKNOWN_CA": _OTHER_AUTHORITY,
    "ALERT_DECRYPT_ERROR": _OTHER_AUTHORITY,
    "ALERT_UNSUPPORTED_CERTIFICATE": "refuses this client's certificate, which lacks the usage clientAuth",
    "ALERT_BAD_CERTIFICATE": "refuses this client's certificate, which is malformed or not valid yet",
}
"""Explanations of handshake failures, keyed by the suffix of OpenSSL's error name."""


async def diagnose(address: str, tls: LoadedTls) -> RpcError | None:
    """Make a test TLS connection to the server at `address`, and return why its handshake fails.

    Returns None if the handshake succeeds or the server is unreachable.
    """
    probe = _Probe()
    try:
        found = await RESOLVER.resolve(host_of(address), or_last_known=True)
        async with asyncio.timeout(TIMEOUT_S):
            transport = await connect(address, found.ips, lambda: tls.connect(probe, address), TIMEOUT_S)
            try:
                await probe.is_over.wait()
            finally:
                transport.close()
    except OSError:
        return None
    if not isinstance(probe.failure, ssl.SSLError):
        return None
    cause = _cause(address, probe.failure)
    if found.is_current:
        return RpcError(Status.UNAUTHENTICATED, cause)
    # Another machine may have that address now, so the caller must not give up.
    return RpcError(Status.UNAVAILABLE, f"{NO_LOOKUP}, and at the last known address, {cause}")


def _cause(address: str, error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate of {address} is not trusted: {error.verify_message}"
    known = (cause for name, cause in _CAUSES.items() if str(error.reason).endswith(name))
    return f"{address} {next(known, f'failed the TLS handshake: {error.reason}')}"


class _Probe(asyncio.BufferedProtocol):
    """Tests a TLS connection by waiting for the server's first byte, or for a failure.

    The handshake alone proves too little, because TLS 1.3 rejects a client certificate only after it.
    """

    def __init__(self) -> None:
        self.is_over = asyncio.Event()
        self.failure: Exception | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).write(_HTTP2_PREFACE)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 (asyncio's signature)
        return memoryview(bytearray(256))

    def buffer_updated(self, nbytes: int) -> None:  # noqa: ARG002 (asyncio's signature)
        self.is_over.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.failure = exc
        self.is_over.set()
