"""Decides which assignment to send to a KIP-848 client, and when its revoked partitions can be reassigned.

A client lists its partitions in a heartbeat only after it has applied an assignment, or when it repeats all
fields after a failed request. While it applies one assignment, it therefore still reports the previous one.
If several assignments were outstanding, a report could omit a partition that the client is just starting to
read. So the client is sent one assignment at a time, and gets the next only after it has acknowledged the
current one by reporting the same partitions.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from streamkeep_broker.groups.group import Member, Partition

REPORT_REQUEST_INTERVAL_S = 3.0
UNSUBSCRIBED_WAIT_S = 10.0
"""How long to wait for a client to acknowledge partitions of a topic that it has since unsubscribed from.

The client may never acknowledge them, so after this time it is sent its next assignment anyway.
"""


class _Unconfirmed(NamedTuple):
    """Partitions that were assigned to a client, but that its heartbeats have not listed as owned."""

    # The client has ignored them or is still applying the assignment. `report` is what its heartbeats did
    # list, and changes only once it has applied an assignment. After a coordinator change, `report` is None
    # until a heartbeat lists the owned partitions.

    partitions: frozenset[Partition]
    report: frozenset[Partition] | None
    since_s: float


class Reconciliation:
    """Tracks the latest assignment that was sent to one KIP-848 client, and whether the client applied it.

    A new instance describes a client that has just joined and owns nothing.
    """

    def __init__(self) -> None:
        self.epoch = 0
        """The member epoch of the latest assignment that was sent."""
        self.partitions: frozenset[Partition] = frozenset()
        """The partitions of the latest assignment that was sent."""
        self.client_epoch = 0
        """The highest member epoch that the client is known to have received."""
        self._reported: frozenset[Partition] | None = frozenset()
        """The partitions that the client last said it owns, or None if they are unknown."""
        self._is_acknowledged = True
        self._report_due_s: float | None = None
        """When to ask the client to list its partitions, or None if it will list them without being asked."""
        self._blocking_since_s: float | None = None
        self._unconfirmed: _Unconfirmed | None = None

    @property
    def is_acknowledged(self) -> bool:
        """Whether the client has applied the latest assignment that it was sent."""
        return self._is_acknowledged

    @property
    def unconfirmed(self) -> frozenset[Partition]:
        """The partitions that the client was assigned earlier but has never acknowledged."""
        return self._unconfirmed.partitions if self._unconfirmed else frozenset()

    def resume(self, member: Member, epoch: int, now_s: float) -> None:
        """Rebuild the state of a client that got its last assignment from the previous group host.

        `epoch` is the member epoch of that assignment.
        """
        # The assignment was not stored, so assume that it had every partition that the member held by then.
        if epoch == member.epoch:
            self.partitions = frozenset(member.readable)
        else:
            self.partitions = frozenset(each for each, since in member.held.items() if since <= epoch)
        self.epoch = self.client_epoch = epoch
        if unconfirmed := stored_unconfirmed(member):
            self._unconfirmed = _Unconfirmed(unconfirmed, None, now_s)
        self.forget_report(now_s)

    def forget_report(self, now_s: float) -> None:
        """Forget which partitions the client last reported owning.

        Its assignment then counts as unacknowledged until a heartbeat lists its partitions again.
        """
        self._reported, self._is_acknowledged, self._report_due_s = None, False, now_s

    def report(self, epoch: int, owned: frozenset[Partition] | None, now_s: float) -> None:
        """Record the member epoch and the owned partitions that a client's heartbeat reports.

        `owned` is None if the partitions have not changed. Partitions reported with an earlier epoch are
        ignored, because the client had not seen the latest assignment.
        """
        self.client_epoch = max(self.client_epoch, epoch)
        if owned is not None and self._unconfirmed is not None and owned != self._unconfirmed.report:
            if not owned.isdisjoint(self._unconfirmed.partitions):  # The client has taken them after all.
                self.forget_report(now_s)
                self._unconfirmed = None
            elif self._unconfirmed.report is None:
                self._unconfirmed = self._unconfirmed._replace(report=owned)
            elif epoch == self.epoch:
                self._unconfirmed = None
        if owned is not None and epoch == self.epoch and not self._is_acknowledged:
            self._reported = owned
            if self._report_due_s is not None:
                self._report_due_s = now_s + REPORT_REQUEST_INTERVAL_S

    def check_acknowledged(
        self, subscribed: Container[bytes], existing: Container[bytes], now_s: float
    ) -> None:
        """Mark the latest assignment as acknowledged if the client reports owning those partitions.

        `subscribed` has the ids of the topics that the client subscribes to, and `existing` those of all
        topics in the cluster.
        """
        # A client cannot accept a partition without looking up its topic's name. Deleted topics are therefore
        # ignored, and so are unsubscribed topics after `UNSUBSCRIBED_WAIT_S`.
        if self._reported is None:
            return
        since_s = self._blocking_since_s
        awaited = subscribed if since_s is not None and now_s - since_s >= UNSUBSCRIBED_WAIT_S else existing
        to_take, to_release = self.partitions - self._reported, self._reported - self.partitions
        if any(each[0] in awaited for each in to_take) or any(each[0] in existing for each in to_release):
            return
        if skipped := frozenset(each for each in to_take if each[0] in existing):
            report = self._unconfirmed.report if self._unconfirmed else self._reported
            self._unconfirmed = _Unconfirmed(skipped | self.unconfirmed, report, now_s)
        # Revoking partitions that the client never took may cause no report, so one may have to be requested.
        self._reported, self._is_acknowledged = self.partitions, True
        self._report_due_s = now_s + REPORT_REQUEST_INTERVAL_S if to_take else None
        self._blocking_since_s = None

    def released(self, member: Member, now_s: float) -> list[Partition]:
        """Return the revoked partitions that the client has given up, so that other members may have them.

        The list is empty until the client has acknowledged its latest assignment.
        """
        # The client may yet start to consume a partition that it was sent but never acknowledged. Such a
        # partition is withheld until the client reports a change, or its rebalance timeout passes.
        if not self._is_acknowledged:
            return []
        kept, unconfirmed = self.partitions, self._unconfirmed
        if unconfirmed and (now_s - unconfirmed.since_s) * 1_000 <= member.about.max_processing_ms:
            kept |= unconfirmed.partitions
        else:
            self._unconfirmed = None
        return [each for each in member.releasing if each not in kept]

    def advance(self, member: Member) -> bool:
        """Make the member's current assignment the next to send, if the client has applied the previous one.

        Returns whether the assignment to send, or its epoch, has changed.
        """
        partitions = frozenset(member.readable)
        if not self._is_acknowledged or (member.epoch, partitions) == (self.epoch, self.partitions):
            return False
        self._is_acknowledged = partitions == self.partitions
        self.epoch, self.partitions = member.epoch, partitions
        return True

    def needs_report(self, member: Member, now_s: float) -> bool:
        """Return whether the client must be asked for its partitions before its assignment can change."""
        if self._is_acknowledged or self._report_due_s is None or now_s < self._report_due_s:
            return False
        return member.epoch != self.epoch or member.held.keys() != self.partitions

    def is_overdue(self, member: Member, now_s: float) -> bool:
        """Return whether the client has kept revoked partitions for longer than its rebalance timeout."""
        if self._is_acknowledged or not member.releasing:
            self._blocking_since_s = None
            return False
        if self._blocking_since_s is None:
            self._blocking_since_s = now_s
        return (now_s - self._blocking_since_s) * 1_000 > member.about.max_processing_ms


def stored_unconfirmed(member: Member) -> frozenset[Partition]:
    """Return the assigned but unacknowledged partitions that are saved in the member's stored record."""
    topics = member.about.unconfirmed
    return frozenset((topic.topic_id, number) for topic in topics for number in topic.partitions)
