"""Hides the secrets of a request in a text from its server, which may quote the request. No I/O."""

from __future__ import annotations

import html
import logging
import re
from base64 import b64decode
from collections.abc import Iterable, Iterator
from contextlib import suppress
from urllib.parse import unquote, unquote_to_bytes

import httpx2

from streamkeep.connect.settings.likely_secrets import is_secret_pair
from streamkeep.connect.settings.secrets import HIDDEN, MIN_LENGTH

_TOKEN_LENGTH = 8
_DELIMITERS = (re.compile(r"[\s/?&=;]"), re.compile(r"""[\s/?&=;,:"']"""))
"""The second ones separate the parts of some values, and belong to the token in others."""
_PARAMETER = re.compile(r"([\w.-]+)=([^\s&;]+)")
_WORD = re.compile(rf"[A-Za-z0-9_+-]{{{_TOKEN_LENGTH},}}")
_UNLIKE_A_NAME = re.compile(r"[0-9]|(?:[a-z][A-Z].*?){3}")
_ESCAPE = re.compile(
    r"(?P<bytes>(?:(?:%|\\x)[0-9a-f]{2})+)|(?P<utf16>(?:\\u[0-9a-f]{4})+)|(?P<entity>&#?\w{1,12};)"
    r"|\\(?!\w)",
    re.IGNORECASE | re.ASCII,
)
"""An escape of a URL, JSON or HTML."""
_MAX_LAYERS = 5


class RequestSecrets:
    """Whatever a request has beyond its origin and its body. Any of it may be what lets the sender in."""

    def __init__(self, urls: Iterable[httpx2.URL], header_values: Iterable[str]) -> None:
        texts = [part for url in urls for part in _private_parts(url)]
        texts += [part for value in header_values for part in (value, *_basic_login_in(value))]
        self._pattern = _pattern_of_all(texts)
        words = [word for text in texts for word in _WORD.findall(_unescaped(text))]
        self._token_slices = {each for word in words if _UNLIKE_A_NAME.search(word) for each in _slices(word)}

    def hide(self, text: str) -> str:
        """Return the text without secrets. It keeps its escapes unless it quotes one."""
        plain = _unescaped(text)
        hidden = self._hide_as_written(plain)
        return hidden if hidden != plain else self._hide_as_written(text)

    def hide_in_log(self, record: logging.LogRecord) -> bool:
        """A filter for `logging`, which passes every record."""
        record.msg, record.args = self.hide(record.getMessage()), ()
        return True

    def _hide_as_written(self, text: str) -> str:
        return _WORD.sub(self._hide_part_of_token, self._pattern.sub(HIDDEN, text))

    def _hide_part_of_token(self, word: re.Match[str]) -> str:
        """A server may cut a token, or quote it without its prefix."""
        return word[0] if self._token_slices.isdisjoint(_slices(word[0])) else HIDDEN


def _private_parts(url: httpx2.URL) -> tuple[str, ...]:
    path, _, query = url.raw_path.decode().partition("?")
    return url.username, url.password, path, query


def _basic_login_in(header_value: str) -> list[str]:
    """Return the user and the password of Basic authentication, which the server sees decoded."""
    scheme, _, encoded = header_value.partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):  # Then the server cannot decode it either.
            return b64decode(encoded).decode(errors="replace").split(":", 1)
    return []


def _pieces(text: str) -> Iterator[str]:
    """Yield the text, and the parts of it that a server might quote alone."""
    yield text
    yield from text.split()[1:]  # What follows a scheme such as Bearer.
    yield from (value for name, value in _PARAMETER.findall(text) if is_secret_pair(name, value))
    for piece in (piece for delimiter in _DELIMITERS for piece in delimiter.split(text)):
        # Hiding a short word, such as the `orders` of /api/orders, would garble the server's explanation.
        is_short_word = len(piece) < _TOKEN_LENGTH and piece.isalpha() and piece.islower()
        if not is_short_word:
            yield piece


def _pattern_of_all(texts: Iterable[str]) -> re.Pattern[str]:
    """Match any piece of these texts. The longest come first, so that no rest of a secret stays visible."""
    pieces = {piece for text in texts for piece in _pieces(text) if len(unquote(piece)) >= MIN_LENGTH}
    forms = {form for piece in pieces for form in (piece, _unescaped(piece)) if form}
    patterns = [_pattern(each) for each in sorted(forms, key=len, reverse=True)]
    return re.compile("|".join([re.escape(HIDDEN), *patterns]), re.IGNORECASE)


def _pattern(secret: str) -> str:
    """A form has `+` for a space, so either can come back as the other."""
    return "[+ ]".join(map(re.escape, re.split("[+ ]", secret)))


def _slices(word: str) -> Iterator[str]:
    return (word[start : start + _TOKEN_LENGTH].lower() for start in range(len(word) - _TOKEN_LENGTH + 1))


def _unescaped(text: str) -> str:
    """Undo all escapes. They come in layers if, say, a proxy puts a server's JSON into a string."""
    text = text.replace("\0", "")  # They lie between the letters of a response in UTF-16.
    for _ in range(_MAX_LAYERS):
        text = _ESCAPE.sub(_meaning, text)
    return text


def _meaning(escape: re.Match[str]) -> str:
    written = escape[0]
    if escape["bytes"]:
        data = unquote_to_bytes(written.lower().replace("\\x", "%"))
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data.decode("latin-1")
    if escape["utf16"]:
        return bytes.fromhex(written.lower().replace("\\u", "")).decode("utf-16-be", errors="replace")
    return html.unescape(written) if escape["entity"] else ""
