"""ReadCopy and CheckLog, with which the damaged replicas of a partition help each other."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from streamkeep_broker.log.background.scrubber import FoundDamage
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.mending.copies import CopyReader, quarantined_logs, quarantined_state
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.errors import StorageFailedError, StreamkeepError, UnavailableError, to_proto
from streamkeep_common.seams import CallInfo, Clock
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.replication_pb2 import (
    CheckLogRequest,
    CheckLogResponse,
    ReadCopyRequest,
    ReadCopyResponse,
)

SCAN_WAIT_S = 1.0
"""How long CheckLog waits for its scan. The caller asks again if that takes longer."""
WHOLE_FOR_S = 5.0
"""How long the result of a scan that found nothing waits for the follower that asked for it."""
DAMAGED_FOR_S = 60.0
"""How long damage is taken to last, unless its segment is replaced or deleted."""


@dataclass(slots=True)
class _Scan:
    """A scan of a whole log, and its result once `task` is done."""

    task: asyncio.Task[None] | None = None
    found: FoundDamage | None = None
    failure: str = ""
    valid_until_s: float = float("inf")


class LogCopiesService:
    """Serves the intact batches of this broker's copies of a partition, and verifies its logs.

    `on_whole` is called before a follower is told that a replica's log is whole.
    """

    def __init__(
        self,
        *,
        partitions: Partitions,
        logs: LogManager,
        clock: Clock,
        on_whole: Callable[[Partition], None],
        has_nothing_to_fill: Callable[[Partition], bool],
    ) -> None:
        self._on_whole = on_whole
        self._has_nothing_to_fill = has_nothing_to_fill
        self._partitions = partitions
        self._logs = logs
        self._clock = clock
        self._reader = CopyReader(logs.disk)
        self._scans: dict[PartitionLog, _Scan] = {}

    async def run(self) -> None:
        """Wait until cancelled, and then end the scans."""
        try:
            await asyncio.Event().wait()
        finally:
            await cancel_and_wait(*(each.task for each in self._scans.values()))

    async def read_copy(self, request: ReadCopyRequest, _call: CallInfo) -> ReadCopyResponse:
        """Read from the replica's log, whatever its role, or from one that was quarantined before."""
        response = ReadCopyResponse(copies=1)
        try:
            log = self._partitions.find(request.topic_id, request.partition).log
            online = [each.path for each in self._logs.directories if not each.is_offline]
            quarantined = await log.run(partial(quarantined_logs, self._logs.disk, online, log.key))
            response.copies += len(quarantined)
            if not request.copy:
                await self._read_log(log, request, response)
            elif request.copy < response.copies:
                await log.run(
                    partial(self._read_quarantined, quarantined[request.copy - 1], request, response)
                )
        except StreamkeepError as error:
            response.error.CopyFrom(to_proto(error))
        except OSError as error:
            response.error.CopyFrom(to_proto(StorageFailedError(f"cannot read the copy: {error}")))
        return response

    async def _read_log(
        self, log: PartitionLog, request: ReadCopyRequest, response: ReadCopyResponse
    ) -> None:
        """Add batches and the state that goes with them, unless the log changes in between."""
        segments, extent, was_changing = log.segments, log.compacted, _is_changing(log)
        high_watermark = log.high_watermark
        frames = await log.run(partial(self._reader.read, log.path, request.offset, request.end_offset))
        if was_changing or _is_changing(log) or log.segments is not segments or log.compacted != extent:
            raise UnavailableError(f"{log.name} was changed while it was read")
        response.frames, response.leader_epochs = frames, log.leader_epochs.encode()
        response.cleaned_end, response.compacted_end = extent.cleaned_end, extent.compacted_end
        response.high_watermark = high_watermark

    def _read_quarantined(self, path: Path, request: ReadCopyRequest, response: ReadCopyResponse) -> None:
        extent, response.leader_epochs = quarantined_state(self._logs.disk, path)
        if extent is not None:
            response.cleaned_end, response.compacted_end = extent.cleaned_end, extent.compacted_end
        response.frames = self._reader.read(path, request.offset, request.end_offset)

    async def check_log(self, request: CheckLogRequest, _call: CallInfo) -> CheckLogResponse:
        """Verify all checksums of the replica's log, and answer once that is done."""
        try:
            partition = self._partitions.find(request.topic_id, request.partition)
        except StreamkeepError as error:
            return CheckLogResponse(damage=error.message)
        log = partition.log
        if log.defects and self._has_nothing_to_fill(partition):
            return CheckLogResponse(is_whole=True)
        if log.defects:
            return CheckLogResponse(damage=str(log.defects[0]))
        scan = self._scan_of(log)
        assert scan.task is not None
        await asyncio.wait([scan.task], timeout=SCAN_WAIT_S)
        if scan.found is not None or scan.failure:
            return CheckLogResponse(damage=scan.failure if scan.found is None else scan.found.reason)
        is_whole = scan.task.done() and scan.valid_until_s < float("inf")
        if is_whole and self._scans.get(log) is scan:
            del self._scans[log]
            self._on_whole(partition)
        return CheckLogResponse(is_whole=is_whole)

    def _scan_of(self, log: PartitionLog) -> _Scan:
        """Return the log's running or recent scan, or else begin one."""
        now_s = self._clock.monotonic()
        self._scans = {key: each for key, each in self._scans.items() if now_s < each.valid_until_s}
        scan = self._scans.get(log)
        if scan is None or (scan.found is not None and not log.still_has(scan.found.segments)):
            scan = self._scans[log] = _Scan()
            scan.task = start_task(self._scan(log, scan))
        return scan

    async def _scan(self, log: PartitionLog, scan: _Scan) -> None:
        try:
            scan.found = await self._logs.scrubber.find_damage(log, log.log_start_offset, rate_bytes=-1)
        except (StreamkeepError, OSError) as error:
            scan.failure = f"its log cannot be scanned: {error}"
        if log.is_suspended or log.defects:  # the scan skips such a log
            scan.failure = "its log is being rebuilt"
        scan.valid_until_s = self._clock.monotonic() + (WHOLE_FOR_S if scan.found is None else DAMAGED_FOR_S)
        if scan.found is not None and self._logs.get(*log.key) is log:
            log.owner.log_damaged(scan.found.reason)


def _is_changing(log: PartitionLog) -> bool:
    return log.is_suspended or log.cleaning.is_swapping
