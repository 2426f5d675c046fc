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
        """Write a file atomically and durably, unless it exists. Of several attempts, the first counts."""

    async def names_in(self, folder: str) -> list[str]:
        """Return the names of the files in a folder, which need not exist."""

    async def files_below(self, folder: str, extension: str, limit: int | None = None) -> list[Listed]:
        """Return up to `limit` of the files in a folder and its subfolders that `has_extension` accepts."""

    async def read(self, name: str, part: range | None = None) -> bytes:
        """Return a file's bytes, or a part of them, which must not reach beyond its end."""


def has_extension(name: str, extension: str) -> bool:
    return name.removesuffix(".gz").endswith(extension)
