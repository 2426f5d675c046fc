"""Keeps the copy of a backup in a folder from the users of the machine who cannot read the original."""

from __future__ import annotations

import asyncio
import os
import stat
from contextlib import suppress
from pathlib import Path

from streamkeep.backup import findings
from streamkeep_common.bucket_urls import folder_of
from streamkeep_common.findings import Finding


async def protect_copy(original_url: str, copy_url: str) -> list[Finding]:
    """Create the copy's folder, closed to those who cannot read the original.

    A folder that exists keeps its mode, since others may depend on it, and is reported if that is wider.
    """
    original, copy = folder_of(original_url), folder_of(copy_url)
    if copy is None or os.name != "posix":
        return []
    return await asyncio.to_thread(_protect, original, copy)


def _protect(original: str | None, copy: str) -> list[Finding]:
    closed = (
        stat.S_IRWXO if original is None else _cannot_enter(Path(original)) | _cannot_read(Path(original))
    )
    try:
        Path(copy).mkdir(0o777 & ~closed, exist_ok=True)
    except OSError:  # The first write reports what is wrong with the destination.
        return []
    return [findings.COPY_READABLE(item=copy)] if closed & ~_cannot_enter(Path(copy)) else []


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
