"""Quotes a secret according to its position in a URL or a libpq connection string. No I/O.

A value that is already correctly quoted keeps its meaning, so `p%40ss` in a URL is the password `p@ss`.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

_URL: Final = r"\s*[A-Za-z][\w+.:-]*://"
_BEFORE_USER: Final = re.compile(_URL + r"[^:/?#]*")
_BEFORE_PASSWORD: Final = re.compile(_URL + r"[^:/?#]*:[^/?#@]*")
_REST_OF_USER_INFO: Final = re.compile(r"[^/?#]*@")
_BEFORE_PARAMETER: Final = re.compile(
    _URL + r".*[?&][\w.-]*(password|passwd|pwd|secret|token|key|signature)=[^&#]*", re.I | re.S
)
_BEFORE_KEYWORD_VALUE: Final = re.compile(
    r"\s*(?:\w+\s*=\s*(?:'(?:\\.|[^'\\])*'\s*|(?!')(?:\\.|[^\s\\;])+\s+))*(?:ssl)?password\s*=\s*('?)", re.S
)
_LIBPQ_KEYWORD: Final = re.compile(r"(^|\s)(host|hostaddr|dbname|user|service)\s*=")
_SAFE_IN_USER_INFO: Final = "!$&'()*+,;="
"""The characters that are not percent-encoded in a URL's user name or password.

RFC 3986 allows them there, and programs that do not decode their URL need them unchanged.
"""
_PERCENT_ENCODED: Final = re.compile(r"([^%@]|%(?!00)[0-9A-Fa-f]{2})*")
_ESCAPED_IN_QUOTES: Final = r"([^'\\]|\\['\\\s])*"
_ESCAPED_WITHOUT_QUOTES: Final = rf"'{_ESCAPED_IN_QUOTES}'|(?!')([^\s\\]|\\['\\\s])+"


def quoted(value: str, before: str, after: str) -> str:
    """Return `value` quoted for insertion between the texts `before` and `after`. It is unchanged unless that
    position holds a credential in a URL or connection string."""
    if _REST_OF_USER_INFO.match(after):
        if _BEFORE_PASSWORD.fullmatch(before):
            return _percent_encoded(value, _SAFE_IN_USER_INFO)
        if _BEFORE_USER.fullmatch(before):  # The value may be `user:password`.
            return ":".join(_percent_encoded(each, _SAFE_IN_USER_INFO) for each in value.split(":", 1))
    if _BEFORE_PARAMETER.fullmatch(before):
        return _percent_encoded(value, "+" if _is_percent_encoded(value) else "")  # `+` may be a space.
    if _LIBPQ_KEYWORD.search(f"{before} {after}") and (found := _BEFORE_KEYWORD_VALUE.fullmatch(before)):
        return _escaped(value, is_in_quotes=bool(found[1]))
    return value


def _percent_encoded(value: str, safe: str) -> str:
    return quote(value, safe + "%" if _is_percent_encoded(value) else safe, errors="surrogateescape")


def _is_percent_encoded(value: str) -> bool:
    return "%" in value and bool(_PERCENT_ENCODED.fullmatch(value)) and "\ufffd" not in unquote(value)


def _escaped(value: str, *, is_in_quotes: bool) -> str:
    if re.fullmatch(_ESCAPED_IN_QUOTES if is_in_quotes else _ESCAPED_WITHOUT_QUOTES, value):
        return value
    return re.sub(r"['\\\s]", r"\\\g<0>", value) or "''"
