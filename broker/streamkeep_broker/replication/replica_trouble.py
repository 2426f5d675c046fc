"""Tracks whether a replica's data is corrupt or lost, and whether the replica may therefore lead or follow.

A replica with corrupt or lost data reports that to the coordinator. If other replicas have the data, its log
is emptied and replicated again. Otherwise it is mended in place (see `mending`).

This module performs no I/O.
"""

# A corrupt replica that is in the ISR or ELR leads or follows as the metadata says. A replica whose files are
# lost does not lead until its report is accepted, because its followers would discard their records. If it is
# then the only electable replica, it counts as healthy. A damaged replica outside the ISR and ELR neither
# leads nor follows. A healthy replica outside them reports its log end offset if the partition has no leader,
# so that the coordinator can find the longest log.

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
    """The log is valid, but its files were lost and it is empty, or recovery may have truncated too much."""


@dataclass(slots=True)
class ReplicaTrouble:
    """Tracks whether one replica's data is corrupt or lost, and what the coordinator has been told of it."""

    damage: Damage = Damage.NONE
    log_end_is_needed: bool = False
    """Whether the coordinator needs this replica's log end offset to elect a leader."""
    was_dismissed: bool = False
    """Whether the replica has been outside the ISR and ELR, so that only an unclean election lets it lead."""
    findings: int = 0
    """How often damage was found."""
    whole_leader: int = 0
    """The leader whose log has been verified since this one was to be discarded, or 0."""
    _is_reset_allowed: bool = False
    _is_member: bool = True
    _leads_alone: bool = False
    _reported_in: tuple[int, int] = _NEVER
    """The session and partition epoch in which the coordinator last accepted this replica's status report."""

    @property
    def is_over(self) -> bool:
        """Whether the replica has nothing left to report to the coordinator."""
        return self.damage is Damage.NONE and not self.log_end_is_needed

    # --- restrictions ---

    @property
    def must_not_lead(self) -> bool:
        """Whether the replica must not lead because its log files were lost."""
        # It may lead once the coordinator has accepted the report of the loss, unless the answer was that
        # other replicas have the data. In that case its log must be reset first.
        return self.damage is Damage.LOST and (self._is_reset_allowed or self._reported_in == _NEVER)

    @property
    def must_not_follow(self) -> bool:
        """Whether the replica is damaged and outside the ISR and ELR, and so must not replicate."""
        # Replicating could bring it back into the ISR with the damage.
        return self.reports_damage and not self._is_member

    @property
    def may_be_reset(self) -> bool:
        """Whether the replica's damaged log may be discarded and replicated again.

        The replica must be neither in the ISR nor an eligible leader replica, and the coordinator must have
        confirmed that other replicas have the data.
        """
        return self.must_not_follow and self._is_reset_allowed

    @property
    def is_last_copy(self) -> bool:
        """Whether the coordinator has left the replica in the ISR or ELR although it is corrupt."""
        is_answered = self._reported_in != _NEVER and not self._is_reset_allowed
        return self.damage is Damage.CORRUPT and self._is_member and is_answered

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
        """Return whether the coordinator has a current report of this replica's damage or log end offset."""
        # A report is repeated for each new session and partition epoch. Once the log may be discarded, that
        # is needed only for an election, or if the replica is back in the ISR or ELR.
        if self._is_reset_allowed and not self.log_end_is_needed and not self._is_member:
            return True
        return self._reported_in == (session, partition_epoch)

    # --- events ---

    def mark_damaged(self, damage: Damage) -> None:
        """Record that the replica's data is corrupt or lost. Only the first damage triggers a new report."""
        if self.damage is Damage.NONE:
            self._reported_in = _NEVER
        self.damage = damage
        self.findings += 1

    def repaired(self) -> None:
        """Mark the replica as undamaged, after its log was reset or accepted as the best remaining copy."""
        self.damage, self._is_reset_allowed, self.whole_leader = Damage.NONE, False, 0

    def image_changed(self, image: PartitionImage, broker_id: int) -> None:
        """Update the replica's role and its ISR and ELR membership from new partition metadata."""
        # Delayed metadata from before the replica reported its damage may still name it as the only leader.
        # That must not clear the damage once the coordinator has allowed the log to be discarded.
        members = (*image.isr, *image.elr)
        is_outdated = self._is_reset_allowed and image.partition_epoch <= self._reported_in[1]
        self.log_end_is_needed = must_report_log_end(image, broker_id)
        self._is_member = broker_id in members
        self.was_dismissed |= not self._is_member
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
        elif reported_damage and self.damage is Damage.CORRUPT:
            # An unclean election may have made it the last copy since it was allowed to discard its log.
            self._is_reset_allowed, self.whole_leader = False, 0
        else:
            self._forget_loss()

    def _forget_loss(self) -> None:
        """Stop treating the replica's data as lost if the loss was reported and no better replica exists."""
        if self.damage is Damage.LOST and self._leads_alone and self._reported_in != _NEVER:
            self.repaired()


def must_report_log_end(image: PartitionImage, broker_id: int) -> bool:
    """Return whether the coordinator needs this replica's log end offset to elect a leader.

    It does if the partition has no leader and the replica is neither in the ISR nor an eligible leader
    replica. An unclean recovery (KIP-966) chooses among such replicas by comparing their logs.
    """
    return not image.leader and broker_id not in (*image.isr, *image.elr)
