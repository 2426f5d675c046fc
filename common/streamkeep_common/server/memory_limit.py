"""Finds the memory limit that a container or service manager imposes on this process."""

from __future__ import annotations

from pathlib import Path

_LIMITS = ("memory.max", "memory/memory.limit_in_bytes")
"""The limit files of cgroup v2 and v1, as seen inside a container."""


def memory_limit_bytes(cgroup: Path = Path("/sys/fs/cgroup")) -> int | None:
    """Return this process's cgroup memory limit, or None if it is unlimited or cannot be determined."""
    for name in _LIMITS:
        try:
            text = (cgroup / name).read_text().strip()
        except OSError:
            continue
        return int(text) if text.isdecimal() and int(text) < 2**60 else None  # v1: a huge value is no limit
    return None
