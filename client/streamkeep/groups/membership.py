"""A group member's own state: its partitions, how long it may read them, and the messages that it sends.

The session protocol is described at the top of groups.proto. The member owns a partition from the first
assignment that includes it until it reports the partition released. Once an assignment omits the partition it
is `leaving`: no more of its records are returned, but its offsets can still be committed.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep.groups.offsets import CommittedOffset, partitions_message
from streamkeep.topic_partition import TopicPartition
from streamkeep_proto.v1.groups_pb2 import (
    Assignment,
    JoinAccepted,
    JoinGroup,
    MemberHeartbeat,
    OwnedPartitions,
)

NEVER = float("-inf")


class GroupMember(NamedTuple):
    """The identity under which offsets are committed. A manually assigned consumer has no member id."""

    group: str
    member_id: str = ""
    epoch: int = 0


class AssignedPartition(NamedTuple):
    """An assigned partition's topic id and its committed offset, if any."""

    topic_id: bytes
    committed: CommittedOffset | None
    tombstones_kept_until_ms: int | None = None
    """In a compacted topic, the time after which tombstones that follow the commit may be gone."""


class Membership:
    """The state of one group member, from joining until it leaves or is removed. Times are monotonic, in
    seconds.
    """

    def __init__(self, member_id: str) -> None:
        self.member_id = member_id
        self.epoch = 0
        self.topic_ids: dict[TopicPartition, bytes] = {}
        """The topic id of each partition that the member owns."""
        self.leaving: dict[TopicPartition, None] = {}
        self.heartbeat_interval_s = 1.0
        self._given: dict[TopicPartition, AssignedPartition] = {}
        self._assignment = 0
        self._session_timeout_s = self._grace_s = 0.0
        self.acknowledged_s = NEVER
        """When the member sent the latest heartbeat or join that the group's host has answered."""
        self._broken_s: float | None = None
        self._is_over = False
        self._joined_s = 0.0
        self._heartbeats: dict[int, float] = {}
        self._last_heartbeat = 0

    # --- the session ---

    def join(self, request: JoinGroup, now_s: float) -> JoinGroup:
        """Prepare to join the group over a new connection: reset the heartbeat state, and return `request`
        with this member's id, epoch and partitions filled in.
        """
        request.member_id, request.member_epoch = self.member_id, self.epoch
        request.owned.extend(partitions_message(self.topic_ids, self.topic_ids))
        self._joined_s = now_s
        self._assignment = self._last_heartbeat = 0
        self._heartbeats.clear()
        return request

    def accepted(self, answer: JoinAccepted) -> None:
        """Record that the broker that coordinates the group has accepted this member's join or rejoin."""
        self._session_timeout_s = answer.session_timeout_ms / 1_000
        self._grace_s = answer.grace_ms / 1_000
        self.heartbeat_interval_s = answer.heartbeat_interval_ms / 1_000
        self.acknowledged_s = max(self.acknowledged_s, self._joined_s)
        self._broken_s = None

    def broken(self, now_s: float) -> None:
        """Record that the stream to the group's host has ended. Unless the member reconnects within
        the grace period, its partitions may be reassigned.
        """
        if self._broken_s is None:
            self._broken_s = now_s

    def end(self) -> None:
        """End the membership, after a leave or a removal. The partitions may be reassigned at once."""
        self._is_over = True

    def heartbeat(self, now_s: float, processing_s: float) -> MemberHeartbeat:
        """Return the next heartbeat message, and record that it is sent at `now_s`. `processing_s` is how
        long the application has been processing its last records.
        """
        self._last_heartbeat += 1
        self._heartbeats[self._last_heartbeat] = now_s
        return MemberHeartbeat(number=self._last_heartbeat, processing_ms=round(processing_s * 1_000))

    def on_heartbeat_response(self, heartbeat: int) -> None:
        """Record the response to a heartbeat, which also confirms the earlier ones."""
        for number in [each for each in self._heartbeats if each <= heartbeat]:
            self.acknowledged_s = max(self.acknowledged_s, self._heartbeats.pop(number))

    @property
    def expires_s(self) -> float:
        """Return the time after which this member's partitions may be reassigned. From then on, the consumer
        must not return their records.
        """
        if self._is_over:
            return NEVER
        expires_s = self.session_expires_s
        return expires_s if self._broken_s is None else min(expires_s, self._broken_s + self._grace_s)

    @property
    def session_expires_s(self) -> float:
        """Return the time after which the group's broker may remove this member for missing heartbeats."""
        return self.acknowledged_s + self._session_timeout_s

    # --- partitions ---

    def assign(self, assignment: Assignment) -> tuple[list[TopicPartition], list[TopicPartition]]:
        """Apply the member's full assignment from the group's host.

        Returns two lists: the partitions that are newly revoked, and those that were being revoked but are
        assigned again. Call `gain` to get the newly assigned partitions.
        """
        self._assignment, self.epoch = assignment.number, assignment.member_epoch
        self._given = {
            TopicPartition(topic.topic, number): AssignedPartition(
                topic.topic_id, None if offset < 0 else CommittedOffset(offset, leader_epoch=epoch), until_ms
            )
            for topic in assignment.topics
            for number, offset, epoch, until_ms in zip(
                topic.partitions,
                topic.committed_offsets,
                topic.committed_leader_epochs,
                topic.tombstones_kept_until_ms or [None] * len(topic.partitions),
                strict=True,
            )
        }
        missing = {
            each: None for each, topic_id in self.topic_ids.items() if not self._is_assigned(each, topic_id)
        }
        leaving = [each for each in missing if each not in self.leaving]
        stays = [each for each in self.leaving if each not in missing]
        self.leaving = missing
        return leaving, stays

    def gain(self) -> dict[TopicPartition, AssignedPartition]:
        """Take ownership of the newly assigned partitions and return them."""
        gained = {each: given for each, given in self._given.items() if each not in self.topic_ids}
        self.topic_ids |= {each: given.topic_id for each, given in gained.items()}
        return gained

    def release(self, partitions: Iterable[TopicPartition]) -> OwnedPartitions:
        """Give up ownership of revoked partitions, once their records are processed and their offsets
        committed. Returns the message that tells the group's host which partitions the member still
        owns.
        """
        for each in partitions:
            del self.topic_ids[each]
            self.leaving.pop(each, None)
        return OwnedPartitions(
            assignment=self._assignment, topics=partitions_message(self.topic_ids, self.topic_ids)
        )

    def _is_assigned(self, topic_partition: TopicPartition, topic_id: bytes) -> bool:
        """Whether the partition is assigned. A recreated topic has a new id and counts as a different
        topic."""
        given = self._given.get(topic_partition)
        return given is not None and given.topic_id == topic_id
