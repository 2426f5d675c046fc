"""Detects text encodings and splits lines. No I/O.

Lines remain bytes until they are parsed, so that their lengths add up to file positions.
"""

from __future__ import annotations

import codecs
import re

from streamkeep.connect.connectors.files.reading.rows import UnreadableError
from streamkeep_common.text_files import mark_of

_UTF32_MARKS = {codecs.BOM_UTF32_LE: "UTF-32-LE", codecs.BOM_UTF32_BE: "UTF-32-BE"}
_NOT_TEXT = {b"PK\3\4": "a ZIP archive or an Excel workbook", b"\xd0\xcf\x11\xe0": "an Excel workbook"}


class Encoding:
    """Splits and decodes the lines of one file. The encoding is detected from the first four bytes if
    possible; otherwise the configured one is used."""

    def __init__(self, head: bytes, configured: str) -> None:
        if head in _NOT_TEXT:
            raise UnreadableError(f"line 1: this is {_NOT_TEXT[head]}; unpack it or save it as CSV")
        self.name = _encoding_of(head, configured)
        cr, lf = self.line_ends = ("\r".encode(self.name), "\n".encode(self.name))
        self._line = re.compile(b"(?:%b)*?(?:%b|%b|%b)|.+" % (b"." * len(lf), cr + lf, lf, cr), re.DOTALL)

    def split(self, data: bytes) -> list[bytes]:
        """Split `data` into lines that keep their CRLF, LF or CR. The last line may be incomplete."""
        return data.splitlines(keepends=True) if self.line_ends[1] == b"\n" else self._line.findall(data)

    def decode(self, line: bytes) -> str:
        """Decode a line and strip a leading byte order mark, which a concatenated file can have on any line.
        Raises ValueError if the line is not valid in the file's encoding.
        """
        try:
            return line.decode(self.name).removeprefix("\ufeff")
        except UnicodeDecodeError as error:
            raise ValueError(
                f"byte 0x{line[error.start]:02x} is not valid {self.name}; "
                'save the file as UTF-8 or set its encoding, such as encoding = "cp1252"'
            ) from None


def _encoding_of(head: bytes, configured: str) -> str:
    """Return the encoding of a file that begins with `head`. Raises UnreadableError if the byte order is
    unknown.
    """
    if head in _UTF32_MARKS:
        return _UTF32_MARKS[head]
    mark, name = mark_of(head)
    if mark:
        return name
    codec = codecs.lookup(configured).name
    if codec.startswith(("utf-16-", "utf-32-")):
        return codec
    if codec in ("utf-16", "utf-32") and len(head) == 4:
        return _with_byte_order(head, codec)
    if head[:2].count(0) == 1:
        return "UTF-16-BE" if head[0] == 0 else "UTF-16-LE"
    return "utf-8" if codec == "utf-8-sig" else configured.lower()


def _with_byte_order(head: bytes, codec: str) -> str:
    """Add the byte order to "utf-16" or "utf-32". Without a byte order mark, only ASCII text reveals it."""
    for name in (f"{codec}-le", f"{codec}-be"):
        if head.decode(name, errors="replace").isascii():
            return name
    raise UnreadableError(
        "line 1: the file has no byte order mark, so its byte order is unknown; "
        f'set encoding = "{codec}-le" or "{codec}-be"'
    )
