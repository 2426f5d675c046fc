"""Refuses to change anything at the path of a log directory that is no longer the one that was locked.

A mount, a move or a restore can put another directory at the same path. A checkpoint or a clean-shutdown
marker written there would make the next start discard that directory's records.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

from streamkeep_broker.log.directories.identity import Claim, DirectoryRefusedError, read_identity
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS
from streamkeep_common.seams import Disk, DiskFile, DiskLock, FileSystem, InPlaceFile


class ClaimedDisk:
    """Implements `seams.Disk`. Calls that can write inside a claimed directory first `check` it.

    Files that are already open stay in the directory that was locked. Usable on any thread.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._claims: dict[str, Claim] = {}
        """By their paths with a final slash, the deepest first."""

    def guard(self, directory: Path, claim: Claim) -> None:
        """Check all later writes inside `directory` against the claim."""
        claims = self._claims | {f"{directory}{os.sep}": claim}
        self._claims = dict(sorted(claims.items(), key=lambda item: -len(item[0])))

    def check(self, path: Path) -> None:
        """Raise OSError if `path` is or lies in a claimed directory that has been replaced. Blocking."""
        # The lock tells a directory from its copy, and is cheap enough for every file of a log. Only the
        # identity file shows that another directory's files were copied over these.
        text = f"{path}{os.sep}"
        for root, claim in self._claims.items():
            if text.startswith(root):
                is_inside_log = text.count(os.sep, len(root)) > 1
                if claim.lock.is_at_its_path() and (is_inside_log or self._has_identity(Path(root), claim)):
                    return
                raise OSError(errno.ESTALE, "the directory was moved, emptied, unmounted or mounted over")

    def _has_identity(self, directory: Path, claim: Claim) -> bool:
        try:
            found = read_identity(self._disk, directory)
        except DirectoryRefusedError:
            return False
        except OSError as error:
            if error.errno not in OUT_OF_DESCRIPTORS:
                raise
            return True  # the lock is in place, and renaming or removing files must go on
        return found is not None and found.directory_id == claim.identity.directory_id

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

    def modified_ms(self, path: Path) -> int:
        return self._disk.modified_ms(path)

    def list_directory(self, path: Path) -> list[str]:
        return self._disk.list_directory(path)

    def lock(self, path: Path) -> DiskLock:
        return self._disk.lock(path)

    def file_system(self, path: Path) -> FileSystem:
        return self._disk.file_system(path)
