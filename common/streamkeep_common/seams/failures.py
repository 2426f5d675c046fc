"""Tells why a server could not be reached.

grpcio gives the reason only as text, so the other transports use its words.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from streamkeep_common.seams.network import RpcError, Status

NOT_CONNECTED: Final = "failed to connect"
"""In the error of a call for which no connection could be made, so that nothing was sent."""
NO_SUCH_NAME: Final = "Domain name not found"
NO_LOOKUP: Final = "DNS resolution failed"
SERVER_EXPIRED: Final = "is not trusted: certificate has expired"

_CERTIFICATE: Final = re.compile(r"(?<![\w.-])(certificate|TLS|SSL)(?![a-z0-9.-])")
_SILENCE: Final = re.compile(r"timed out|timeout|unreachable|no route|sent nothing", re.IGNORECASE)


class Cause(Enum):
    """Why a call or a stream failed."""

    NAME = auto()
    """The name does not resolve, and no last known address can be used instead."""
    CERTIFICATE = auto()
    """One side does not accept the other's certificate or credentials."""
    REFUSAL = auto()
    """The peer refused or closed the connection."""
    SILENCE = auto()


def cause_of(error: RpcError | TimeoutError) -> Cause:
    if isinstance(error, TimeoutError):
        return Cause.SILENCE
    if NO_SUCH_NAME in error.detail or NO_LOOKUP in error.detail:
        return Cause.NAME
    if error.status is Status.UNAUTHENTICATED:
        return Cause.CERTIFICATE
    if error.status is Status.DEADLINE_EXCEEDED or _SILENCE.search(error.detail):
        return Cause.SILENCE
    return Cause.CERTIFICATE if _CERTIFICATE.search(error.detail) else Cause.REFUSAL
