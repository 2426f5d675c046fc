"""Serves any number of log files with a bounded number of file descriptors.

A `CachedFile` is a `DiskFile` that opens on first use, may be closed whenever it is idle, and reopens on the
next use. Files with unsynced writes are closed last: a descriptor that was open during a failed write-back is
certain to be told of it, and a later one only while the kernel still has the file's inode in memory.
"""

from __future__ import annotations

import errno
import threading
from collections import OrderedDict
from collections.abc import Sequence
from pathlib import Path

from streamkeep_common.seams import Disk, DiskFile

OUT_OF_DESCRIPTORS = (errno.EMFILE, errno.ENFILE)


class FileClosedError(ValueError):
    """A file was used after its owner closed it."""


class FileCache:
    """Opens files on one disk, keeping at most `capacity` descriptors besides those currently in use.

    Files may be used on any thread, so a lock guards the bookkeeping. The lock is never held during I/O other
    than opening, closing and appending to the page cache.
    """

    def __init__(self, disk: Disk, *, capacity: int) -> None:
        assert capacity >= 1
        self._disk = disk
        self.max_files = self._capacity = capacity
        self._lock = threading.Lock()
        self._open_files: OrderedDict[CachedFile, None] = OrderedDict()
        """The files that have a descriptor, least recently used first."""
        self._synced_files: OrderedDict[CachedFile, None] = OrderedDict()
        """Those of them without unsynced writes, and some that have been written since they were added."""

    @property
    def open_files(self) -> int:
        return len(self._open_files)

    def lend(self, descriptors: int) -> None:
        """Keep this many files fewer than `max_files` open, until the next call."""
        assert 0 <= descriptors < self.max_files
        with self._lock:
            self._capacity = self.max_files - descriptors
            self._shrink()

    def open(self, path: Path, *, create: bool = False) -> CachedFile:
        """Return a file that opens on first use, and is created then if `create` is set.

        A missing file raises FileNotFoundError on first use.
        """
        return CachedFile(self, path, create=create)

    def close_idle(self) -> None:
        """Close every descriptor that is not in use and has no unsynced writes."""
        with self._lock:
            self._close_unused(len(self._open_files), unsynced=False)

    def spare(self) -> None:
        """Free the idle descriptors or, if there are none, one that has unsynced writes."""
        with self._lock:
            before = len(self._open_files)
            self._close_unused(before, unsynced=False)
            if len(self._open_files) == before:
                self._close_unused(1, unsynced=True)

    def acquire(self, file: CachedFile) -> DiskFile:
        """Return the underlying open file, which stays open until `release` is called.

        Raises FileClosedError if the file's owner has closed it, and OSError if it cannot be opened.
        """
        with self._lock:
            opened = file.opened
            if opened is None:
                if file.closed:
                    raise FileClosedError(f"{file.path} was closed")
                opened = file.opened = self._open(file)
                file.create = False
                file.users += 1
                self._open_files[file] = self._synced_files[file] = None
                self._shrink()
            else:
                file.users += 1
                self._open_files.move_to_end(file)
                if file in self._synced_files:
                    self._synced_files.move_to_end(file)
            return opened

    def append(self, file: CachedFile, buffers: Sequence[bytes]) -> None:
        """Append to the file. If it is open, this takes the lock once instead of twice."""
        with self._lock:
            if (opened := file.opened) is not None:
                self._open_files.move_to_end(file)
                file.version += 1
                opened.append(buffers)
                return
        opened = self.acquire(file)
        file.version += 1
        try:
            opened.append(buffers)
        finally:
            self.release(file)

    def release(self, file: CachedFile) -> None:
        """Undo one `acquire`, so that the file's descriptor may be closed when it is idle."""
        with self._lock:
            file.users -= 1
            if file.closed and not file.users:
                self._close_descriptor(file)
            elif len(self._open_files) > self._capacity:
                self._shrink()

    def mark_synced(self, file: CachedFile, version: int) -> None:
        """Record that the file's first `version` writes have been synced to disk."""
        with self._lock:
            file.synced_version = max(file.synced_version, version)
            if file.opened is not None:
                self._synced_files[file] = None

    def close(self, file: CachedFile) -> None:
        """Close the file permanently. Its descriptor is closed once it is idle, even with unsynced writes."""
        with self._lock:
            file.closed = True
            if file.opened is not None and not file.users:
                self._close_descriptor(file)

    def _open(self, file: CachedFile) -> DiskFile:
        try:
            return self._disk.open(file.path, create=file.create)
        except OSError as error:
            if error.errno not in OUT_OF_DESCRIPTORS or all(each.users for each in self._open_files):
                raise
        # The rest of the process uses more descriptors than planned, so free some and retry.
        self._close_unused(len(self._open_files), unsynced=False)
        self._close_unused(1, unsynced=True)
        return self._disk.open(file.path, create=file.create)

    def _shrink(self) -> None:
        for unsynced in (False, True):
            if len(self._open_files) > self._capacity:
                self._close_unused(len(self._open_files) - self._capacity, unsynced=unsynced)

    def _close_unused(self, count: int, *, unsynced: bool) -> None:
        """Close up to `count` unused file descriptors, oldest first.

        If `unsynced` is true, only files with unsynced writes are closed. Otherwise only synced files are.
        """
        chosen: list[CachedFile] = []
        written: list[CachedFile] = []
        for file in self._open_files if unsynced else self._synced_files:
            if len(chosen) == count:
                break
            if (file.synced_version != file.version) != unsynced:
                written.append(file)
            elif not file.users:
                chosen.append(file)
        for file in () if unsynced else written:  # so that no later search passes them again
            del self._synced_files[file]
        for file in chosen:
            self._close_descriptor(file)

    def _close_descriptor(self, file: CachedFile) -> None:
        assert file.opened is not None
        opened, file.opened = file.opened, None
        del self._open_files[file]
        self._synced_files.pop(file, None)
        opened.close()


class CachedFile:
    """A `DiskFile` whose descriptor is opened on demand, and which `FileCache` may close while it is idle."""

    __slots__ = (
        "_cache",
        "_path",
        "closed",
        "create",
        "opened",
        "synced_version",
        "users",
        "version",
    )

    def __init__(self, cache: FileCache, path: Path, *, create: bool) -> None:
        self._cache = cache
        self._path = path
        self.create = create
        self.opened: DiskFile | None = None
        self.users = 0
        self.closed = False
        self.version = 0
        """The number of writes so far."""
        self.synced_version = 0

    @property
    def path(self) -> Path:
        return self._path

    def size(self) -> int:
        file = self._cache.acquire(self)
        try:
            return file.size()
        finally:
            self._cache.release(self)

    def read(self, position: int, size: int) -> bytes:
        file = self._cache.acquire(self)
        try:
            return file.read(position, size)
        finally:
            self._cache.release(self)

    def read_cached(self, position: int, size: int) -> bytes | None:
        file = self._cache.acquire(self)
        try:
            return file.read_cached(position, size)
        finally:
            self._cache.release(self)

    def append(self, buffers: Sequence[bytes]) -> None:
        self._cache.append(self, buffers)

    def truncate(self, size: int) -> None:
        file = self._cache.acquire(self)
        self.version += 1
        try:
            file.truncate(size)
        finally:
            self._cache.release(self)

    def sync(self) -> None:
        version = self.version
        file = self._cache.acquire(self)
        try:
            file.sync()
        finally:
            self._cache.release(self)
        self._cache.mark_synced(self, version)

    def drop_cached(self, start: int, end: int) -> None:
        file = self._cache.acquire(self)
        try:
            file.drop_cached(start, end)
        finally:
            self._cache.release(self)

    def rename(self, disk: Disk, path: Path) -> None:
        """Rename the file. It is held open during the rename, so concurrent readers are unaffected."""
        self._cache.acquire(self)
        try:
            disk.rename(self._path, path)
            self._path = path
        finally:
            self._cache.release(self)

    def close(self) -> None:
        self._cache.close(self)
