"""Reads and writes the size prefix and the header that precede each Kafka request and response."""

from __future__ import annotations

from struct import Struct
from typing import Any, Final, NamedTuple

from streamkeep_broker.kafka.wire.codec import Codec, Encoded, codec_of
from streamkeep_broker.kafka.wire.primitives import INT16, INT32, MalformedError, Reader
from streamkeep_broker.kafka.wire.schema import Api, Q, R

API_VERSIONS_KEY: Final = 18

_PREFIX: Final = Struct(">ihhi")
PREFIX_BYTES: Final = _PREFIX.size


class RequestPrefix(NamedTuple):
    """The fixed-size start of every request, which is validated before the rest of the request is read."""

    size_bytes: int
    """The size of the request, not counting the four bytes of this field."""
    key: int
    version: int
    correlation_id: int

    @property
    def remaining_bytes(self) -> int:
        return self.size_bytes + INT32.size - PREFIX_BYTES


def decode_prefix(data: bytes) -> RequestPrefix:
    """Decode the first PREFIX_BYTES of a request. Raises MalformedError."""
    prefix = RequestPrefix(*_PREFIX.unpack(data))
    if data.startswith(b"\x16\x03"):
        raise MalformedError("the client uses TLS, but this listener does not")
    if prefix.remaining_bytes < INT16.size:
        raise MalformedError(f"a request cannot have {prefix.size_bytes} bytes; its header alone needs more")
    return prefix


def decode_request(api: Api[Q, Any], version: int, data: bytes) -> tuple[str, Q]:
    """Decode what follows a request's prefix, and return the client id and the request.

    Raises MalformedError. Like Kafka, this ignores bytes after the last field, which some clients send.
    """
    reader, is_flexible = Reader(data), version >= api.flexible_since
    (size,) = reader.unpack(INT16)  # The client id is never compact.
    client_id = reader.take(size).decode(errors="replace") if size > 0 else ""
    if is_flexible:
        for _ in reader.tagged_fields():
            pass  # The request header defines no tagged fields, so skip them all.
    return client_id, _codec(api, api.request, version).read(reader)


def encode_response(api: Api[Any, R], version: int, correlation_id: int, response: R) -> bytes:
    """Return the complete response, including its size and header."""
    out, is_flexible = bytearray(INT32.size) + INT32.pack(correlation_id), version >= api.flexible_since
    # The ApiVersions response header has no tagged fields, so that clients of any version can parse it.
    if is_flexible and api.key != API_VERSIONS_KEY:
        out.append(0)
    _codec(api, api.response, version).write(out, response)
    INT32.pack_into(out, 0, len(out) - INT32.size)
    return bytes(out)


def encode_ahead(api: Api[Any, Any], version: int, structure: object) -> Any:
    """Encode one nested structure in advance, so that a large response can be encoded in steps.

    Returns a placeholder to put into the response instead of the structure.
    """
    out = bytearray()
    _codec(api, type(structure), version).write(out, structure)
    return Encoded(bytes(out))


def _codec(api: Api[Any, Any], cls: type, version: int) -> Codec:
    return codec_of(cls, version, is_flexible=version >= api.flexible_since)
