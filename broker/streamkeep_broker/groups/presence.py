"""Whether a member is there, and what it has been told: what its host knows of it beyond the records. Pure.

Times are monotonic, in seconds. After a host has taken over nobody has been heard yet: every member gets its
whole session timeout to come back, and the time for which the last host may not have known that it is none
any more.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Protocol

from streamkeep_broker.groups.group import Member, Partition
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.groups_pb2 import DISCONNECTED, SILENT, LeaveReason, MemberHeartbeat, MemberResponse


class MemberStream(Protocol):
    """The way to a member."""

    @property
    def peer(self) -> str:
        """Where it comes from."""
        ...

    def tell(self, response: MemberResponse) -> None:
        """Send it soon, after what was told before."""
        ...

    def end(self, error: StreamkeepError | None) -> None:
        """Say why the session is over (None: the member left), and close."""
        ...


class Presence:
    """One member of one group."""

    __slots__ = (
        "_listed",
        "_omitted",
        "_owned",
        "_owned_number",
        "_told",
        "broken_at_s",
        "heard_at_s",
        "processing_since_s",
        "releasing_since_s",
        "stream",
    )

    def __init__(self, now_s: float) -> None:
        self.stream: MemberStream | None = None
        self.heard_at_s = now_s
        self.broken_at_s: float | None = None
        """Since when the stream is broken; None while there is one, and after a host has taken over."""
        self.processing_since_s: float | None = None
        """Since when the program is busy with the same records."""
        self.releasing_since_s: float | None = None
        """Since when it has been told to let go of something that it still has."""
        self._listed = 0
        self._told: tuple[int, list[Partition]] | None = None
        """Epoch and partitions of the newest assignment on this stream."""
        self._omitted: dict[Partition, int] = {}
        """What it is to let go of, with the number of the first assignment that said so."""
        self._owned: frozenset[Partition] = frozenset()
        self._owned_number = 0

    # --- its stream ---

    def connect(self, stream: MemberStream, now_s: float) -> None:
        """It has joined or come back: what it was told before counts no more."""
        self.stream, self.broken_at_s, self.heard_at_s = stream, None, now_s
        self._listed, self._owned_number, self._told = 0, 0, None
        self._omitted.clear()

    def disconnect(self, now_s: float) -> None:
        self.stream, self.broken_at_s = None, now_s

    def heartbeat(self, heartbeat: MemberHeartbeat, now_s: float) -> None:
        """What a sign of life says of the program."""
        busy_s = heartbeat.processing_ms / 1000
        self.processing_since_s = now_s - busy_s if busy_s > 0 else None

    def why_gone(self, member: Member, now_s: float, grace_s: float) -> LeaveReason.ValueType | None:
        """Why others may have its partitions; None = they may not."""
        if now_s >= self.heard_at_s + member.about.session_timeout_ms / 1000:
            return SILENT
        if (
            self.broken_at_s is not None
            and not member.about.instance_id
            and now_s >= self.broken_at_s + grace_s
        ):
            return DISCONNECTED
        return None

    # --- what it was told ---

    @property
    def was_told_nothing(self) -> bool:
        """It has a stream, and waits there for its first assignment."""
        return self.stream is not None and not self._listed

    def list_anew(self, member: Member, now_s: float) -> int | None:
        """What the member may read may have changed. Returns the number of the assignment to tell it by, or
        None if it knows."""
        releasing, told = member.releasing, (member.epoch, member.readable)
        if told != self._told:
            self._told = told
            self._listed += 1
        self._omitted = {each: self._omitted.get(each, self._listed) for each in releasing}
        if not releasing:
            self.releasing_since_s = None
        elif self.releasing_since_s is None:
            self.releasing_since_s = now_s
        return self._listed if told is self._told else None

    def owns(self, partitions: Iterable[Partition], number: int) -> None:
        """The member has said what it still has, after the assignment of that number."""
        self._owned, self._owned_number = frozenset(partitions), number

    def released(self, member: Member) -> Collection[Partition]:
        """What it has let go of. An `owned` that answers an older assignment proves nothing: the member may
        take the partition only now, by the assignment that it had not read then."""
        if not self._omitted:  # The usual case, asked of every member twice a second.
            return ()
        return [
            each
            for each in member.releasing
            if each not in self._owned
            and self._omitted.get(each, self._owned_number + 1) <= self._owned_number
        ]
