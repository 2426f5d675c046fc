"""Searches keys and values as people see them: by characters. This module performs no I/O.

Stored JSON can spell one text in several ways, such as `Müller` and `M\\u00fcller`, or `"id":77` and
`"id": 77`. A pattern is tried on each spelling that could make a difference to it.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Callable, Iterator
from contextlib import suppress

from streamctl.escaping import escape_line

_ESCAPE = re.compile(r'\\u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w|\\u[0-9a-fA-F]{4}|\\["\\/bfnrt]')


def readable_json(text: str) -> str:
    """Return JSON text with the characters themselves in place of all escapes that JSON does not require."""
    return _ESCAPE.sub(_readable, text) if "\\" in text else text


def _readable(found: re.Match[str]) -> str:
    character = _character(found)
    return found[0] if "\ud800" <= character <= "\udfff" else json.dumps(character, ensure_ascii=False)[1:-1]


def _character(found: re.Match[str]) -> str:
    try:
        return str(json.loads(f'"{found[0]}"'))
    except ValueError:
        return found[0]


class TextPattern:
    """A regular expression or, with `is_plain`, a text to find in any letter case. Raises `re.error`.

    `spaced` returns JSON with the spaces that the user sees in it, and raises ValueError for other text.
    """

    def __init__(self, text: str, *, is_plain: bool = False, spaced: Callable[[str], str] = str) -> None:
        self._spaced = spaced
        if is_plain:
            words = re.split(r"\s+", unicodedata.normalize("NFC", text))
            self.expression = "(?i)" + r"\s+".join(map(re.escape, words))
        else:
            self.expression = text
        self._search = re.compile(self.expression).search
        self._has_spaces = " " in self.expression or r"\s" in self.expression
        self._has_backslash = "\\\\" in self.expression
        self._has_bytes = not is_plain and r"\x" in text

    def search(self, data: bytes) -> bool:
        text = data.decode(errors="backslashreplace")
        if self._search(text):
            return True
        if text.isascii() and "\\" not in text and not (self._has_spaces or self._has_backslash):
            return False
        return any(map(self._search, self._spellings(data, text)))

    def _spellings(self, data: bytes, text: str) -> Iterator[str]:
        if self._has_bytes:
            yield data.decode("latin-1")
        if self._has_backslash:
            yield escape_line(text)
        texts = [text]
        if self._has_spaces:
            with suppress(ValueError, RecursionError):
                texts.append(self._spaced(text))
        for each in texts:
            forms = [readable_json(each), _ESCAPE.sub(_character, each)] if "\\" in each else [each]
            for form in forms:
                if (normal := unicodedata.normalize("NFC", form)) != text:
                    yield normal
