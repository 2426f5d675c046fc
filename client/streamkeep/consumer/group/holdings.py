"""Tracks a group member's partitions: which may be read, which the program is processing, and which must be
released.

The program learns of assignment changes through notices (calls of its rebalance hooks), which are delivered
between two records and never while it is processing one. A partition is read only after its ASSIGNED notice,
and released only after its REVOKED notice, so that the program can commit.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import NamedTuple

from streamkeep.topic_partition import TopicPartition


class Kind(Enum):
    """How a group member's assignment has changed: partitions were assigned, revoked or lost."""

    ASSIGNED = auto()
    """The member now reads the partitions."""
    REVOKED = auto()
    """The partitions are about to move to other members. Their offsets can still be committed."""
    LOST = auto()
    """The partitions already belong to other members. Their offsets cannot be committed."""


class Notice(NamedTuple):
    """An assignment change to report to the program."""

    kind: Kind
    partitions: list[TopicPartition]


class Holdings:
    """Tracks the state of each partition of a group member. `hooked` lists the kinds of assignment change for
    which the application has registered a rebalance hook.
    """

    def __init__(self, hooked: Iterable[Kind] = ()) -> None:
        self.in_progress: dict[TopicPartition, int] = {}
        """The first offset, in each partition, of the records that the program is processing."""
        self.claimed: set[TopicPartition] = set()
        """Partitions whose offsets an open transaction is going to commit."""
        self.retained: set[TopicPartition] = set()
        """Revoked partitions whose records the application still has, although its hook has returned."""
        self.hooked = frozenset(hooked)
        self._owned: dict[TopicPartition, None] = {}
        self._leaving: dict[TopicPartition, None] = {}
        """Revoked partitions, to be released once the program is notified and has finished their records."""
        self._lost: dict[TopicPartition, None] = {}
        """Lost partitions of which the program has not been notified."""
        self._known: dict[TopicPartition, None] = {}
        """The partitions that the program has been told it owns. Its rebalance hooks are called for the
        differences between these and the actual assignment.
        """
        self._current_notice: Notice | None = None
        self._next: Notice | None = None
        """The next assignment change to report to the program's rebalance hooks."""

    # --- changes from the group ---

    def gain(self, partitions: Iterable[TopicPartition]) -> None:
        """Add newly assigned partitions."""
        self._owned |= dict.fromkeys(partitions)
        self._settle()

    def leave(self, partitions: Iterable[TopicPartition]) -> None:
        """Mark partitions as revoked."""
        for each in partitions:
            self._owned.pop(each, None)
            self._leaving[each] = None
        self._settle()

    def stay(self, partitions: Iterable[TopicPartition]) -> None:
        """Keep partitions that were being revoked, because the group has assigned them to this member
        again.
        """
        for each in partitions:
            del self._leaving[each]
            self._owned[each] = None
        self._settle()

    def lose(self, partitions: Iterable[TopicPartition]) -> None:
        """Remove partitions that already belong to other members."""
        for each in partitions:
            self._owned.pop(each, None)
            self._leaving.pop(each, None)
            if each in self._known:
                self._lost[each] = None
        self._settle()

    def _settle(self) -> None:
        """Work out which assignment change to report to the application next. Changes for which the
        application has no rebalance hook take effect immediately, without being reported.
        """
        for notice in self._due():
            if notice.kind not in self.hooked:
                self._learn(notice)
        self._next = next(iter(self._due()), None)

    def _due(self) -> list[Notice]:
        """Return the assignment changes that have yet to be reported to the application, in order."""
        known = self._known
        return [
            Notice(kind, partitions)
            for kind, partitions in (
                (Kind.LOST, list(self._lost)),
                (Kind.REVOKED, [each for each in self._leaving if each in known and each not in self._lost]),
                (Kind.ASSIGNED, [each for each in self._owned if each not in known]),
            )
            if partitions
        ]

    def _learn(self, notice: Notice) -> None:
        for each in notice.partitions:
            if notice.kind is Kind.ASSIGNED:
                self._known[each] = None
            else:
                self._known.pop(each, None)
                self._lost.pop(each, None)

    @property
    def owned(self) -> list[TopicPartition]:
        """The partitions that are assigned and not being revoked."""
        return list(self._owned)

    # --- the program's progress ---

    def deliver(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Record that the application is about to process records that start at these offsets."""
        self.in_progress = dict(offsets)

    def begin_read(self) -> bool:
        """Mark all previously returned records as processed, because the application is reading again.
        Returns True if a revoked partition was waiting for that.
        """
        was_awaited = any(each in self.in_progress or each in self.claimed for each in self._leaving)
        self.in_progress.clear()
        self.claimed.clear()
        return was_awaited

    def begin_notice(self) -> Notice | None:
        """Start reporting the next assignment change to the application, if there is one. Call `end_notice`
        before starting another.
        """
        notice = self._current_notice = self._next
        if notice is not None:
            self._learn(notice)
            self._settle()
        return notice

    def end_notice(self) -> None:
        """Record that the application's rebalance hook for the current assignment change has returned."""
        self._current_notice = None
        self._settle()

    def may_deliver(self, topic_partition: TopicPartition) -> bool:
        """Whether the partition is assigned and the program has been notified of that."""
        return (
            topic_partition in self._owned
            and topic_partition in self._known
            and topic_partition not in self._lost
            and not self._is_in_notice(topic_partition)
        )

    @property
    def needs_program(self) -> bool:
        """Return whether the rebalance is waiting for the application, which has yet to be told of an
        assignment change or is still processing records of a revoked partition.
        """
        return self._next is not None or any(each in self._leaving for each in self.in_progress)

    def releasable(self) -> list[TopicPartition]:
        """Return the revoked partitions that can be handed over to other members now, because the application
        has finished with their records and its rebalance hook has returned.
        """
        return [
            each
            for each in self._leaving
            if each not in self._known
            and each not in self.in_progress
            and each not in self.claimed
            and each not in self.retained
            and not self._is_in_notice(each)
        ]

    def release(self, partitions: Iterable[TopicPartition]) -> None:
        """Forget partitions that have been released."""
        for each in partitions:
            del self._leaving[each]

    def _is_in_notice(self, topic_partition: TopicPartition) -> bool:
        """Return whether the partition is part of the pending call to a rebalance hook."""
        return self._current_notice is not None and topic_partition in self._current_notice.partitions
