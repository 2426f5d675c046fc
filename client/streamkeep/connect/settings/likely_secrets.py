"""Finds what looks like a secret in settings that are not declared as secret. No I/O.

Only the user knows, so the result is a warning. It must be rare for harmless settings, or nobody reads it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from urllib.parse import unquote_plus

from streamkeep._program.references import REFERENCE
from streamkeep.connect.settings.definition import Definition

_SECRET_NAME = re.compile(
    r"(password|passwd|pwd|secret|token|credentials?|signature|\bsig|auth|authorization|cookie"
    r"|(api|access|private|secret)[-_]?key)$",
    re.IGNORECASE,
)
_TOKEN = re.compile(
    r"(?=[0-9]*[A-Za-z])(?=[A-Za-z]*[0-9])[A-Za-z0-9]{12,}|(?=[a-z]*[A-Z])(?=[A-Z]*[a-z])[A-Za-z]{20,}"
)
"""A run of characters that is unlikely to be a word or a number."""
_SHORT_TOKEN = re.compile(r"(?:.*?(?:[0-9](?=[a-z])|[a-z](?=[0-9]))){3}", re.IGNORECASE)
"""Changes between letters and digits three times, which a name such as `orders2024` does not."""
_BEFORE_TOKEN = re.compile(r"/(?:(?:web)?hooks?|key|token|push)(?=/)", re.IGNORECASE)
_LETTERS_AND_DIGITS = re.compile(r"(?=.*[0-9])(?=.*[A-Za-z])[A-Za-z0-9]+")
_API_VERSION = re.compile(r"v[0-9]+(p[0-9]+)?(alpha|beta)[0-9]*")
_SHORT_WORD = re.compile(r"[\w-]{6,64}")
_WEB_URL = re.compile(
    r"\s*(?:(?:http|ws)s?://(?P<login>[^/?#]*@)?[^/?#]*|\0(?=[/?]))(?P<target>.*)", re.I | re.S
)
_PARAMETER = re.compile(r"[?&]([^=&]+)=([^&]+)")
_PLACEHOLDER = "\0"
"""Stands for a reference, which is not stored."""


def secret_warnings(definition: Definition) -> Iterator[str]:
    """Yield a warning for each setting that seems to have a secret written out. None quotes the value."""
    for path, text in _texts((), definition.config):
        if _looks_secret(path, REFERENCE.sub(_PLACEHOLDER, text)):
            variable = re.sub("[^A-Z0-9]+", "_", f"{definition.name}_{path[-1]}".upper())
            yield (
                f"setting '{'.'.join(path)}' seems to hold a secret, which is stored in a topic for everyone "
                f'who may see connectors. Write "${{env:{variable}}}" or "${{file:PATH}}" in its place, '
                "give the value to the workers, and replace the secret, because the topic may keep it"
            )


def _texts(path: tuple[str, ...], value: object) -> Iterator[tuple[tuple[str, ...], str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict):
        for name, each in value.items():
            yield from _texts((*path, name), each)
    elif isinstance(value, list | tuple):
        for each in value:
            yield from _texts(path, each)


def _looks_secret(path: tuple[str, ...], text: str) -> bool:
    if url := _WEB_URL.match(text):
        return _has_secret(url["login"] or "", url["target"])
    if path[0].endswith("headers") and len(path) > 1:
        return is_secret_pair(path[-1], text) or _TOKEN.search(text) is not None
    return _is_literal(text) and _SECRET_NAME.search(path[-1]) is not None


def _has_secret(login: str, target: str) -> bool:
    return (
        _is_literal(login)
        or _TOKEN.search(unquote_plus(target)) is not None
        or any(is_secret_pair(name, value) for name, value in _PARAMETER.findall(target))
        or _has_short_token(unquote_plus(target))
    )


def _has_short_token(target: str) -> bool:
    """Less evidence is needed in the part of a path that follows a name such as `hooks`."""
    _, *after_name = _BEFORE_TOKEN.split(target.partition("?")[0], maxsplit=1)
    return any(map(_SHORT_TOKEN.match, _words(target))) or any(
        map(_LETTERS_AND_DIGITS.fullmatch, _words("".join(after_name)))
    )


def _words(text: str) -> list[str]:
    return [each for each in _SHORT_WORD.findall(text) if not _API_VERSION.fullmatch(each)]


def is_secret_pair(name: str, value: str) -> bool:
    """In a request, unlike among a table's settings, a `key` is usually a password."""
    return _is_literal(value) and (name.lower().endswith("key") or _SECRET_NAME.search(name) is not None)


def _is_literal(text: str) -> bool:
    return bool(text) and _PLACEHOLDER not in text
