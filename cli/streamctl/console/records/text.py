"""Formats keys and values as text, indented JSON or a hex dump. JSON numbers keep their exact digits.

This module performs no I/O.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator

import msgspec

from streamctl.escaping import escape_line
from streamctl.formats.text_search import TextPattern, readable_json

PREVIEW_CHARACTERS = 300
MAX_TEXT_BYTES = 1 << 20
MAX_JSON_BYTES = 128 << 10
MAX_HEX_BYTES = 64 << 10
_MAX_INDENT = 24
_TOKEN = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|(\{\s*\}|\[\s*\]|[{}\[\],])|([^\s,\]}]+)')

Token = tuple[str, str]
"""A piece of text for syntax highlighting, as (kind, text). The kind is name, string, literal or "" (plain).
"""


def preview(data: bytes | None) -> str | None:
    """Return the start of a key or value on one line. Bytes that are not UTF-8 become `\\xHH`."""
    if data is None:
        return None
    text = data[: PREVIEW_CHARACTERS * 12 + 12].decode(errors="backslashreplace")
    if text.startswith(("{", "[", '"')):
        text = readable_json(text)
    return escape_line(text[:PREVIEW_CHARACTERS]) + ("…" if len(text) > PREVIEW_CHARACTERS else "")


def pattern_of(text: str, *, is_plain: bool = False) -> TextPattern:
    """Return a pattern that also finds JSON as `formatted` spaces it. Raises `re.error`."""
    return TextPattern(text, is_plain=is_plain, spaced=lambda each: msgspec.json.format(each, indent=0))


def whole_text(data: bytes | None) -> str | None:
    """Return a key or a header in full. Bytes that are not UTF-8 become `\\xHH`."""
    return None if data is None else data.decode(errors="backslashreplace")


def key_text(data: bytes | None) -> str:
    """Return a whole key on one line, as the filter for an exact key takes it."""
    return escape_line(whole_text(data) or "")


def formats_of(data: bytes) -> list[str]:
    """Return the formats that can show a value, the most suitable first."""
    try:
        codecs.getincrementaldecoder("utf-8")().decode(
            data[:MAX_TEXT_BYTES], final=len(data) <= MAX_TEXT_BYTES
        )
    except UnicodeDecodeError:
        return ["hex", "text"]
    return ["json", "text", "hex"] if _is_json(data) else ["text", "hex"]


def formatted(data: bytes, form: str) -> tuple[list[Token], int]:
    """Format a key or value as text, JSON or hex. Return the result and the number of bytes shown.

    Long text and hex are truncated.
    """
    if form == "json":
        return list(_json_tokens(readable_json(data.decode()))), len(data)
    shown = data[: MAX_HEX_BYTES if form == "hex" else MAX_TEXT_BYTES]
    return [("", _hex_dump(shown) if form == "hex" else shown.decode(errors="backslashreplace"))], len(shown)


def _is_json(data: bytes) -> bool:
    if len(data) > MAX_JSON_BYTES:
        return False
    try:
        msgspec.json.decode(data, type=msgspec.Raw)
    except (msgspec.DecodeError, RecursionError):
        return False
    return True


def _json_tokens(text: str) -> Iterator[Token]:
    depth = 0

    def new_line() -> str:
        return "\n" + "  " * min(depth, _MAX_INDENT)

    for string, colon, sign, literal in _TOKEN.findall(text):
        if colon:
            yield from (("name", string), ("", ": "))
        elif not sign:
            yield ("string", string) if string else ("literal", literal)
        elif len(sign) > 1:
            yield "", sign[0] + sign[-1]
        else:
            depth += (sign in "{[") - (sign in "}]")
            yield "", new_line() + sign if sign in "}]" else sign + new_line()


def _hex_dump(data: bytes) -> str:
    def line(start: int) -> str:
        row = data[start : start + 8]
        letters = "".join(chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row)
        return f"{start:06x}  {row.hex(' '):<23}  {letters}"

    return "\n".join(map(line, range(0, len(data), 8)))
