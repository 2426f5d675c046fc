"""The messages that a member still has to send to the broker that coordinates its group.

Commits are answered in order. If a stream breaks, its unanswered commits are resent on the next one.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from streamkeep.groups.offsets import CommittedOffset, TopicIds, commit_errors, topic_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.groups_pb2 import (
    LeaveGroup,
    MemberRequest,
    OwnedPartitions,
    SessionCommit,
    SessionCommitResult,
    Subscription,
)

CommitErrors = Mapping[TopicPartition, StreamkeepError]
"""The error for each partition whose commit failed."""

OnCommitted = Callable[[CommitErrors | StreamkeepError], None]
"""Receives the errors of a commit by partition, or one error if the whole commit failed."""


class _Commit(NamedTuple):
    offsets: Mapping[TopicPartition, CommittedOffset]
    topic_ids: TopicIds
    on_committed: OnCommitted


class Outbox:
    """Queues a group member's messages to its coordinator: offset commits, subscription changes, reports of
    the partitions that it owns, and the request to leave.
    """

    def __init__(self) -> None:
        self.subscription: Subscription | None = None
        self.owned: OwnedPartitions | None = None
        self.leave: LeaveGroup | None = None
        """The request to leave the group, once the member is leaving. It is the session's final message."""
        self._commits: dict[int, _Commit] = {}
        self._unsent: dict[int, None] = {}
        self._last_commit = 0

    def commit(
        self,
        offsets: Mapping[TopicPartition, CommittedOffset],
        topic_ids: TopicIds,
        on_committed: OnCommitted,
    ) -> None:
        """Queue a commit after all earlier ones."""
        self._last_commit += 1
        self._commits[self._last_commit] = _Commit(offsets, topic_ids, on_committed)
        self._unsent[self._last_commit] = None

    def is_committing(self, topic_partition: TopicPartition) -> bool:
        """Whether a commit for this partition is pending."""
        return any(topic_partition in each.offsets for each in self._commits.values())

    def begin(self) -> None:
        """Prepare for a new stream to the group's host. Unanswered commits will be resent. Queued
        subscription and ownership updates are dropped, because the stream's join request includes both.
        """
        self.subscription = self.owned = None
        self._unsent = dict.fromkeys(self._commits)

    def take(self, member_epoch: int) -> MemberRequest:
        """Build the next request to the group's host from all queued messages that have not been sent.
        The request may be empty.
        """
        unsent, self._unsent = self._unsent, {}
        request = MemberRequest(
            subscription=self.subscription,
            commits=[
                SessionCommit(
                    commit_id=number,
                    member_epoch=member_epoch,
                    topics=topic_offsets(self._commits[number].offsets, self._commits[number].topic_ids),
                )
                for number in unsent
            ],
            owned=self.owned,
            leave=self.leave,
        )
        self.subscription = self.owned = None
        return request

    def answered(self, results: Iterable[SessionCommitResult]) -> None:
        """Report each of these commit results from the broker to the callback of its commit."""
        for result in results:
            commit = self._commits.pop(result.commit_id, None)
            if commit is not None:
                commit.on_committed(commit_errors(result.failures, commit.topic_ids))

    def fail(self, error: StreamkeepError) -> None:
        """Fail all pending commits, because the membership has ended."""
        commits, self._commits = self._commits, {}
        self._unsent.clear()
        self.owned = None
        for commit in commits.values():
            commit.on_committed(error)

    @property
    def awaits(self) -> bool:
        """Whether an offset commit has been sent to the broker and still awaits its response."""
        return len(self._commits) > len(self._unsent)
