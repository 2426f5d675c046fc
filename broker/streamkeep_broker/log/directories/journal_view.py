"""Shows segments as a replay of their journal would leave them, for tools that change nothing. Blocking.

After a power failure, the latest acknowledged records of a log may be only in its directory's journal.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from streamkeep_broker.log.directories.identity import DirectoryRefusedError, is_marked_clean, read_identity
from streamkeep_broker.log.directories.partition_name import parse_directory_name
from streamkeep_broker.log.journal.file import is_retired, read_journal
from streamkeep_broker.log.journal.format import JOURNAL_NAME, Item, Key
from streamkeep_broker.log.journal.replay import needs_replay
from streamkeep_broker.log.journal.ring import DamagedJournalError, Run, runs_of
from streamkeep_broker.log.segment.files import INCOMPLETE_NAME, LOG_SUFFIX, offset_path
from streamkeep_common.seams import Disk, DiskFile

READ_ATTEMPTS = 10
"""A journal that a broker is writing can look damaged, but not twice in the same way."""


class ReplayedSegment:
    """A segment's file with the journal's bytes laid over it. Runs that follow a gap are left out."""

    def __init__(self, file: DiskFile, runs: Sequence[Run]) -> None:
        self._file = file
        self._runs: list[Run] = []
        self.size = file.size()
        for run in runs:
            if run.position <= self.size:
                self._runs.append(run)
                self.size = max(self.size, run.position + len(run.data))

    def read(self, position: int, size: int) -> bytes:
        """Read `size` bytes, or fewer at the end."""
        data = bytearray(self._file.read(position, size))
        for run in self._runs:
            start, end = max(position, run.position), min(position + size, run.position + len(run.data))
            if start < end:
                data[start - position : end - position] = run.data[start - run.position : end - run.position]
        return bytes(data)


class JournalView:
    """Reads the journal of each log directory once. Its methods raise OSError."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._items: dict[Path, dict[Key, list[Item]]] = {}
        self._damage: dict[Path, str] = {}

    def runs(self, log_path: Path, base_offset: int) -> list[Run]:
        """Return what a replay would write to one segment of the log at `log_path`."""
        items = [item for item in self._items_of(log_path) if item.base_offset == base_offset]
        return list(runs_of(items)) if items and needs_replay(self._disk, log_path, base_offset) else []

    def problem(self, log_path: Path) -> str:
        """Return why acknowledged records may be missing from the log's end, or an empty string."""
        missing = "acknowledged records may be missing from the end of the log"
        if self._disk.exists(log_path / INCOMPLETE_NAME):
            return f"{missing}, as the marker {log_path / INCOMPLETE_NAME} says"
        for base_offset in sorted({item.base_offset for item in self._items_of(log_path)}):
            if runs := self.runs(log_path, base_offset):
                size = self._disk.file_size(offset_path(log_path, base_offset, LOG_SUFFIX))
                for run in runs:
                    if run.position > size:
                        return f"{missing}: the journal continues at byte {run.position} of a shorter file"
                    size = max(size, run.position + len(run.data))
        if parse_directory_name(log_path.name) and (damage := self._damage.get(log_path.parent)):
            return f"{missing}, because {log_path.parent / JOURNAL_NAME} is damaged: {damage}"
        return ""

    def _items_of(self, log_path: Path) -> list[Item]:
        name = parse_directory_name(log_path.name)
        if name is None:  # a log is synced before it is set aside
            return []
        if log_path.parent not in self._items:
            self._items[log_path.parent] = self._read(log_path.parent)
        return self._items[log_path.parent].get(name.key, [])

    def _read(self, directory: Path) -> dict[Key, list[Item]]:
        try:
            identity = read_identity(self._disk, directory)
        except DirectoryRefusedError:
            identity = None
        has_journal = identity.has_journal if identity else self._disk.exists(directory / JOURNAL_NAME)
        if not has_journal or is_retired(self._disk, directory):
            return {}
        seen: list[str] = []
        while len(seen) == len(set(seen)) < READ_ATTEMPTS:
            try:
                return read_journal(self._disk, directory)[1].items
            except DamagedJournalError as damage:
                seen.append(str(damage))
        if not is_marked_clean(self._disk, directory):
            self._damage[directory] = seen[-1]
        return {}
