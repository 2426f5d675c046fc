"""Refuses to change anything at the path of a directory that is no longer the one that was locked.

A mount, a move or a restore can put another directory at the same path. A server's files, written there,
would make the next start discard what that directory holds.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from streamkeep_common.seams.disk import Disk, DiskFile, DiskLock, FileSystem, InPlaceFile


def check_written(disk: Disk, path: Path, size_bytes: int = 0) -> None:
    """Raise OSError unless the file at `path` has the `size_bytes` that were written to it. Blocking.

    An open file keeps taking writes and syncs after it has been deleted, or replaced by a copy.
    """
    with suppress(FileNotFoundError, NotADirectoryError):
        if disk.file_size(path) >= size_bytes:
            return
    raise _replaced(path)


def check_same_file(disk: Disk, path: Path, file_id: tuple[int, ...]) -> None:
    """Raise OSError unless `path` still leads to the open file with this `Disk.file_id`. Blocking."""
    if not _is_same_file(disk, path, file_id):
        raise _replaced(path)


def _is_same_file(disk: Disk, path: Path, file_id: tuple[int, ...]) -> bool:
    try:
        return disk.file_id(path) == file_id
    except (FileNotFoundError, NotADirectoryError):
        return False


def _replaced(path: Path) -> OSError:
    return OSError(errno.ESTALE, f"{path} was deleted, moved, replaced or mounted over while in use")


class _Claim(NamedTuple):
    has_lock: Callable[[], bool]
    has_identity: Callable[[], bool] = lambda: True


class ClaimedDisk:
    """Implements `seams.Disk`. Locking a file claims its directory, and each write inside calls `check`.

    Files that are already open stay in the directory that was locked. Usable on any thread.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._claims: dict[str, _Claim] = {}
        """By their paths with a final slash, the deepest first."""

    def lock(self, path: Path) -> DiskLock:
        lock = self._disk.lock(path)
        self._claim(path.parent, lock.is_at_its_path)
        return lock

    def share_lock(self, path: Path, file_id: tuple[int, ...]) -> None:
        """Claim the directory of a file that the parent process has locked."""
        self._claim(path.parent, partial(_is_same_file, self._disk, path, file_id))

    def _claim(self, directory: Path, has_lock: Callable[[], bool]) -> None:
        claims = self._claims | {f"{directory}{os.sep}": _Claim(has_lock)}
        self._claims = dict(sorted(claims.items(), key=lambda item: -len(item[0])))

    def require(self, directory: Path, has_identity: Callable[[], bool]) -> None:
        """Also ask `has_identity` before a claimed directory's own entries are changed.

        The lock tells a directory from its copy, and is cheap enough for every file below it. It does not
        show that another directory's files were copied over these.
        """
        root = f"{directory}{os.sep}"
        self._claims[root] = self._claims[root]._replace(has_identity=has_identity)

    def check(self, path: Path) -> None:
        """Raise OSError if `path` is or lies in a claimed directory that has been replaced. Blocking."""
        text = f"{path}{os.sep}"
        for root, claim in self._claims.items():
            if text.startswith(root):
                is_in_subdirectory = text.count(os.sep, len(root)) > 1
                if claim.has_lock() and (is_in_subdirectory or claim.has_identity()):
                    return
                raise OSError(errno.ESTALE, "the directory was moved, emptied, unmounted or mounted over")

    def open(self, path: Path, *, create: bool = False) -> DiskFile:
        self.check(path)
        return self._disk.open(path, create=create)

    def open_in_place(self, path: Path) -> InPlaceFile:
        self.check(path)
        return self._disk.open_in_place(path)

    def write_file(self, path: Path, data: bytes) -> None:
        self.check(path)
        self._disk.write_file(path, data)

    def make_directories(self, path: Path) -> None:
        self.check(path)
        self._disk.make_directories(path)

    def rename(self, source: Path, target: Path) -> None:
        self.check(target)
        self._disk.rename(source, target)

    def remove_file(self, path: Path) -> None:
        self.check(path)
        self._disk.remove_file(path)

    def remove_tree(self, path: Path) -> None:
        self.check(path)
        self._disk.remove_tree(path)

    def sync_directory(self, path: Path) -> None:
        self.check(path)
        self._disk.sync_directory(path)

    def read_file(self, path: Path) -> bytes:
        return self._disk.read_file(path)

    def exists(self, path: Path) -> bool:
        return self._disk.exists(path)

    def file_size(self, path: Path) -> int:
        return self._disk.file_size(path)

    def file_id(self, path: Path) -> tuple[int, ...]:
        return self._disk.file_id(path)

    def modified_ms(self, path: Path) -> int:
        return self._disk.modified_ms(path)

    def list_directory(self, path: Path) -> list[str]:
        return self._disk.list_directory(path)

    def file_system(self, path: Path) -> FileSystem:
        return self._disk.file_system(path)
