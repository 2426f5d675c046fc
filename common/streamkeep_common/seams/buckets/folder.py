"""A bucket in a folder, such as a network file system that all brokers mount.

obstore's local store never calls fsync. Brokers delete their segments once an upload has succeeded, so this
one is built on the disk interface and makes each object durable.
"""

from __future__ import annotations

import errno
import random
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

from streamkeep_common.seams.bucket import (
    UNFINISHED_SUFFIX,
    BucketDeniedError,
    BucketUnavailableError,
    StoredObject,
    check_name,
    check_put,
    check_range,
    check_size,
    folder_prefix,
    missing_object,
    short_object,
)
from streamkeep_common.seams.buckets.threads import RequestThreads
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.disk import Disk
from streamkeep_common.seams.workers import Workers

T = TypeVar("T")

_THREADS: Final = 8
_ABANDONED_AFTER_MS: Final = 24 * 3_600_000
_DENIED: Final = (errno.EACCES, errno.EPERM, errno.EROFS)
_OF_FILE_SYSTEMS: Final = ("lost+found", "#recycle", "#snapshot", "$RECYCLE.BIN", "System Volume Information")
_ABSENT: Final = (FileNotFoundError, NotADirectoryError, IsADirectoryError)


class FolderBucket:
    """Implements `seams.bucket.Bucket`. The folder is never created, since it may be an absent mount."""

    def __init__(
        self, url: str, root: Path, *, disk: Disk, workers: Workers, clock: Clock, rng: random.Random
    ) -> None:
        self.url = url
        self._root = root
        self._disk = disk
        self._threads = RequestThreads(workers, limit=_THREADS)
        self._clock = clock
        self._rng = rng

    async def put(self, name: str, data: bytes) -> None:
        check_put(name, data)
        aside = self._rng.randbytes(8).hex() + UNFINISHED_SUFFIX  # Several writers may put the same name.
        await self._run("write", name, lambda: self._put(self._root / name, aside, data))

    async def get(self, name: str) -> bytes:
        check_name(name)
        return await self._run("read", name, lambda: self._read(name, None))

    async def get_range(self, name: str, start: int, end: int) -> bytes:
        check_range(name, start, end)
        data = await self._run("read", name, lambda: self._read(name, (start, end)))
        if len(data) != end - start:
            raise short_object(self.url, name, end)
        return data

    async def list_objects(self, folder: str = "") -> list[StoredObject]:
        prefix = folder_prefix(folder)
        return await self._run("list", prefix, lambda: sorted(self._objects(prefix)))

    async def list_folders(self, folder: str = "") -> list[str]:
        prefix = folder_prefix(folder)

        def folders() -> list[str]:
            entries = self._entries(self._root / prefix) or []
            return [entry for entry in entries if self._may_have_objects(prefix, entry)]

        return await self._run("list", prefix, folders)

    async def delete(self, name: str) -> None:
        check_name(name)
        abandoned_ms = self._clock.now_ms() - _ABANDONED_AFTER_MS
        await self._run("delete", name, lambda: self._delete(self._root / name, abandoned_ms))

    async def close(self) -> None:
        await self._threads.close()

    async def _run(self, action: str, name: str, work: Callable[[], T]) -> T:
        try:
            return await self._threads.run(lambda: self._in_folder(work))
        except OSError as error:
            kind = BucketDeniedError if error.errno in _DENIED else BucketUnavailableError
            raise kind(f"cannot {action} {self.url}/{name}: {error.strerror or error}") from error

    # The rest runs on a worker thread.

    def _in_folder(self, work: Callable[[], T]) -> T:
        if not self._disk.exists(self._root):
            raise OSError(errno.ENOENT, f"the folder {self._root} does not exist; create or mount it")
        return work()

    def _put(self, path: Path, aside_name: str, data: bytes) -> None:
        self._disk.make_directories(path.parent)
        aside = path.with_name(aside_name)
        try:
            self._write(aside, data)
            self._disk.rename(aside, path)
        except OSError:
            with suppress(OSError):  # the first failure is the one to report
                self._disk.remove_file(aside)
            raise
        self._sync_names(path)

    def _write(self, path: Path, data: bytes) -> None:
        file = self._disk.open(path, create=True)
        try:
            file.append([data])
            file.sync()
        finally:
            file.close()

    def _sync_names(self, path: Path) -> None:
        """Sync every directory up to the root: a writer that died may have made one without syncing it."""
        for directory in path.relative_to(self._root).parents:
            self._disk.sync_directory(self._root / directory)

    def _read(self, name: str, span: tuple[int, int] | None) -> bytes:
        path = self._root / name
        try:
            check_size(self.url, name, self._disk.file_size(path))
            return self._disk.read_file(path) if span is None else self._read_range(path, *span)
        except _ABSENT:
            raise missing_object(self.url, name) from None

    def _read_range(self, path: Path, start: int, end: int) -> bytes:
        try:
            file = self._disk.open(path)
        except OSError as error:
            if error.errno not in _DENIED:
                raise
            # `open` asks for write access, which a reader of backups need not have.
            return self._disk.read_file(path)[start:end]
        try:
            return file.read(start, end - start)
        finally:
            file.close()

    def _entries(self, path: Path) -> list[str] | None:
        """Return the entries of a directory, or None if there is no such directory."""
        try:
            return self._disk.list_directory(path)
        except _ABSENT:
            return None

    def _may_have_objects(self, prefix: str, entry: str) -> bool:
        """A folder that may not be read is left out only if it belongs to the file system itself."""
        try:
            return any(self._objects(f"{prefix}{entry}/"))
        except PermissionError:
            if entry in _OF_FILE_SYSTEMS or entry.startswith("."):
                return False
            raise

    def _objects(self, prefix: str) -> Iterator[StoredObject]:
        for entry in self._entries(self._root / prefix) or []:
            path = self._root / prefix / entry
            if self._entries(path) is not None:
                yield from self._objects(f"{prefix}{entry}/")
            elif not entry.endswith(UNFINISHED_SUFFIX):
                with suppress(FileNotFoundError):  # deleted in the meantime
                    yield StoredObject(
                        prefix + entry, self._disk.file_size(path), self._disk.modified_ms(path)
                    )

    def _delete(self, path: Path, abandoned_ms: int) -> None:
        """Remove an object, and the unfinished files that dead writers have left beside it."""
        entries = self._entries(path.parent)
        if entries is None or self._entries(path) is not None:
            return
        self._disk.remove_file(path)
        for unfinished in (path.with_name(each) for each in entries if each.endswith(UNFINISHED_SUFFIX)):
            with suppress(FileNotFoundError):  # finished in the meantime
                if self._disk.modified_ms(unfinished) < abandoned_ms:
                    self._disk.remove_file(unfinished)
        self._disk.sync_directory(path.parent)
