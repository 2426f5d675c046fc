"""Decompresses the body of a request, within the limit on its size. Performs no I/O."""

from __future__ import annotations

import zlib
from collections.abc import Sequence

import cramjam

from streamkeep_common.records.codecs import decompress_within
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.options import MAX_HTTP_RECORDS, MAX_REQUEST_BYTES

_FORMATS = ("gzip", "x-gzip", "zstd")
_MAX_GZIP_MEMBERS = MAX_HTTP_RECORDS
"""Some agents compress each record by itself."""
_PIECE_BYTES = 4_096
"""At the end of each member, zlib copies the rest of the input that it was given."""


def content_encoding(headers: Sequence[str]) -> str:
    """Return the compression that the `Content-Encoding` headers name, or "" if they name none."""
    encoding = ", ".join(each for each in map(str.lower, headers) if each != "identity")
    if encoding and encoding not in _FORMATS:
        raise CallError(415, f"the Content-Encoding must be gzip or zstd, not {encoding[:80]!r}")
    return encoding


def decompressed(body: bytes, encoding: str) -> bytes:
    """Decompression stops at the limit, so a bomb costs no more than the largest request."""
    if not encoding:
        return body
    if not body:
        raise CallError(415, f"the body cannot be decompressed as {encoding}: it is empty")
    try:
        contents = _from_zstd(body) if encoding == "zstd" else _from_gzip(body)
    except (cramjam.DecompressionError, zlib.error) as error:
        raise CallError(415, f"the body cannot be decompressed as {encoding}: {error}") from None
    if contents is None:
        raise CallError(
            413,
            f"a request may have at most {MAX_REQUEST_BYTES} bytes when decompressed; send less at a time",
        )
    return bytes(contents)


def _from_zstd(body: bytes) -> memoryview | None:
    return decompress_within(cramjam.zstd.decompress_into, body, MAX_REQUEST_BYTES)


def _from_gzip(body: bytes) -> bytearray | None:
    """Return None if the contents are too large. cramjam takes seconds for many empty members or blocks."""
    contents, position = bytearray(), 0
    for _ in range(_MAX_GZIP_MEMBERS):
        member = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
        while not member.eof:
            if not (piece := body[position : position + _PIECE_BYTES]):
                raise zlib.error("it is incomplete")
            contents += member.decompress(piece, MAX_REQUEST_BYTES + 1 - len(contents))
            if len(contents) > MAX_REQUEST_BYTES:
                return None
            position += len(piece) - len(member.unused_data)
        if position == len(body):
            return contents
    raise CallError(413, f"a gzip body may have at most {_MAX_GZIP_MEMBERS} members; compress it as a whole")
