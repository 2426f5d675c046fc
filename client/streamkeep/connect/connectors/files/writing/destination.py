"""What a sink needs of the place where it writes its files."""

from __future__ import annotations

from typing import NamedTuple, Protocol


class Listed(NamedTuple):
    """A file in a destination. Files sort by their age."""

    modified_s: float
    name: str
    size: int


class Destination(Protocol):
    """The place where a sink writes its files: a local folder or a bucket."""

    location: str
    """The absolute path or the URL, for messages."""

    async def check(self) -> None:
        """Raise if the destination cannot be used."""

    async def create(self, name: str, data: bytes) -> None:
        """Write a file atomically and durably, unless it exists."""

    async def names_in(self, folder: str) -> list[str]:
        """Return the names of the files in a folder, which need not exist."""

    async def parquet_files(self, folder: str, limit: int) -> list[Listed]:
        """Return up to `limit` of the Parquet files in a folder and its subfolders."""

    async def read_end(self, file: Listed, size: int) -> bytes:
        """Return the last `size` bytes of a file, or all of a shorter one."""
