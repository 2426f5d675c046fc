"""Decompresses the body of a request, within the limit on its size. Performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence

import cramjam

from streamkeep_common.records.codecs import decompress_within
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.options import MAX_REQUEST_BYTES

_FORMATS = {"gzip": cramjam.gzip, "x-gzip": cramjam.gzip, "zstd": cramjam.zstd}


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
        contents = decompress_within(_FORMATS[encoding].decompress_into, body, MAX_REQUEST_BYTES)
    except cramjam.DecompressionError as error:
        raise CallError(415, f"the body cannot be decompressed as {encoding}: {error}") from None
    if contents is None:
        raise CallError(
            413,
            f"a request may have at most {MAX_REQUEST_BYTES} bytes when decompressed; send less at a time",
        )
    return bytes(contents)
