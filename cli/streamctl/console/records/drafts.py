"""Writes a record as text that a form can edit without losing a byte. This module performs no I/O."""

from __future__ import annotations

import re
import string
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from streamctl.console.codecs import AUTO, parsed, shown
from streamctl.escaping import escape_json, escape_text

_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|[\\n]|)")
_ESCAPED = {b"\\": b"\\", b"n": b"\n"}
RETURN_SIGN = "\N{SYMBOL FOR CARRIAGE RETURN}"
"""Stands for a carriage return in text, because a text area would turn that into a line feed."""


class Draft(NamedTuple):
    """A key or value as text in one of the formats of `codecs`. AUTO is JSON for the record's own schema."""

    text: str
    form: str


def draft_of(stored: bytes | None, decoded: bytes | None, form: str) -> Draft:
    """Return a draft in the format `form`, or in text or hex if that cannot hold the stored bytes.

    `decoded` differs from `stored` if the format applies.
    """
    if stored is None:
        return Draft("", "text" if form == AUTO else form)
    if form == AUTO and decoded and decoded != stored:
        return Draft(escape_json(msgspec.json.format(decoded).decode()), AUTO)
    form = "text" if form == AUTO else form
    if (data := shown(stored, form)) is not None:
        text = data.decode(errors="replace")
        draft = Draft(escape_text(text.replace("\r", RETURN_SIGN) if has_returns(stored) else text), form)
        if bytes_of(draft, stored, "record") == stored:
            return draft
    return Draft(stored.hex(" "), "hex")


def has_returns(stored: bytes | None) -> bool:
    """Return whether `RETURN_SIGN` stands for a carriage return in the drafts of this key or value."""
    return stored is not None and b"\r" in stored


def bytes_of(draft: Draft, stored: bytes | None, part: str) -> bytes:
    """The inverse of `draft_of`, for a draft that the user may have edited. Raises ValueError."""
    text = draft.text.replace(RETURN_SIGN, "\r") if has_returns(stored) else draft.text
    return parsed(text, draft.form, part)


def is_still_encoded(draft: Draft, original: Draft) -> bool:
    """Return whether the user chose Text for a draft in hex or base64, as if that converted it."""
    if draft.form != "text" or original.form not in ("hex", "base64") or not draft.text.strip():
        return False
    if original.form == "base64":  # Many words are valid base64.
        return draft.text == original.text
    return all(each in string.hexdigits for each in "".join(draft.text.split()))


def headers_text(headers: Iterable[tuple[str, bytes]]) -> str:
    r"""Return a line `name=value` for each header, with the escapes `\\`, `\n` and `\xHH`."""
    return "\n".join(
        _escaped(name.encode()).replace("=", r"\x3d") + "=" + _escaped(value) for name, value in headers
    )


def parse_headers(text: str) -> list[tuple[str, bytes]]:
    """The inverse of `headers_text`. Raises ValueError."""
    headers = []
    for line in filter(str.strip, text.split("\n")):
        name, equals, value = line.encode().partition(b"=")
        if not equals:
            raise ValueError(f"headers: '{line[:40]}' is not NAME=VALUE")
        headers.append((_ESCAPE.sub(_byte, name).decode(), _ESCAPE.sub(_byte, value)))
    return headers


def _escaped(data: bytes) -> str:
    text = data.replace(b"\\", rb"\\").replace(b"\n", rb"\n").decode(errors="backslashreplace")
    return "".join(
        it if it.isprintable() else "".join(rf"\x{byte:02x}" for byte in it.encode()) for it in text
    )


def _byte(escape: re.Match[bytes]) -> bytes:
    if not escape[1]:
        raise ValueError(r"a backslash in a header must start \\, \n or \xHH")
    return _ESCAPED.get(escape[1]) or bytes([int(escape[1][1:], 16)])
