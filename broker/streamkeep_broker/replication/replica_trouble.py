"""Tracks what is wrong with one replica, and what it must not do as a result. Pure.

A replica is *in trouble* while it has something to report to the coordinator. Usually the report says that
its data is corrupt or lost. A healthy replica reports too if its partition has no leader and it is neither in
sync nor eligible: the coordinator needs its log end offset to find the longest remaining log.

What a damaged replica may do depends on the coordinator's response, and on whether the replica is
*electable*, which means in the ISR or among the eligible leader replicas (ELR):

- A corrupt replica that is electable is reported, and leads or follows as the cluster metadata says.
- A replica whose files are lost may follow, but does not lead until the coordinator has accepted its report.
  If it is then the only electable replica, it is no longer in trouble, because no other has more data.
- A corrupt or lost replica that is not electable neither leads nor follows. Once the coordinator confirms
  that other replicas have the data, its log is emptied and replicated again.

An empty log must not lead before its loss is reported, because its followers would discard their records.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from streamkeep_common.image import PartitionImage

_NEVER = (0, 0)


class Damage(Enum):
    """The kind of damage to a replica's data."""

    NONE = "none"
    CORRUPT = "corrupt"
    LOST = "lost"
    """The files are gone, and the log is empty but valid."""


@dataclass(slots=True)
class ReplicaTrouble:
    """Tracks whether one replica's data is corrupt or lost, and what the coordinator has been told of it."""

    damage: Damage = Damage.NONE
    log_end_is_needed: bool = False
    """Whether the coordinator needs this replica's log end offset to elect a leader."""
    _is_reset_allowed: bool = False
    _is_member: bool = True
    _leads_alone: bool = False
    _reported_in: tuple[int, int] = _NEVER
    """The coordinator session and the partition epoch of the last report that was accepted."""

    @property
    def is_over(self) -> bool:
        """Whether the replica has nothing left to report to the coordinator."""
        return self.damage is Damage.NONE and not self.log_end_is_needed

    # --- restrictions ---

    @property
    def must_not_lead(self) -> bool:
        """Whether the replica must not lead because its log files were lost.

        It must not lead until the coordinator has accepted a report of the loss. If the coordinator answers
        that other replicas have the data, it must not lead until its log has been reset.
        """
        return self.damage is Damage.LOST and (self._is_reset_allowed or self._reported_in == _NEVER)

    @property
    def must_not_follow(self) -> bool:
        """Whether the replica must not replicate from the leader until its damaged log has been emptied.

        This applies once it is neither in the ISR nor an eligible leader replica. Replicating could bring it
        back into the ISR with the damage.
        """
        return self.reports_damage and not self._is_member

    @property
    def may_be_reset(self) -> bool:
        """Whether the replica's damaged log may be discarded and replicated again.

        The replica must be neither in the ISR nor an eligible leader replica, and the coordinator must have
        confirmed that other replicas have the data.
        """
        return self.must_not_follow and self._is_reset_allowed

    # --- reporting ---

    @property
    def reports_damage(self) -> bool:
        """Whether the replica should be reported to the coordinator as damaged.

        While the partition has no leader and the coordinator needs this replica's log end offset to elect
        one, that offset is reported instead of the damage.
        """
        return self.damage is not Damage.NONE and not self.log_end_is_needed

    @property
    def is_unreported_damage(self) -> bool:
        """Whether the replica is damaged and no coordinator has accepted a report of that damage yet."""
        return self.damage is not Damage.NONE and self._reported_in == _NEVER

    def is_reported(self, session: int, partition_epoch: int) -> bool:
        """Return whether the coordinator already has an up-to-date report of this replica's damage or log
        end.

        A report is normally repeated for each new coordinator session and partition epoch. The repeats stop
        once the coordinator has allowed a damaged replica to discard its log. They resume if an election
        needs the replica's log end offset, or has put the replica back into the ISR or the eligible leader
        replicas.
        """
        if self._is_reset_allowed and not self.log_end_is_needed and not self._is_member:
            return True
        return self._reported_in == (session, partition_epoch)

    # --- events ---

    def mark_damaged(self, damage: Damage) -> None:
        """Record that the replica's data is corrupt or lost. Only the first damage triggers a new report."""
        if self.damage is Damage.NONE:
            self._reported_in = _NEVER
        self.damage = damage

    def repaired(self) -> None:
        """Mark the replica as undamaged.

        Either its log was emptied to be replicated again, or it lost data but now leads with no better copy
        left, so that its log defines the partition.
        """
        self.damage, self._is_reset_allowed = Damage.NONE, False

    def image_changed(self, image: PartitionImage, broker_id: int) -> None:
        """Update the replica's role and its ISR and ELR membership from new partition metadata.

        A damaged replica reports its damage to the coordinator, which may allow it to discard its log.
        Metadata from before that report can still arrive afterwards, and is not trusted if it names this
        replica as leader.
        """
        members = (*image.isr, *image.elr)
        is_outdated = self._is_reset_allowed and image.partition_epoch <= self._reported_in[1]
        self.log_end_is_needed = must_report_log_end(image, broker_id)
        self._is_member = broker_id in members
        self._leads_alone = image.leader == broker_id and members == (broker_id,) and not is_outdated
        self._forget_loss()

    def report_accepted(
        self, session: int, partition_epoch: int, *, reported_damage: bool, may_copy_anew: bool
    ) -> None:
        """Record that the coordinator accepted a report on this replica.

        `reported_damage` is what the report said; if that is no longer true, another report is needed.
        `may_copy_anew` is the coordinator's permission to discard the log and replicate it again.
        """
        if reported_damage == self.reports_damage:
            self._reported_in = (session, partition_epoch)
        if may_copy_anew and self.damage is not Damage.NONE:
            self._is_reset_allowed = True
        else:
            self._forget_loss()

    def _forget_loss(self) -> None:
        """Clear the replica's "data lost" status if the replica leads and no other is in sync or eligible.

        In that case no other replica is known to have more data, so this log defines the partition. The
        coordinator must already have been told of the loss. A corrupt log keeps its status.
        """
        if self.damage is Damage.LOST and self._leads_alone and self._reported_in != _NEVER:
            self.repaired()


def must_report_log_end(image: PartitionImage, broker_id: int) -> bool:
    """Return whether the coordinator needs this replica's log end offset to elect a leader.

    It does if the partition has no leader and the replica is neither in the ISR nor an eligible leader
    replica. An unclean recovery (KIP-966) chooses among such replicas by comparing their logs.
    """
    return not image.leader and broker_id not in (*image.isr, *image.elr)
