"""The registry of a broker's open logs and the directories that hold them."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path

from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.directories.partition_name import PartitionName
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.log.recovery.checkpoints import Checkpoint
from streamkeep_broker.log.recovery.recovery import RecoveredLog, recover_log
from streamkeep_broker.log.segment.files import Files
from streamkeep_broker.log.segment.recent_frames import RecentFrames
from streamkeep_common.seams import Disk
from streamkeep_common.settings import TopicSettings

_logger = logging.getLogger(__name__)


class OpenLogs:
    """Recovers and tracks logs, at most one per partition."""

    def __init__(self, disk: Disk, files: Files) -> None:
        self._disk = disk
        self._files = files
        self._recent = RecentFrames()
        self._logs: dict[Key, PartitionLog] = {}
        self._log_dirs: dict[PartitionLog, OpenDirectory] = {}
        self.open_directory_of = self._log_dirs.__getitem__
        """Returns the directory that holds a log. Raises KeyError if the log has been removed."""

    def __iter__(self) -> Iterator[PartitionLog]:
        return iter(self._logs.values())

    def __len__(self) -> int:
        return len(self._logs)

    def get(self, key: Key) -> PartitionLog | None:
        """Return the partition's log, or None if this broker has no log for it."""
        return self._logs.get(key)

    def recover(
        self,
        settings: TopicSettings,
        path: Path,
        checkpoint: Checkpoint,
        *,
        clean: bool = False,
        journaled_end: int = 0,
    ) -> RecoveredLog:
        """Recover the log in the directory `path` from its files. Blocking. Raises OSError.

        If `clean` is true, the last shutdown was clean, so saved state is loaded instead of scanning the log.
        """
        return recover_log(
            self._disk,
            self._files,
            path,
            checkpoint=checkpoint,
            clean=clean,
            settings=settings,
            journaled_end=journaled_end,
        )

    def add(
        self, log_dir: OpenDirectory, name: PartitionName, recovered: RecoveredLog, settings: TopicSettings
    ) -> PartitionLog:
        """Create a `PartitionLog` from the result of recovery, and register it.

        If the partition already has a log in another directory, the older of the two is renamed and no longer
        used.
        """
        for note in recovered.notes:
            _logger.warning("%s", note)
        log = PartitionLog(
            recovered,
            topic_id=name.topic_id,
            topic=name.topic,
            partition=name.partition,
            settings=settings,
            disk=self._disk,
            files=self._files,
            reader=log_dir.volume.reader,
            recent=self._recent,
            is_disk_behind=log_dir.volume.flusher.backlog.is_deep,
        )
        log_dir.logs[log.path.name] = log
        self._log_dirs[log] = log_dir
        before = self._logs.get(log.key)
        self._logs[log.key] = log if before is None else self._keep_one(before, log)
        return log

    def pop(self, key: Key) -> tuple[PartitionLog, OpenDirectory]:
        """Remove and return the partition's log and its directory. Raises KeyError if there is none."""
        log = self._logs.pop(key)
        return log, self._log_dirs.pop(log)

    def _keep_one(self, one: PartitionLog, other: PartitionLog) -> PartitionLog:
        """Of two logs of one partition, keep the one with the later leader epoch, and stop using the other.

        Two logs exist if a replica moved between directories and the disk failed before the old log was
        renamed.
        """
        kept = max(one, other, key=lambda log: (log.last_epoch, log.log_end_offset))
        left = other if kept is one else one
        _logger.warning(
            "%s and %s are logs of the same partition; the second is renamed and no longer used",
            kept.path,
            left.path,
        )
        self._log_dirs.pop(left).set_aside(left.path.name)
        return kept
