"""Reports damaged replicas to the active coordinator, and the log end offsets that it needs for elections.

The offsets are for unclean recovery (KIP-966), which elects the replica with the most complete log. The
coordinator keeps reports only in memory. Each report is therefore repeated until it is accepted, again when
the partition changes, and again in each new session, which may be with another coordinator.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Callable, Sequence

from streamkeep_broker.replication.coordinator_calls import (
    CALL_TIMEOUT_S,
    MAX_PARTITIONS_PER_CALL,
    ActiveCoordinator,
    CallLoop,
    check_answers,
)
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.replica_trouble import Damage, ReplicaTrouble, must_report_log_end
from streamkeep_common.errors import StreamkeepError, from_proto, raise_if_error
from streamkeep_common.image import PartitionImage
from streamkeep_common.methods import REPORT_REPLICAS
from streamkeep_common.seams import Clock
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import ReplicaReport, ReportedReplica, ReportReplicasRequest

_NO_TROUBLE = ReplicaTrouble()

_logger = logging.getLogger(__name__)


class ReplicaReports:
    """Reports damaged replicas, and the log end offsets of leaderless partitions, to the coordinator.

    `on_accepted` is called for each replica whose report the coordinator has accepted, which may allow it to
    lead or to be reset. `on_reported` is called after each response from the coordinator.
    """

    def __init__(
        self,
        *,
        broker_id: int,
        coordinator: ActiveCoordinator,
        clock: Clock,
        rng: random.Random,
        on_accepted: Callable[[Partition], None],
        on_reported: Callable[[], None],
    ) -> None:
        self._broker_id = broker_id
        self._coordinator = coordinator
        self._on_accepted = on_accepted
        self._on_reported = on_reported
        self._troubles: dict[Partition, ReplicaTrouble] = {}
        self._session = 0
        self._loop = CallLoop(clock, rng)

    def start(self, on_failure: Callable[[Exception], None]) -> None:
        """Start sending reports."""
        self._loop.start(self._run(), on_failure)

    async def stop(self) -> None:
        """Stop sending reports."""
        await self._loop.stop()

    @property
    def has_unreported_damage(self) -> bool:
        """Whether there is a damaged replica that no coordinator knows of yet."""
        return any(trouble.is_unreported_damage for trouble in self._troubles.values())

    def trouble(self, partition: Partition) -> ReplicaTrouble:
        """Return the replica's damage state, which may keep it from leading or following."""
        return self._troubles.get(partition, _NO_TROUBLE)

    # --- events ---

    def session_opened(self) -> None:
        """Resend all replica reports, because the new session may be with a coordinator that lacks them."""
        self._session += 1
        self._loop.wake()

    def damaged(self, partition: Partition, damage: Damage = Damage.CORRUPT) -> None:
        """Mark the replica as damaged until `repaired` is called, and report it to the coordinator.

        For `Damage.LOST`, the mark is also cleared when the replica leads as the only in-sync or eligible
        replica.
        """
        self._troubles.setdefault(partition, ReplicaTrouble()).mark_damaged(damage)
        self._loop.wake()

    def repaired(self, partition: Partition) -> None:
        """Stop reporting the replica as damaged, because its log has been replaced with an empty one."""
        if partition in self._troubles:
            self._troubles[partition].repaired()
            self._drop_if_over(partition)

    def image_changed(self, partition: Partition, image: PartitionImage) -> None:
        """Check whether new partition metadata requires a report to the coordinator about this replica.

        A report says that the replica is damaged, or gives its log end offset for a leader election.
        """
        if must_report_log_end(image, self._broker_id):
            self._troubles.setdefault(partition, ReplicaTrouble())
        if partition in self._troubles:
            self._troubles[partition].image_changed(image, self._broker_id)
            self._drop_if_over(partition)
            self._loop.wake()

    def forget(self, partition: Partition) -> None:
        """Drop the state of a replica that this broker no longer hosts."""
        self._troubles.pop(partition, None)

    def _drop_if_over(self, partition: Partition) -> None:
        if self._troubles[partition].is_over:
            del self._troubles[partition]

    # --- sending ---

    async def _run(self) -> None:
        while True:
            await self._loop.wait()
            while self._coordinator.is_open and (unreported := self._unreported()):
                await self._report(unreported)

    def _unreported(self) -> list[Partition]:
        unreported = [
            partition
            for partition, trouble in self._troubles.items()
            if not trouble.is_reported(self._session, partition.partition_epoch)
        ]
        return unreported[:MAX_PARTITIONS_PER_CALL]

    async def _report(self, partitions: Sequence[Partition]) -> None:
        """Send one batch of reports, and back off unless all were accepted."""
        session, reports = self._session, [self._describe(partition) for partition in partitions]
        try:
            outcomes = await self._call(reports)
        except StreamkeepError as error:
            _logger.info(
                "could not report %d replicas to the coordinator, will retry: %s", len(reports), error
            )
            await self._loop.pause()
            return
        accepted = [
            self._settle(partition, session, report, outcome)
            for partition, report, outcome in zip(partitions, reports, outcomes, strict=True)
        ]
        self._on_reported()
        if all(accepted):
            self._loop.succeeded()
        else:
            await self._loop.pause()

    def _describe(self, partition: Partition) -> ReplicaReport:
        """Build the report that tells the coordinator where the replica's log ends and if it is damaged."""
        # The records after a hole count for an election, because a leader fills its holes from the others.
        log, trouble = partition.log, self._troubles[partition]
        lacks_end = log.is_doubted or any(defect.offset >= log.log_end_offset for defect in log.defects)
        return ReplicaReport(
            topic_id=log.topic_id,
            partition=log.partition,
            partition_epoch=partition.partition_epoch,
            damaged=trouble.reports_damage,
            last_epoch=log.last_epoch,
            log_end_offset=log.log_end_offset,
            has_holes=trouble.damage is Damage.CORRUPT,
            may_lack_end=lacks_end and not trouble.was_dismissed,  # or its election would be repeated forever
        )

    async def _call(self, reports: Sequence[ReplicaReport]) -> Sequence[ReportedReplica]:
        request = ReportReplicasRequest(
            broker_id=self._broker_id, broker_epoch=self._coordinator.broker_epoch, replicas=reports
        )
        response = await self._coordinator.call(REPORT_REPLICAS, request, timeout_s=CALL_TIMEOUT_S)
        raise_if_error(response.error)
        check_answers(reports, response.outcomes)
        return response.outcomes

    def _settle(
        self, partition: Partition, session: int, report: ReplicaReport, outcome: ReportedReplica
    ) -> bool:
        """Handle the coordinator's answer to one replica report, and return whether it was accepted.

        A rejected report is sent again after the other pending reports.
        """
        trouble = self._troubles.pop(partition, None)
        if trouble is None:
            return True
        self._troubles[partition] = trouble
        if outcome.error.code != errors_pb2.NONE:
            _logger.info(
                "the coordinator rejected this broker's report of damage or log end offset for %s: %s",
                partition.name,
                from_proto(outcome.error),
            )
            return False
        trouble.report_accepted(
            session,
            report.partition_epoch,
            reported_damage=report.damaged,
            may_copy_anew=outcome.may_copy_anew,
        )
        self._drop_if_over(partition)
        self._on_accepted(partition)
        return True
