"""How gRPC represents requests, messages and statuses in HTTP/2."""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import unquote

from h2.errors import ErrorCodes

from streamkeep_common.limits import MAX_MESSAGE_BYTES
from streamkeep_common.seams.headers import to_pairs
from streamkeep_common.seams.messages import checked_size
from streamkeep_common.seams.network import Headers, Pieces, RpcError, Status

Fields = list[tuple[str, str]]

_PREFIX: Final = struct.Struct(">?I")
"""What precedes each message: whether it is compressed, and its size."""
_MAX_TIMEOUT_MS: Final = 99_999_999
_STATUSES: Final = {b"%d" % status.value: status for status in Status}
_HTTP_STATUSES: Final = {
    b"400": Status.INTERNAL,
    b"401": Status.UNAUTHENTICATED,
    b"403": Status.PERMISSION_DENIED,
    b"404": Status.UNIMPLEMENTED,
    **dict.fromkeys((b"429", b"502", b"503", b"504"), Status.UNAVAILABLE),
}
_RESETS: Final[Mapping[int, Status]] = {
    ErrorCodes.REFUSED_STREAM: Status.UNAVAILABLE,
    ErrorCodes.CANCEL: Status.CANCELLED,
    ErrorCodes.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
    ErrorCodes.INADEQUATE_SECURITY: Status.PERMISSION_DENIED,
}


def request_fields(path: str, headers: Headers, timeout_s: float) -> Fields:
    """Return a request's header fields, except for the scheme and the authority."""
    fields = [(":method", "POST"), (":path", path), ("te", "trailers"), ("content-type", "application/grpc")]
    if timeout_s * 1_000 < _MAX_TIMEOUT_MS:
        fields.append(("grpc-timeout", f"{max(1, math.ceil(timeout_s * 1_000))}m"))
    return [*fields, *to_pairs(headers)]


def with_prefix(message: Pieces) -> bytes:
    """Raises RpcError if the message is too large."""
    return b"".join((_PREFIX.pack(False, checked_size(message)), *message))


def take_messages(received: bytearray) -> Iterator[bytearray]:
    """Remove and yield the complete messages. Raises RpcError as soon as a prefix is unacceptable."""
    while len(received) >= _PREFIX.size:
        is_compressed, size = _PREFIX.unpack_from(received)
        if is_compressed:
            raise RpcError(Status.INTERNAL, "the server sent a compressed message, which was not asked for")
        if size > MAX_MESSAGE_BYTES:
            reason = f"a message of {size} bytes is over the limit of {MAX_MESSAGE_BYTES}"
            raise RpcError(Status.RESOURCE_EXHAUSTED, reason)
        end = _PREFIX.size + size
        if len(received) < end:
            return
        message = received[_PREFIX.size : end]
        del received[:end]
        yield message


def outcome_of(response: Mapping[bytes, bytes]) -> RpcError | None:
    """Return the error in a response's headers and trailers, or None if the call has succeeded."""
    status = response.get(b"grpc-status")
    if status == b"0":
        return None
    if status is not None:
        return RpcError(_STATUSES.get(status, Status.UNKNOWN), unquote(response.get(b"grpc-message", b"")))
    http = response.get(b":status", b"")
    reason = f"the response has the HTTP status {http[:3].decode('latin-1')!r} and no gRPC status"
    return RpcError(_HTTP_STATUSES.get(http, Status.UNKNOWN), reason)


def reset_error(code: int) -> RpcError:
    return RpcError(_RESETS.get(code, Status.INTERNAL), f"the server reset the stream with code {code:d}")
