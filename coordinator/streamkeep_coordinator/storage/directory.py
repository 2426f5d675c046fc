"""Manages a coordinator's data directory: its lock, and the file that identifies its owner and cluster.

A directory is *unformatted* until `format` writes a cluster id into it. Until then, its coordinator has
neither voted nor acknowledged any log entry. The `directory_id` is chosen at creation and never reused.

A damaged directory is abandoned as a whole: `quarantine` moves its files into a `damaged-<n>` subdirectory.
The identity file moves first, so after a crash midway the directory still counts as damaged.
"""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from random import Random

from streamkeep_common.limits import ID_BYTES
from streamkeep_common.seams import Disk, DiskLock, make_directories_durably
from streamkeep_coordinator.storage.errors import CorruptFileError, DataDirectoryError
from streamkeep_coordinator.storage.identity import (
    MAX_IDENTITY_BYTES,
    BadIdentityError,
    Identity,
    UnknownFormatError,
    pack_identity,
    unpack_identity,
)
from streamkeep_coordinator.storage.marks import MARKS, Mark, Marks

IDENTITY = "identity.json"
LOCK = "lock"
_DAMAGED = "damaged-"
_REASON = "reason.txt"
_CONTENT = re.compile(r"(log-\d+\.wal|snapshot-[\d-]+\.(snap|received)|marks).*")
_KEPT = re.compile(rf"{LOCK}|lost\+found|{_DAMAGED}\d+")

__all__ = ["IDENTITY", "LOCK", "DataDirectory", "Identity"]


class DataDirectory:
    """One coordinator's data directory. Keep it open while any of its files is in use."""

    def __init__(self, disk: Disk, path: Path, rng: Random) -> None:
        self._disk = disk
        self._rng = rng
        self._lock: DiskLock | None = None
        self._coordinator_id = 0
        self._identity: Identity | None = None
        self.path = path

    def open(self, coordinator_id: int) -> Identity:
        """Lock the directory and return its identity. An empty directory gets a new one, with no cluster id.

        Raises CorruptFileError if files are damaged or missing. The directory then stays locked, so that the
        caller can move the files aside with `quarantine`. Raises DataDirectoryError if the directory is in
        use or does not belong to this coordinator.
        """
        self._coordinator_id = coordinator_id
        try:
            self._identity = self._open()
        except CorruptFileError:
            raise
        except DataDirectoryError:
            self.close()
            raise
        except BlockingIOError:
            raise DataDirectoryError(
                f"{self.path} is in use by another coordinator process: stop it, or choose another data_dir"
            ) from None
        except OSError as error:
            self.close()
            raise DataDirectoryError(
                f"{self.path} cannot be used: {error.strerror}. Choose a data_dir that this user can write to"
            ) from error
        return self._identity

    def format(self, cluster_id: str, cluster_epoch: int) -> Identity:
        """Assign the directory to a cluster.

        When creating a new cluster, the caller must write the first log entry before calling this.
        """
        assert self._identity is not None, "the directory is not open"
        assert not self._identity.cluster_id, f"it belongs to {self._identity.cluster_id}"
        marks = Marks(self._disk, self.path)
        if not marks.exist():
            marks.replace(Mark())
        return self._write(replace(self._identity, cluster_id=cluster_id, cluster_epoch=cluster_epoch))

    def begin_epoch(self, cluster_epoch: int) -> Identity:
        """Store the new cluster epoch of a forced recovery. Peers with an older epoch are then rejected."""
        assert self._identity is not None, "the directory is not open"
        assert cluster_epoch > self._identity.cluster_epoch > 0, f"epoch {cluster_epoch}"
        return self._write(replace(self._identity, cluster_epoch=cluster_epoch))

    def quarantine(self, reason: str) -> Identity:
        """Move all files into a `damaged-<n>` subdirectory, along with a file that records `reason`.

        Returns the emptied directory's new identity, which has a new directory id and no cluster id.
        """
        assert self._lock is not None, "the directory is not locked"
        names = [name for name in self._disk.list_directory(self.path) if not _KEPT.fullmatch(name)]
        target = self._new_damaged_directory(reason)
        for name in sorted(names, key=lambda name: not name.startswith(IDENTITY)):
            self._disk.rename(self.path / name, target / name)
            self._disk.sync_directory(target)
            self._disk.sync_directory(self.path)
        return self._make()

    def close(self) -> None:
        """Release the lock."""
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def _open(self) -> Identity:
        make_directories_durably(self._disk, self.path)
        self._lock = self._disk.lock(self.path / LOCK)
        self._disk.sync_directory(self.path)  # a visible rename may not be durable yet
        names = self._disk.list_directory(self.path)
        if IDENTITY not in names:
            self._check_empty(names)
            return self._make()
        identity = self._read()
        if identity.coordinator_id != self._coordinator_id:
            raise DataDirectoryError(
                f"{self.path} belongs to coordinator {identity.coordinator_id}, and this is coordinator "
                f"{self._coordinator_id}: give each its own data_dir"
            )
        self._check_content(identity, names)
        return identity

    def _read(self) -> Identity:
        path = self.path / IDENTITY
        if self._disk.file_size(path) > MAX_IDENTITY_BYTES:
            raise CorruptFileError(path, MAX_IDENTITY_BYTES, "the file is too large")
        try:
            return unpack_identity(self._disk.read_file(path))
        except BadIdentityError as error:
            raise CorruptFileError(path, 0, str(error)) from None
        except UnknownFormatError as error:
            raise DataDirectoryError(f"{path} was written by another version: {error}") from None

    def _check_empty(self, names: list[str]) -> None:
        """Check that a directory without an identity is empty.

        Raises CorruptFileError if it holds coordinator files, or DataDirectoryError if it holds other files.
        """
        present = [name for name in names if not _KEPT.fullmatch(name) and name != f"{IDENTITY}.tmp"]
        content = [name for name in present if _CONTENT.fullmatch(name)]
        if content:
            raise CorruptFileError(
                self.path / IDENTITY, 0, f"the file is missing, although {content[0]} exists"
            )
        if present:
            raise DataDirectoryError(
                f"{self.path} holds {present[0]} but no {IDENTITY}: choose an empty directory"
            )

    def _check_content(self, identity: Identity, names: list[str]) -> None:
        """Check that the directory's files are consistent with its identity file.

        A directory that belongs to a cluster must have the marks file, which records how much of the log is
        durable. A directory without a cluster must have no log or snapshot.
        """
        if identity.cluster_id:
            if MARKS not in names:
                raise CorruptFileError(self.path / MARKS, 0, "the file is missing")
            return
        content = [name for name in names if _CONTENT.fullmatch(name) and not name.startswith(MARKS)]
        if content:
            raise CorruptFileError(
                self.path / content[0],
                0,
                "the directory belongs to no cluster; cluster creation was interrupted",
            )

    def _make(self) -> Identity:
        return self._write(Identity(self._coordinator_id, self._rng.randbytes(ID_BYTES)))

    def _write(self, identity: Identity) -> Identity:
        self._disk.write_file(self.path / IDENTITY, pack_identity(identity))
        self._identity = identity
        return identity

    def _new_damaged_directory(self, reason: str) -> Path:
        names = self._disk.list_directory(self.path)
        number = 1 + sum(name.startswith(_DAMAGED) for name in names)
        while f"{_DAMAGED}{number}" in names:
            number += 1
        path = self.path / f"{_DAMAGED}{number}"
        make_directories_durably(self._disk, path)
        self._disk.write_file(path / _REASON, reason.encode() + b"\n")
        return path
