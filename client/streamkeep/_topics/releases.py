"""Lets the stored state of Streams and Connect name the release that it needs, as feature levels do for
servers.

A release that stores what an earlier one would misread first sets `needs_release` in the JSON record that
describes the application or connector. This module performs no I/O.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from streamkeep_common.version import MAX_VERSION_LENGTH, VERSION

_RELEASE = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})\.([0-9]{1,9})(?:(?:a|b|rc|\.dev)[0-9]{1,9})?")


def needed_release(record: bytes) -> str:
    """Return the record's `needs_release`, or "" if it has none.

    This looks at no other field, since a later release may have changed them all. A record that is not a JSON
    object names no release, and is left for the caller's decoder to report.
    """
    try:
        fields = json.loads(record)
    except (ValueError, RecursionError):
        return ""
    return str(fields.get("needs_release", "")) if isinstance(fields, dict) else ""


def can_read(needed: str) -> bool:
    """Return whether this code is the release `needed` or a later one. A form that it does not know is later.

    A development version or a release candidate counts as the release that it leads to, because 0.9.0.dev0
    must read what it has stored for 0.9.0.
    """
    if not needed:
        return True
    wanted, own = _numbers(needed), _numbers(VERSION)
    assert own is not None, "scripts/set_version.py allows no other form"
    return wanted is not None and wanted <= own


def check_release(subject: str, needed: str, error: Callable[[str], Exception]) -> None:
    """Raise `error` unless this code can read the state of `subject`, such as "application 'orders'"."""
    if not can_read(needed):
        raise error(
            f"{subject} has stored state that needs Streamkeep {needed[:MAX_VERSION_LENGTH]} or later, and "
            f"this process runs {VERSION}, which could misread it; upgrade Streamkeep in this process"
        )


def _numbers(version: str) -> tuple[int, ...] | None:
    match = _RELEASE.fullmatch(version)
    return None if match is None else tuple(map(int, match.groups()))
