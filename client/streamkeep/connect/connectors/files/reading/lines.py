"""Splits and decodes lines. No I/O.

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
    """Splits and decodes the lines of one file. Its byte order mark or the setting names the encoding."""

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
    """Return the encoding of a file that begins with `head`. Raises UnreadableError if nothing states it."""
    if head in _UTF32_MARKS:
        return _UTF32_MARKS[head]
    mark, name = mark_of(head)
    if mark:
        return name
    codec = codecs.lookup(configured).name
    if codec.startswith(("utf-16-", "utf-32-")):
        return codec
    # Read as UTF-8, the ASCII letters of UTF-16 would be valid text with a NUL between them.
    if head[:2].count(0) == 1 or (head and codec in ("utf-16", "utf-32")):
        wide = "utf-32" if codec == "utf-32" else "utf-16"
        raise UnreadableError(
            f"line 1: the file has no byte order mark; save it as UTF-8, or set "
            f'encoding = "{wide}-le" or "{wide}-be"'
        )
    return "utf-8" if codec == "utf-8-sig" else configured.lower()
