"""The URLs of buckets, which are stored and shown, and so must never contain a credential."""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from typing import Final
from urllib.parse import quote, unquote

_FORMS: Final = "s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///folder"
_STORE: Final = re.compile(r"(s3|gs|az)://[A-Za-z0-9][\w.-]{0,254}(/(?!\.\.?(/|\Z))[\w.=+-]+)*", re.ASCII)
_FOLDER: Final = "file://"
_MAX_CHARACTERS: Final = 512


def checked_bucket_url(url: str) -> str:
    """Return the URL in its one stored spelling.

    Raises ValueError. The message never repeats the URL, since a wrong one may contain a secret.
    """
    if len(url) > _MAX_CHARACTERS:
        raise ValueError(f"a bucket's URL has at most {_MAX_CHARACTERS} characters")
    if re.search(r"[?#]", url) or ("@" in url and not url.startswith(_FOLDER + "/")):
        raise ValueError(
            "a bucket's URL is stored and shown, so it cannot contain a user, a password or a query; "
            "give options in tier_options and keys through tier_credentials"
        )
    if url.startswith(_FOLDER + "/"):
        path = PurePosixPath("/" + unquote(url.removeprefix(_FOLDER)).lstrip("/"))
        if path.name and ".." not in path.parts and str(path).isprintable():
            return _FOLDER + quote(str(path), safe="/:=+@")
    elif _STORE.fullmatch(url.rstrip("/")):
        return url.rstrip("/")
    raise ValueError(f"a bucket's URL must be {_FORMS}")


def folder_of(url: str) -> str | None:
    """Return the path that a checked URL names, or None if it names an object store."""
    return unquote(url.removeprefix(_FOLDER)) if url.startswith(_FOLDER) else None
