"""The interface to the disk: files, directories, and the calls that make them survive a power failure.

All calls are synchronous. The caller decides what runs on the event loop (appends to the page cache, cached
reads) and what runs on a worker thread (flushes, uncached reads, deletions). Failures are the system's
OSError: ENOSPC for a full disk, EIO for a broken one. Data is durable only after `DiskFile.sync` or
`InPlaceFile.write_durably`, and file names only after `sync_directory`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol


class DiskFile(Protocol):
    """An open file. Positions are bytes from its start."""

    @property
    def path(self) -> Path: ...

    def size(self) -> int: ...

    def read(self, position: int, size: int) -> bytes:
        """Read `size` bytes, or fewer at the end of the file. May block on the disk."""
        ...

    def read_cached(self, position: int, size: int) -> bytes | None:
        """Read like `read` if all the data is in the page cache. Otherwise return None without blocking."""
        ...

    def append(self, buffers: Sequence[bytes]) -> None:
        """Write all buffers at the end. On OSError an unknown part of them may have been written."""
        ...

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes."""
        ...

    def sync(self) -> None:
        """Make the file's data and size durable (fdatasync).

        After an OSError, its state on disk is unknown.
        """
        ...

    def drop_cached(self, start: int, end: int) -> None:
        """Evict the file's bytes from `start` to `end` from the page cache, unless they are dirty.

        Only Linux can do this. Elsewhere it does nothing.
        """
        ...

    def close(self) -> None: ...


class InPlaceFile(Protocol):
    """An open file whose bytes can be overwritten."""

    def write_durably(self, position: int, data: bytes) -> None:
        """Write at `position`, which is at most the file's size, and make those bytes durable (O_DSYNC).

        After an OSError or a power failure during the call, each of their sectors may be old or new.
        """
        ...

    def close(self) -> None: ...


class DiskLock(Protocol):
    """A held file lock. If it is not released earlier, it is released when the process exits."""

    def is_at_its_path(self) -> bool:
        """Return whether the path that was locked still leads to the same file. Raises OSError."""
        ...

    def release(self) -> None: ...


@dataclass(frozen=True, slots=True)
class FileSystemSpace:
    """The size of a file system in bytes. `free` is what an ordinary user may still write."""

    total: int
    free: int


class FileSystem(Protocol):
    """The mounted file system that holds a directory."""

    @property
    def id(self) -> int:
        """An identifier that is the same for all directories on one file system."""
        ...

    def space(self) -> FileSystemSpace: ...

    def close(self) -> None: ...


class Disk(Protocol):
    """File and directory operations. Paths are absolute."""

    def open(self, path: Path, *, create: bool = False) -> DiskFile:
        """Open a file for reading and appending.

        Raises FileNotFoundError if it is missing and `create` is false.
        """
        ...

    def open_in_place(self, path: Path) -> InPlaceFile:
        """Open an existing file for overwriting. Raises FileNotFoundError if it is missing."""
        ...

    def read_file(self, path: Path) -> bytes:
        """Read a whole small file. Raises FileNotFoundError if it is missing."""
        ...

    def write_file(self, path: Path, data: bytes) -> None:
        """Replace a small file atomically and durably: write a copy, sync, rename, and sync the directory."""
        ...

    def exists(self, path: Path) -> bool: ...

    def file_size(self, path: Path) -> int: ...

    def file_id(self, path: Path) -> tuple[int, ...]:
        """Return what tells the file at `path` from any other, such as its copy, while it is kept open."""
        ...

    def modified_ms(self, path: Path) -> int:
        """Return the time of the file's last write, in ms since 1970-01-01 UTC."""
        ...

    def list_directory(self, path: Path) -> list[str]:
        """Return the directory's entries, sorted by name."""
        ...

    def make_directories(self, path: Path) -> None:
        """Create the directory and any missing parents."""
        ...

    def rename(self, source: Path, target: Path) -> None:
        """Rename `source` to `target`, replacing `target` if it is a file."""
        ...

    def remove_file(self, path: Path) -> None:
        """Remove the file, if it exists."""
        ...

    def remove_tree(self, path: Path) -> None:
        """Remove the directory and its contents, if it exists."""
        ...

    def sync_directory(self, path: Path) -> None:
        """Flush a directory (fsync), making the creation, renaming and removal of its files durable."""
        ...

    def lock(self, path: Path) -> DiskLock:
        """Lock a file exclusively, creating it if needed. Raises BlockingIOError if it is already locked."""
        ...

    def file_system(self, path: Path) -> FileSystem:
        """Open the file system that contains an existing directory. The caller must close it."""
        ...


def make_directories_durably(disk: Disk, path: Path) -> None:
    """Create a directory and its parents so that they survive a power failure. Raises OSError."""
    missing = [ancestor for ancestor in (path, *path.parents) if not disk.exists(ancestor)]
    disk.make_directories(path)
    for made in missing:
        disk.sync_directory(made.parent)
