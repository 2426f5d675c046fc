"""Looks after each corrupt replica until it is whole again, or may be replaced by a copy of the leader's log.

The coordinator takes damaged replicas out of the ISR until one is left. That one leads, serves its intact
parts, and fills its holes from the others or the bucket. They keep their logs unchanged until it is whole.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.replication.mending.filling import HoleFiller
from streamkeep_broker.replication.mending.sources import ReadCopy, Sources
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.replica_trouble import Damage, ReplicaTrouble
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_common.errors import StreamkeepError, UnsupportedFeatureError
from streamkeep_common.image import PartitionImage
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_proto.v1.replication_pb2 import CheckLogRequest, CheckLogResponse

FIRST_PAUSE_S, MAX_PAUSE_S = 0.1, 2.0
REST_PER_WORK = 5
"""After a failed attempt to mend, the pause is also this many times as long as the attempt has taken."""

_logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _Case:
    """The work on one corrupt replica."""

    image: PartitionImage
    filler: HoleFiller
    surveyed: int = -1
    """The replica's `findings` when a survey last found nothing to mend."""
    had_holes: bool = False
    complaint: str = ""
    """What was logged last, so that retries do not repeat it."""


@dataclass(kw_only=True)
class Mender:
    """Runs one task for each corrupt replica. `reconsider` is called when a replica's facts have changed."""

    logs: LogManager
    clock: Clock
    reports: ReplicaReports
    read_copy: ReadCopy
    check_log: Callable[[int, CheckLogRequest], Awaitable[CheckLogResponse]]
    reconsider: Callable[[Key], None]
    on_failure: Callable[[Exception], None]
    lost: set[PartitionLog] = field(default_factory=set)
    """The logs whose remaining holes no copy of their partition can fill, because none has the records."""
    _cases: dict[Partition, _Case] = field(default_factory=dict)
    _tasks: dict[Partition, asyncio.Task[None]] = field(default_factory=dict)

    def update(self, partition: Partition, image: PartitionImage) -> None:
        """Take note of the replica's newest metadata, and begin to look after it if it is corrupt."""
        has_copies = len(image.replicas) > 1 or partition.tier is not None
        if partition in self._cases:
            self._cases[partition].image = image
        elif has_copies and self.reports.trouble(partition).damage is Damage.CORRUPT:
            filler = HoleFiller(partition.log, self.logs, Sources(partition, self.read_copy))
            self._cases[partition] = _Case(image, filler)
            self._tasks[partition] = run_watched(self._look_after(partition), self.on_failure)

    def found_whole(self, partition: Partition) -> None:
        """End the repair of a replica that had holes, because a scan has found none.

        This must come before any follower copies the log. The coordinator would otherwise take the leader
        out of the ISR for its old damage, as soon as that follower has joined.
        """
        case, log = self._cases.get(partition), partition.log
        self.lost.discard(log)
        lacks_uploads = partition.tier is not None and partition.tier.gap
        if case is None or not case.had_holes or log.defects or log.is_suspended or lacks_uploads:
            return
        _logger.warning("replica %s is whole again", log.name)
        case.had_holes, case.surveyed, case.filler.damaged = False, -1, []
        self.reports.repaired(partition)
        self.reconsider(log.key)

    def has_nothing_to_fill(self, partition: Partition) -> bool:
        """Return whether a survey since the last finding has shown no hole, so that only the end is in doubt.

        No copy can mend an end. Such a replica leads only if none has more, so the others need not wait.
        """
        case = self._cases.get(partition)
        if case is None or case.filler.damaged:
            return False
        return case.surveyed == self.reports.trouble(partition).findings

    async def stop(self) -> None:
        """Cancel all work. Recovery removes or completes what it leaves."""
        await cancel_and_wait(*self._tasks.values())

    async def _look_after(self, partition: Partition) -> None:
        case, pause_s = self._cases[partition], FIRST_PAUSE_S
        while (trouble := self.reports.trouble(partition)).damage is Damage.CORRUPT:
            rest_s = 0.0
            if trouble.may_be_reset:
                self.lost.discard(partition.log)
                await self._ask_leader(partition, case, trouble)
            elif trouble.is_last_copy and not self.logs.directory_of(partition.log).is_offline:
                began_s = self.clock.monotonic()
                if not await self._mend(partition, case, trouble):
                    rest_s = REST_PER_WORK * (self.clock.monotonic() - began_s)
            await self.clock.sleep(max(pause_s, rest_s))
            pause_s = min(2 * pause_s, MAX_PAUSE_S)
        self.lost.discard(partition.log)
        del self._cases[partition], self._tasks[partition]

    async def _ask_leader(self, partition: Partition, case: _Case, trouble: ReplicaTrouble) -> None:
        """Find out whether the leader has all records, so that this replica's log is no longer needed."""
        log, leader = partition.log, case.image.leader
        if leader in {0, trouble.whole_leader}:
            return
        try:
            answer = await self.check_log(
                leader, CheckLogRequest(topic_id=log.topic_id, partition=log.partition)
            )
        except UnsupportedFeatureError:
            # An older leader cannot use this log. Once upgraded, it reads the quarantined files instead.
            answer = CheckLogResponse(is_whole=True)
        except StreamkeepError as error:
            _complain(case, f"{log.name} is kept until its leader, broker {leader}, answers: {error.message}")
            return
        if answer.is_whole:
            trouble.whole_leader = leader
            self.reconsider(log.key)
        elif answer.damage:
            _complain(case, f"{log.name} is kept, because broker {leader} is damaged too: {answer.damage}")

    async def _mend(self, partition: Partition, case: _Case, trouble: ReplicaTrouble) -> bool:
        """Make one attempt to fill the log's holes. Return False if it has failed."""
        log, filler = partition.log, case.filler
        try:
            if (not filler.damaged or filler.is_outdated) and case.surveyed != trouble.findings:
                await self._survey(partition, case, trouble)
            if not filler.damaged:
                return True
            unfilled = await filler.fill(case.image.replicas, on_recovered=partition.log_recovered)
        except (StreamkeepError, OSError) as error:
            _complain(case, f"could not mend {log.name}, will retry: {error}")
            return False
        self.reconsider(log.key)  # it may have been elected while its log was being recovered
        if unfilled and all(each.is_lost for each in unfilled):
            self.lost.add(log)
        else:
            self.lost.discard(log)
        if unfilled:
            _complain(case, f"cannot mend {log.name} yet, and all copies are kept: {unfilled[0]}")
        return not unfilled

    async def _survey(self, partition: Partition, case: _Case, trouble: ReplicaTrouble) -> None:
        """Look for holes. If there were some and none is left, the replica is no longer damaged."""
        findings = trouble.findings
        await case.filler.survey()
        if case.filler.damaged:
            case.had_holes = True
            return
        case.surveyed = findings
        if findings == trouble.findings:
            self.found_whole(partition)


def _complain(case: _Case, complaint: str) -> None:
    if complaint != case.complaint:
        case.complaint = complaint
        _logger.warning("%s", complaint)
