"""The DescribeLogDirs RPC, which reports the state and contents of the broker's log directories."""

from __future__ import annotations

from collections.abc import Callable, Collection, Container

from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.seams import CallInfo
from streamkeep_proto.v1.broker_pb2 import (
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    LogDir,
    LogDirReplica,
)


class LogDirsService:
    """Describes the broker's log directories and the partition replicas in them."""

    def __init__(
        self,
        *,
        logs: LogManager,
        corrupt: Callable[[], Collection[PartitionLog]] = set,
        unreadable: Container[PartitionLog] = (),
        lost: Container[PartitionLog] = (),
    ) -> None:
        self._logs = logs
        self._corrupt = corrupt
        self._unreadable = unreadable
        self._lost = lost

    async def describe(self, _request: DescribeLogDirsRequest, _call: CallInfo) -> DescribeLogDirsResponse:
        """Describe all directories and their logs, in configuration order."""
        corrupt = self._corrupt()
        return DescribeLogDirsResponse(dirs=[self._describe(it, corrupt) for it in self._logs.directories])

    def _describe(self, directory: LogDirectory, corrupt: Collection[PartitionLog]) -> LogDir:
        opened = [each for each in self._logs.open_directories if each.directory is directory]
        is_known = opened and self._logs.boot_id
        return LogDir(
            directory_id=directory.id,
            path=str(directory.path),
            state=directory.state,
            reason=directory.reason,
            total_bytes=directory.space.total,
            free_bytes=directory.free_bytes,
            replicas=[
                _replica(
                    log,
                    self._logs.cleaner.backlog_bytes(log),
                    now_ms=self._logs.now_ms(),
                    is_corrupt=log in corrupt,
                    is_unreadable=log in self._unreadable,
                    is_lost=log in self._lost,
                )
                for log in self._logs
                if self._logs.directory_of(log) is directory
            ],
            orphaned_logs=sorted(name for each in opened for name in each.orphaned),
            file_system=f"{self._logs.boot_id}/{opened[0].volume.file_system_id}" if is_known else "",
            min_free_bytes=directory.min_free_bytes,
            min_free_to_wait_bytes=directory.min_free_to_wait_bytes,
        )


def _retained_since_ms(log: PartitionLog, now_ms: int) -> int:
    """Return 0 unless arrival counts and the oldest segment is on disk. Its times are read only once."""
    if not (log.settings.records_wait and log.settings.deletes) or log.start_offset < log.log_start_offset:
        return 0
    try:
        return max(0, log.retained_since_ms(0, now_ms)) if log.size_bytes else 0
    except OSError:  # A failing disk must still be described. Retention's own check reports the error.
        return 0


def _replica(
    log: PartitionLog,
    backlog_bytes: int,
    *,
    now_ms: int,
    is_corrupt: bool,
    is_unreadable: bool,
    is_lost: bool,
) -> LogDirReplica:
    return LogDirReplica(
        topic=log.topic,
        topic_id=log.topic_id,
        partition=log.partition,
        size_bytes=log.size_bytes,
        log_start_offset=log.start_offset,
        local_start_offset=log.log_start_offset if log.log_start_offset > log.start_offset else 0,
        high_watermark=log.high_watermark,
        flushed_end_offset=log.flushed_end_offset,
        log_end_offset=log.log_end_offset,
        compacted_end=log.compacted.compacted_end,
        compaction_backlog_bytes=backlog_bytes,
        last_stable_offset=log.last_stable_offset,
        retained_since_ms=_retained_since_ms(log, now_ms),
        markers_end=log.transactions.markers_end,
        damage=str(log.defects[0]) if log.defects else "",
        is_corrupt=is_corrupt,
        has_unreadable_records=is_unreadable,
        has_lost_records=is_lost,
        tombstones_dropped_end=log.compacted.dropped_end,
        uploaded_record_bytes=log.owner.uploaded_record_bytes,
        given_up_end=log.given_up.end_offset,
        given_up_time_ms=log.given_up.time_ms,
    )
