"""Finds out whether a backup's copy in a folder is open to users who cannot read the original."""

from __future__ import annotations

import asyncio
import os
import stat
from contextlib import suppress
from pathlib import Path


async def is_as_private(original: str | None, copy: str) -> bool:
    """Return whether `copy` is closed to all who cannot read `original` (None: an object store)."""
    return os.name != "posix" or await asyncio.to_thread(_is_as_private, original, Path(copy))


def _is_as_private(original: str | None, copy: Path) -> bool:
    closed = (
        stat.S_IRWXO if original is None else _cannot_enter(Path(original)) | _cannot_read(Path(original))
    )
    try:
        if closed and original is not None and Path(original).stat().st_gid != copy.stat().st_gid:
            closed |= stat.S_IRWXG
        return not closed & ~_cannot_enter(copy)
    except FileNotFoundError:  # There is nothing to read.
        return True


def _cannot_enter(folder: Path) -> int:
    """Return the mode bits of those who are kept out by this folder or by its bucket's."""
    return _lacking(folder, 0o111) | _lacking(folder.parent, 0o111)


def _cannot_read(folder: Path) -> int:
    """A cluster that was secured later has private files in open folders."""
    closed = 0
    for each in folder.rglob("*"):
        with suppress(FileNotFoundError):  # Its cluster has just deleted it.
            closed |= _lacking(each, 0o444)
        if closed:
            break
    return closed


def _lacking(path: Path, right: int) -> int:
    mode = path.stat().st_mode
    return sum(who for who in (stat.S_IRWXG, stat.S_IRWXO) if not mode & who & right)
