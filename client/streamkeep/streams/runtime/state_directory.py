"""Opens the local state stores of one process, and decides whether the files of an earlier run can be
reused."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from streamkeep.streams.engine.state.store import Backend, MemoryBackend
from streamkeep.streams.errors import StateError
from streamkeep.streams.options import Options
from streamkeep.streams.runtime.disk_backends import Checkpoint, RocksBackend, SqliteBackend
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.seams.disk import Disk, DiskLock

TOMBSTONE_RETENTION_MS = 7 * 86_400_000
"""How long changelog topics keep tombstones. A local store that is further behind its changelog than this may
have missed deletions.
"""


class StateDirectory:
    """Opens the local state stores of one process. Each process locks a numbered directory of its own, so
    that a hung process never blocks another's files."""

    def __init__(self, options: Options, disk: Disk, now_ms: Callable[[], int]) -> None:
        self._options = options
        self._disk = disk
        self._now_ms = now_ms
        self._claim: tuple[Path, DiskLock] | None = None

    def open(
        self, changelog: TopicPartition, topic_id: bytes, end_offset: int, cut_version: int = 0
    ) -> Backend:
        """Open the local state store of a changelog partition, reusing an earlier run's files if they are
        still valid.

        `cut_version` is a number that changes when a mirroring failover or failback truncates the changelog.
        Raises StateError if the files are damaged or belong to another changelog partition.
        """
        if self._options.store == "memory":
            return MemoryBackend()
        self._claim = self._claim or self._claim_directory()
        directory = self._claim[0] / changelog.topic / f"{changelog.partition}.{self._options.store}"
        self._disk.make_directories(directory)
        kind = SqliteBackend if self._options.store == "sqlite" else RocksBackend
        backend = kind(directory, Checkpoint(str(changelog), topic_id, cut_version=cut_version), self._now_ms)
        found = backend.checkpoint
        if found.changelog != str(changelog):
            backend.close()
            raise StateError(
                f"the store in {directory} is a copy of {found.changelog}, not of {changelog}",
                advice="Delete that directory, or choose another state_dir.",
            )
        if (found.topic_id, found.cut_version) == (topic_id, cut_version) and self._can_catch_up(
            found, end_offset
        ):
            return backend
        backend.close()
        self._disk.remove_tree(directory)
        return self.open(changelog, topic_id, end_offset, cut_version)

    @contextmanager
    def open_scratch(self, changelog: TopicPartition) -> Iterator[Backend]:
        """Open an empty store beside the open store of a changelog partition, and remove it afterwards."""
        if self._claim is None:
            yield MemoryBackend()
            return
        directory = self._claim[0] / changelog.topic / f"{changelog.partition}.scratch"
        self._disk.make_directories(directory)
        self._disk.remove_tree(directory)  # A killed process may have left its rows.
        self._disk.make_directories(directory)
        try:
            with closing(SqliteBackend(directory, Checkpoint(str(changelog), b""), self._now_ms)) as backend:
                yield backend
        finally:
            self._disk.remove_tree(directory)

    def close(self) -> None:
        if self._claim is not None:
            self._claim[1].release()

    def _can_catch_up(self, found: Checkpoint, end_offset: int) -> bool:
        is_behind = 0 < found.offset < end_offset - 1  # The last offset is that of a commit marker.
        is_old = self._now_ms() - found.written_ms > TOMBSTONE_RETENTION_MS // 2
        return found.offset <= end_offset and not (is_behind and is_old)

    def _claim_directory(self) -> tuple[Path, DiskLock]:
        number = 0
        while True:
            directory = self._options.state_dir / self._options.name / str(number)
            self._disk.make_directories(directory)
            try:
                return directory, self._disk.lock(directory / "lock")
            except BlockingIOError:
                number += 1
