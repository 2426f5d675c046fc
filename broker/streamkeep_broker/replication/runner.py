"""Carries out the step that `next_step` chooses for each replica. Nothing else gives a replica its role."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.mirroring.cuts import apply_cuts, needs_cut
from streamkeep_broker.replication.mending.mender import Mender
from streamkeep_broker.replication.next_step import ReplicaFacts, Step, next_step
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.replica_trouble import Damage, ReplicaTrouble
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_broker.tier.elections import needs_takeover, take_over
from streamkeep_broker.tier.state import SETTLED
from streamkeep_common.errors import CorruptLogError, StreamkeepError
from streamkeep_common.image import BrokerImage, PartitionImage
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_proto.v1.errors_pb2 import LeaderHint

RETRY_S = 1.0
"""The pause after a repair has failed, for example on a full disk."""

KEEP_INCOMPLETE_S = 10.0
"""How long a log whose journal was lost is kept before it may be replaced by a copy of the leader's.

The leader may have crashed too, and not be fenced yet. This log may then be the longest one that is left.
"""

_logger = logging.getLogger(__name__)


class Following(Protocol):
    """Replicates partitions from their leaders."""

    def follow(self, partition: Partition, leader_id: int, address: str) -> None:
        """Replicate the partition from this leader in its current leader epoch, unless already doing so."""
        ...

    def leave(self, partition: Partition, newer: LeaderHint | None) -> None:
        """Stop replicating the partition. If `newer` names a new leader, the old leader is told about it."""
        ...


class ReplicaRunner:
    """Makes replicas lead, follow or wait, and runs at most one repair for each in the background.

    `reconsider` must call `advance` with the newest metadata. It is called when a fact of a replica has
    changed here.
    """

    mender: Mender | None = None
    """Looks after corrupt replicas. Assign it before the first step."""

    def __init__(
        self,
        *,
        logs: LogManager,
        clock: Clock,
        broker_id: int,
        following: Following,
        reports: ReplicaReports,
        reconsider: Callable[[Key], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._logs = logs
        self._clock = clock
        self._broker_id = broker_id
        self._following = following
        self._reports = reports
        self._reconsider = reconsider
        self._on_failure = on_failure
        self._repairs: dict[PartitionLog, asyncio.Task[None]] = {}
        self._kept: dict[PartitionLog, asyncio.TimerHandle] = {}
        self._is_stopped = False

    def keep_incomplete(self, log: PartitionLog) -> None:
        """Do not reset the log for `KEEP_INCOMPLETE_S`."""
        if log not in self._kept:
            self._kept[log] = asyncio.get_running_loop().call_later(KEEP_INCOMPLETE_S, self._let_go, log)

    def advance(
        self,
        partition: Partition,
        image: PartitionImage,
        hint: LeaderHint | None,
        *,
        brokers: Mapping[int, BrokerImage],
    ) -> None:
        """Take the replica's next step under this metadata. `hint` names the partition's leader.

        During a repair this does nothing, so the coordinator is never told the end of a log that is about to
        change.
        """
        if self._is_stopped or partition.log in self._repairs:
            return
        self._reports.image_changed(partition, image)
        if self.mender is not None:
            self.mender.update(partition, image)
        facts = self._facts(partition, image, hint)
        step = next_step(facts)
        if facts.is_elected and not facts.is_leading and not facts.must_not_lead:
            self._logs.forget_loss(partition.log)
        if step is Step.LEAD and not facts.is_leading:
            self._join_tier(partition)
        # A follower that is in sync serves consumers, which must not read what a cut will remove.
        is_withheld = step is not Step.LEAD and (facts.is_elected or facts.needs_cut)
        partition.apply(image._replace(leader=0) if is_withheld else image, hint, brokers=brokers)
        if step is Step.FOLLOW:
            assert hint is not None
            self._following.follow(partition, image.leader, hint.address)
            return
        self._following.leave(partition, hint)
        if step not in {Step.LEAD, Step.WAIT}:
            task = self._repairs[partition.log] = run_watched(self._repair(partition, step), self._on_failure)
            task.add_done_callback(partial(self._ended, partition.log))

    async def stop(self) -> None:
        """Take no more steps, and cancel the repairs. The broker's next start repeats them."""
        self._is_stopped = True
        for timer in self._kept.values():
            timer.cancel()
        await cancel_and_wait(*self._repairs.values())
        if self.mender is not None:
            await self.mender.stop()

    def _facts(self, partition: Partition, image: PartitionImage, hint: LeaderHint | None) -> ReplicaFacts:
        log, trouble = partition.log, self._reports.trouble(partition)
        is_elected = image.leader == self._broker_id
        return ReplicaFacts(
            has_leader=hint is not None,
            is_elected=is_elected,
            is_leading=partition.leads and partition.leader_epoch == image.leader_epoch,
            is_changing=partition.is_truncating or log.is_suspended,
            is_offline=self._is_offline(log),
            has_defects=bool(log.defects),
            must_not_lead=trouble.must_not_lead,
            must_not_follow=trouble.must_not_follow,
            may_be_reset=trouble.may_be_reset,
            is_kept=log in self._kept or self._may_be_needed(log, trouble, image.leader),
            needs_cut=partition.mirror is not None and needs_cut(log, partition.mirror),
            needs_takeover=is_elected and partition.tier is not None and needs_takeover(partition.tier),
        )

    def _may_be_needed(self, log: PartitionLog, trouble: ReplicaTrouble, leader: int) -> bool:
        """Return whether a corrupt log may have records that the leader has lost."""
        has_records = trouble.damage is Damage.CORRUPT and log.size_bytes > 0
        return self.mender is not None and has_records and trouble.whole_leader != leader

    def _is_offline(self, log: PartitionLog) -> bool:
        """Return whether the log's directory is offline, or the broker has given up the log."""
        return self._logs.get(*log.key) is not log or self._logs.directory_of(log).is_offline

    def _join_tier(self, partition: Partition) -> None:
        """Tell a replica that is about to lead what its records in the bucket imply."""
        tier = partition.tier
        if tier is not None and tier.serves and tier.state in SETTLED:
            partition.log.advance_high_watermark(tier.pointer.end_offset)  # only committed records get there
            # If no replica can fill the gap, each would otherwise resign and copy the next one, for ever.
            if tier.gap and tier.gap != tier.reported_gap:
                tier.reported_gap = tier.gap
                self._reports.damaged(partition)

    async def _repair(self, partition: Partition, step: Step) -> None:
        assert not partition.leads and not partition.is_truncating, "a repair has the log to itself"
        try:
            if not self._is_offline(partition.log):
                await self._carry_out(partition, step)
        except StreamkeepError as error:
            if self._is_offline(partition.log):
                return
            _logger.error("could not %s replica %s, will retry: %s", step.value, partition.name, error)
            if isinstance(error, CorruptLogError):
                partition.log_damaged(error.message)
            await self._clock.sleep(RETRY_S)

    async def _carry_out(self, partition: Partition, step: Step) -> None:
        log = partition.log
        if step is Step.RESET:
            _logger.warning(
                "replica %s is damaged; quarantining it and replicating it again from the leader", log.name
            )
            await self._logs.quarantine(log)
            self._reports.repaired(partition)
        elif step is Step.CUT:
            assert partition.mirror is not None
            await apply_cuts(self._logs, log, partition.mirror.cuts)
        else:
            assert partition.tier is not None
            await take_over(self._logs, partition.tier, now_ms=self._clock.now_ms())

    def _ended(self, log: PartitionLog, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is None:  # after a bug, the replica gets no role
            del self._repairs[log]
            self._reconsider(log.key)

    def _let_go(self, log: PartitionLog) -> None:
        del self._kept[log]
        self._reconsider(log.key)
