"""The in-memory session state of a group member: whether it is alive, and which assignments it was sent.

Times are monotonic, in seconds. This module performs no I/O.
"""

# After a coordinator change, every member gets a full session timeout to reconnect. The timeout is extended
# by the time for which the old coordinator may have kept answering heartbeats. A queue's worker gets at most
# WORKER_RECONNECT_S, because only an open connection shows that a worker with a long session is merely busy.

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf
from typing import Protocol

from streamkeep_broker.groups.group import Member, Partition
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.groups_pb2 import DISCONNECTED, SILENT, LeaveReason, MemberHeartbeat, MemberResponse

WORKER_RECONNECT_S = 30.0
WORKER_QUIET_S = 4.0
"""A queue's worker that is silent for this long has missed a heartbeat, so it is busy, frozen or cut off."""


class MemberStream(Protocol):
    """The connection over which the group host pushes messages to one group member."""

    @property
    def peer(self) -> str:
        """The member's network address."""
        ...

    def send(self, response: MemberResponse) -> None:
        """Queue a response. Responses are sent in order."""
        ...

    def end(self, error: StreamkeepError | None) -> None:
        """End the session with `error`, or with None if the member left."""
        ...


class WorkerStream(MemberStream, Protocol):
    """The connection to a member of a queue."""

    is_quiet: bool
    """Whether the member has missed a heartbeat, and has sent nothing since."""

    def wait_for_worker(self) -> None:
        """Keep the connection to a quiet worker while its machine answers. Call this at each tick."""
        ...


class Presence:
    """The session state of one group member."""

    __slots__ = (
        "_last_sent",
        "_listed",
        "_omitted",
        "_owned",
        "_owned_number",
        "broken_at_s",
        "last_seen_s",
        "processing_since_s",
        "reconnect_by_s",
        "releasing_since_s",
        "stream",
        "timeout_s",
    )

    def __init__(self, now_s: float, reconnect_by_s: float = inf) -> None:
        self.reconnect_by_s = reconnect_by_s
        """When the member is removed if it has not found this host yet, even if its session lasts longer."""
        self.stream: MemberStream | None = None
        self.last_seen_s = now_s
        self.timeout_s = 0.0
        """The silence after which the member `needs_check`, or 0 if its session timeout may have changed."""
        self.broken_at_s: float | None = None
        """When the member's stream broke.

        It is None while the member is connected, and also if it has not connected since this broker took over
        the group.
        """
        self.processing_since_s: float | None = None
        """When the application began processing its current records."""
        self.releasing_since_s: float | None = None
        """When the member was asked to release partitions that it still owns."""
        self._listed = 0
        self._last_sent: tuple[int, list[Partition]] | None = None
        """The member epoch and the partitions of the latest assignment sent on this stream."""
        self._omitted: dict[Partition, int] = {}
        """For each revoked partition, the sequence number of the first assignment message that omitted it."""
        self._owned: frozenset[Partition] = frozenset()
        self._owned_number = 0

    # --- connection ---

    def connect(self, stream: MemberStream, now_s: float) -> None:
        """Attach a new stream and forget the assignments sent on the previous one."""
        self.stream, self.broken_at_s, self.last_seen_s = stream, None, now_s
        self.reconnect_by_s = inf
        self._listed, self._owned_number, self._last_sent = 0, 0, None
        self._omitted.clear()

    def disconnect(self, now_s: float) -> None:
        self.stream, self.broken_at_s = None, now_s

    def heartbeat(self, heartbeat: MemberHeartbeat, now_s: float) -> None:
        """Record since when the member's application has been busy processing, as its heartbeat reports."""
        busy_s = heartbeat.processing_ms / 1000
        self.processing_since_s = now_s - busy_s if busy_s > 0 else None

    def needs_check(self, now_s: float) -> bool:
        """Return whether `removal_reason` or `released` may have a result. This is much cheaper than they."""
        is_silent = now_s >= self.last_seen_s + self.timeout_s
        return is_silent or not self.timeout_s or self.broken_at_s is not None or bool(self._omitted)

    def removal_reason(self, member: Member, now_s: float, grace_s: float) -> LeaveReason.ValueType | None:
        """Return the reason to remove the member, or None if its session is alive."""
        if now_s >= min(self.last_seen_s + member.about.session_timeout_ms / 1000, self.reconnect_by_s):
            return SILENT
        if (
            self.broken_at_s is not None
            and not member.about.instance_id
            and now_s >= self.broken_at_s + grace_s
        ):
            return DISCONNECTED
        return None

    # --- assignments ---

    @property
    def awaits_first_assignment(self) -> bool:
        """Whether the member is connected and has not been sent an assignment on this stream."""
        return self.stream is not None and not self._listed

    def next_assignment_number(self, member: Member, now_s: float) -> int | None:
        """Return the sequence number for a new assignment message to the member.

        Returns None if the member's assignment has not changed since the last message.
        """
        releasing, current = member.releasing, (member.epoch, member.readable)
        if current != self._last_sent:
            self._last_sent = current
            self._listed += 1
        self._omitted = {each: self._omitted.get(each, self._listed) for each in releasing}
        if not releasing:
            self.releasing_since_s = None
        elif self.releasing_since_s is None:
            self.releasing_since_s = now_s
        return self._listed if current is self._last_sent else None

    def owns(self, partitions: Iterable[Partition], number: int) -> None:
        """Record the partitions that the member says it owns.

        `number` identifies the last assignment that the member had received when it said so.
        """
        self._owned, self._owned_number = frozenset(partitions), number

    def released(self, member: Member) -> Collection[Partition]:
        """Return the revoked partitions that the member has confirmed it no longer owns."""
        # A confirmation counts only if the member had seen the revocation. Otherwise an older assignment that
        # is still in flight could give the partition back to it.
        if not self._omitted:
            return ()
        return [
            each
            for each in member.releasing
            if each not in self._owned
            and self._omitted.get(each, self._owned_number + 1) <= self._owned_number
        ]
