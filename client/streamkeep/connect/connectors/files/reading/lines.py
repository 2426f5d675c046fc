"""Encodings and line ends. Lines stay bytes until parsed, so their lengths are file offsets. Pure."""

from __future__ import annotations

import codecs
import re

from streamkeep.connect.connectors.files.reading.rows import UnreadableError
from streamkeep_common.text_files import mark_of

_UTF32_MARKS = {codecs.BOM_UTF32_LE: "UTF-32-LE", codecs.BOM_UTF32_BE: "UTF-32-BE"}
_NOT_TEXT = {b"PK\3\4": "a ZIP archive or an Excel workbook", b"\xd0\xcf\x11\xe0": "an Excel workbook"}


class Encoding:
    """The encoding of one file: the one that its first four bytes show, or else the configured one."""

    def __init__(self, head: bytes, configured: str) -> None:
        if head in _NOT_TEXT:
            raise UnreadableError(f"line 1: this is {_NOT_TEXT[head]}; unpack it or save it as CSV")
        self.name = _detect(head) or configured.lower().removesuffix("-sig")
        cr, lf = self.line_ends = ("\r".encode(self.name), "\n".encode(self.name))
        self._line = re.compile(b"(?:%b)*?(?:%b|%b|%b)|.+" % (b"." * len(lf), cr + lf, lf, cr), re.DOTALL)

    def split(self, data: bytes) -> list[bytes]:
        """Lines with their CRLF, LF or CR. The last one may be incomplete."""
        return data.splitlines(keepends=True) if self.line_ends[1] == b"\n" else self._line.findall(data)

    def decode(self, line: bytes) -> str:
        """A line's text without a byte order mark, which concatenated files also have in the middle."""
        try:
            return line.decode(self.name).removeprefix("\ufeff")
        except UnicodeDecodeError as error:
            raise ValueError(
                f"byte 0x{line[error.start]:02x} is not valid {self.name}; "
                'save the file as UTF-8 or set its encoding, such as encoding = "cp1252"'
            ) from None


def _detect(head: bytes) -> str | None:
    if head in _UTF32_MARKS:
        return _UTF32_MARKS[head]
    mark, name = mark_of(head)
    if mark:
        return name
    if head[:2].count(0) == 1:
        return "UTF-16-BE" if head[0] == 0 else "UTF-16-LE"
    return None
