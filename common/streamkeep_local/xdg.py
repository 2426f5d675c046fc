"""Locates the user's data and state directories, according to the XDG Base Directory Specification."""

from __future__ import annotations

import os
from pathlib import Path


def base_directory(variable: str, fallback: str) -> Path:
    """Return the directory in the environment variable `variable`, or ~/`fallback` if the variable is unset
    or, as the specification requires, if its path is relative.
    """
    value = os.environ.get(variable, "")
    return Path(value) if Path(value).is_absolute() else _home() / fallback


def _home() -> Path:
    """Return the user's home directory, or `/` if it is unknown, as it can be in a container."""
    try:
        return Path.home()
    except RuntimeError:
        return Path("/")
