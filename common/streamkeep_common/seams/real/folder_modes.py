"""Keeps the copy of a backup in a folder from the users of the machine who cannot read the original."""

from __future__ import annotations

import asyncio
import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path


async def protect_copy(original: str | None, copy: str) -> bool:
    """Create the folder `copy`, closed to those who cannot read `original` (None for an object store).

    Returns False if it is open to more users. A folder that exists keeps its mode, on which they may depend.
    """
    return os.name != "posix" or await asyncio.to_thread(_protect, original, copy)


def _protect(original: str | None, copy: str) -> bool:
    closed = (
        stat.S_IRWXO if original is None else _cannot_enter(Path(original)) | _cannot_read(Path(original))
    )
    try:
        if closed and original is not None and Path(original).stat().st_gid != _group_of(Path(copy)):
            closed |= stat.S_IRWXG
        Path(copy).mkdir(0o777 & ~closed, exist_ok=True)
    except OSError:  # The first write reports what is wrong with the destination.
        return True
    return not closed & ~_cannot_enter(Path(copy))


def _group_of(folder: Path) -> int:
    """Return the group that the folder has, or would get."""
    if folder.exists():
        return folder.stat().st_gid
    with tempfile.TemporaryFile(dir=folder.parent) as probe:
        return os.fstat(probe.fileno()).st_gid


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
