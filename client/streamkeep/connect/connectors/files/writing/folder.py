"""Writes a sink's files to a local folder."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
from itertools import islice
from pathlib import Path

from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.writing.destination import Listed, has_extension
from streamkeep_common.platforms import flush_directory, flush_file


class Folder:
    """Writes files to a local folder atomically. Each is written in `.staging`, flushed and then linked, so
    readers never see a partial file."""

    def __init__(self, path: str) -> None:
        if not path or re.match(r"\w+:/", path):
            raise ValueError(
                "the path must be a local folder; for a bucket such as s3://bucket, use the 'objects' sink"
            )
        self.root = Path(path).expanduser().absolute()
        self.location = str(self.root)

    async def check(self) -> None:
        """Raise Refused unless the folder is writable or can be created."""
        nearest = next(path for path in (self.root, *self.root.parents) if path.exists())
        if not (nearest.is_dir() and os.access(nearest, os.W_OK | os.X_OK)):
            raise Refused(f"{nearest} is not a folder that this user may write to")

    async def create(self, name: str, data: bytes) -> None:
        """Write a file durably, unless it exists."""
        await asyncio.to_thread(self._create, self.root / name, data)

    async def names_in(self, folder: str) -> list[str]:
        """Return the names of the files in a subfolder, which need not exist."""
        try:
            return await asyncio.to_thread(os.listdir, self.root / folder)
        except FileNotFoundError:
            return []

    async def files_below(self, folder: str, extension: str, limit: int | None = None) -> list[Listed]:
        """Return up to `limit` of the files with an extension in a subfolder and below it."""

        def listing() -> list[Listed]:
            paths = (self.root / folder).rglob(f"*{extension}*")
            files = (each for each in paths if has_extension(each.name, extension) and each.is_file())
            return list(map(self._listed, islice(files, limit)))

        return await asyncio.to_thread(listing)

    async def read(self, name: str, part: range | None = None) -> bytes:
        """Return a file's bytes, or a part of them."""
        return await asyncio.to_thread(_read, self.root / name, part)

    def _listed(self, path: Path) -> Listed:
        status = path.stat()
        return Listed(status.st_mtime, str(path.relative_to(self.root)), status.st_size)

    def _create(self, path: Path, data: bytes) -> None:
        staging = self.root / ".staging"
        existing = next(folder for folder in (self.root, *self.root.parents) if folder.exists())
        staging.mkdir(parents=True, exist_ok=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            if not path.exists():
                # A previous owner of the partition may still be writing, so each attempt has its own name.
                temporary = staging / f"{path.name}.{secrets.token_hex(8)}.tmp"
                _write(temporary, data)
                _publish(temporary, path)
        finally:
            for leftover in staging.iterdir():
                if leftover.name.startswith(path.name):
                    leftover.unlink(missing_ok=True)
        for folder in path.parents:
            if folder.is_relative_to(existing):
                flush_directory(folder)


def _publish(temporary: Path, path: Path) -> None:
    """Give a file its name. Unlike a rename, a link never replaces what another task has just published."""
    try:
        path.hardlink_to(temporary)
    except OSError:
        if not path.exists():  # Some file systems have no links.
            temporary.replace(path)


def _write(path: Path, data: bytes) -> None:
    with open(path, "xb") as file:
        file.write(data)
        file.flush()
        flush_file(file.fileno())


def _read(path: Path, part: range | None) -> bytes:
    with open(path, "rb") as file:
        if part is None:
            return file.read()
        file.seek(part.start)
        return file.read(len(part))
