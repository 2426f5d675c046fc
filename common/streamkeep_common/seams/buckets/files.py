"""Reads the files that a bucket's settings name. No message repeats a path, which may be a misplaced key."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from streamkeep_common.limits import KIB, MIB

_MAX_KEY_CHARACTERS: Final = 64 * KIB
_MAX_CA_CHARACTERS: Final = 4 * MIB
_CA_VARIABLE: Final = "AWS_CA_BUNDLE"
_FILE_OPTIONS: Final = ("ca_file", "service_account", "application_credentials")


def read_keys(path: str) -> str:
    """Return the text of the file that `tier_credentials` names. Raises ValueError."""
    return _read(path, "tier_credentials", _MAX_KEY_CHARACTERS)


def read_authorities(url: str, ca_file: str | None) -> str:
    """Return the certificates that a store trusts besides the system's, or "". Raises ValueError."""
    if ca_file:
        return _read_certificates(ca_file)
    if url.startswith("s3") and (path := os.environ.get(_CA_VARIABLE)):
        with suppress(ValueError):  # It may be meant for other programs, and the store may not need it.
            return _read_certificates(path)
    return ""


def file_versions(options: Mapping[str, str]) -> list[tuple[int, int, int]]:
    """Return a value that changes with the files that opening a store with these options would read."""
    versions = []
    for path in filter(None, [*map(options.get, _FILE_OPTIONS), os.environ.get(_CA_VARIABLE)]):
        with suppress(OSError):  # opening the store reports it
            status = Path(path).stat()
            versions.append((status.st_ino, status.st_size, status.st_mtime_ns))
    return versions


def _read_certificates(path: str) -> str:
    if "-----BEGIN CERTIFICATE-----" not in (text := _read(path, "ca_file", _MAX_CA_CHARACTERS)):
        raise ValueError("the file that ca_file names has no certificate in PEM format")
    return text


def _read(path: str, setting: str, max_characters: int) -> str:
    try:
        with open(path, encoding="utf-8-sig", errors="replace") as file:
            text = file.read(max_characters + 1)
    except OSError as error:
        raise ValueError(f"cannot read the file that {setting} names: {error.strerror}") from None
    if len(text) > max_characters:
        raise ValueError(f"the file that {setting} names is too large")
    return text
