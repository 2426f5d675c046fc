"""Decodes text files, whichever editor saved them. This module performs no I/O.

A file is UTF-8, unless its byte order mark says UTF-16, as those of Windows programs do.
"""

from __future__ import annotations

import codecs

UTF8 = "UTF-8"
_MARKS = ((codecs.BOM_UTF8, UTF8), (codecs.BOM_UTF16_LE, "UTF-16-LE"), (codecs.BOM_UTF16_BE, "UTF-16-BE"))


def mark_of(data: bytes) -> tuple[bytes, str]:
    """Return the leading byte order mark and the encoding that it indicates, or b"" and UTF-8 without one."""
    return next(((mark, name) for mark, name in _MARKS if data.startswith(mark)), (b"", UTF8))


def is_part_of_mark(data: bytes) -> bool:
    """Return whether `data` is too short to tell whether it starts with a byte order mark."""
    return any(len(data) < len(mark) and mark.startswith(data) for mark, _ in _MARKS)


def text_of(data: bytes) -> str:
    """Decode a settings file without its byte order mark. Raises ValueError naming the invalid line."""
    mark, encoding = mark_of(data)
    body = data[len(mark) :]
    try:
        return body.decode(encoding)
    except UnicodeDecodeError as error:
        line = body[: error.start].decode(encoding, errors="replace").count("\n") + 1
        raise ValueError(f"line {line} is not {encoding}: save the file as UTF-8") from None
