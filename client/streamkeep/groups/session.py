"""The stream between a group member and the broker that coordinates its group.

Until the member leaves, a broken stream is reopened to whichever broker coordinates the group by then.
`Membership` makes the decisions, and this module does the I/O and the timing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Protocol

from streamkeep._cluster.client import Client
from streamkeep._cluster.connections import Purpose
from streamkeep._cluster.routing import find_hosts
from streamkeep.groups.membership import Membership
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.groups.outbox import OnCommitted, Outbox
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.broker_streams import RECONNECT, run_stream
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    FencedMemberEpochError,
    StreamkeepError,
    UnavailableError,
    UnknownMemberError,
    from_proto,
)
from streamkeep_common.methods import MEMBER_SESSION
from streamkeep_common.reconnecting import Reconnecting
from streamkeep_common.seams.network import ClientStream
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.groups_pb2 import (
    CLOSED_BY_PROGRAM,
    STOPPED_PROCESSING,
    JoinGroup,
    LeaveGroup,
    LeaveReason,
    MemberRequest,
    MemberResponse,
    Subscription,
)

FIND_HOST_S = 5.0
LEAVE_S = 1.0
"""How long a member waits for the group's host to confirm that it has left. The host also
detects the departure by itself.
"""
SILENT_S = 2.0
"""After this long without a response to a request, the broker that coordinates the group is presumed stopped
or unreachable, and is looked up again.
"""
# If a firewall drops packets to the broker's non-gRPC port, falling back to gRPC takes a second for each of
# the broker's addresses.
SLOW_OPENING_S = 6.0
"""The longer timeout for connecting to the group's broker, used after a first attempt has timed out."""

_NO_MEMBER = (UnknownMemberError, FencedMemberEpochError)
"""Errors that mean that the member is unknown or its partitions were reassigned. It may rejoin."""

_logger = get_logger(__name__)

MemberStream = ClientStream[MemberRequest, MemberResponse]


class Program(Protocol):
    """The callbacks that a consumer implements to receive events from its group membership."""

    def processing_s(self) -> float:
        """Return how long the program has been processing its last records, or 0 if it is waiting for
        more."""
        ...

    def on_assignment(self, leaving: list[TopicPartition], stays: list[TopicPartition]) -> None:
        """Called when the assignment has changed. `leaving` are the newly revoked partitions, and `stays`
        those whose revocation was cancelled. Newly assigned partitions come from `Membership.gain`.
        """
        ...

    def on_session(self) -> None:
        """Called when the broker confirms the session or the stream breaks. Either event changes the time at
        which the membership expires.
        """
        ...

    def on_lost(self, partitions: list[TopicPartition], error: StreamkeepError) -> None:
        """Called when these partitions have been lost to other members. The session rejoins the group by
        itself, unless the member has left.
        """
        ...

    def on_failure(self, error: StreamkeepError) -> None:
        """Called when the group has permanently rejected this member. The session does not retry."""
        ...


class Extension(Protocol):
    """Lets a caller send and receive additional fields on a group session's stream. The members of a work
    queue use it.
    """

    def begin_stream(self) -> None:
        """Called when a new stream to the group's host has been opened. Messages sent on the previous
        stream may not have arrived.
        """
        ...

    def fill(self, request: MemberRequest) -> None:
        """Add the extension's pending data to the next request. `MemberSession.wake` triggers a call of this
        method.
        """
        ...

    def receive(self, response: MemberResponse) -> None:
        """Handle a response from the group's host. Raising a retriable StreamkeepError makes the
        session reopen the stream, and raising any other StreamkeepError ends the session.
        """
        ...


class MemberSession:
    """Keeps one member in its group by sending heartbeats and reconnecting after failures. `request` is the
    join request that opens each stream.
    """

    def __init__(
        self, client: Client, request: JoinGroup, program: Program, *, extension: Extension | None = None
    ) -> None:
        self._client = client
        self._request = request
        self._program = program
        self._extension = extension
        self._outbox = Outbox()
        self._name = f"the session with the host of group '{request.group}'"
        self._running: asyncio.Task[None] | None = None
        self._woken = asyncio.Event()
        self.is_accepted = False
        """Whether the group's host has accepted the member on the current stream."""
        self._end: StreamkeepError | None = None
        """Why the current stream was ended, if the broker gave a reason or stopped responding."""
        self._stream: MemberStream | None = None
        self._asked_s: float | None = None
        """When the oldest unanswered request was sent."""
        self._is_opening = False
        self._patience_s = SILENT_S

    @property
    def is_running(self) -> bool:
        """Whether the session is a member of the group or is trying to join it."""
        return self._running is not None and not self._running.done()

    @cached_property
    def membership(self) -> Membership:
        """The id is drawn on first use, because processes may have been forked since the construction."""
        return Membership(self._client.rng.randbytes(16).hex())

    def start(self) -> None:
        """Join the group as a new member."""
        self._outbox.leave = None
        self._running = start_task(self._run(), name=f"streamkeep-group-{self._request.group}")

    def wake(self) -> None:
        """Wake the session so that it sends any data that its `Extension` has pending."""
        self._woken.set()

    def subscribe(self, subscription: Subscription) -> None:
        """Replace the member's topic subscription, and send the new one to the group's host."""
        self._request.subscription.CopyFrom(subscription)
        self._outbox.subscription = subscription
        self._woken.set()

    def commit(self, offsets: Mapping[TopicPartition, CommittedOffset], on_committed: OnCommitted) -> None:
        """Commit offsets for partitions that the member owns."""
        topic_ids = {each: self.membership.topic_ids[each] for each in offsets}
        self._outbox.commit(offsets, topic_ids, on_committed)
        self._woken.set()

    def has(self, topic_partition: TopicPartition) -> bool:
        """Whether this group member owns the partition, and so may commit offsets for it."""
        return topic_partition in self.membership.topic_ids

    def is_committing(self, topic_partition: TopicPartition) -> bool:
        """Whether a commit for this partition is pending."""
        return self._outbox.is_committing(topic_partition)

    def release(self, partitions: Iterable[TopicPartition]) -> None:
        """Give up these partitions, and tell the group's host which ones the member still owns."""
        self._outbox.owned = self.membership.release(partitions)
        self._woken.set()

    async def stop(self, reason: LeaveReason.ValueType = CLOSED_BY_PROGRAM) -> None:
        """Leave the group after sending the pending commits. A static member keeps its partitions until its
        session times out."""
        if self._running is None:
            return
        self._start_leaving(reason)
        if self.is_accepted:
            await asyncio.wait([self._running], timeout=LEAVE_S)
        await cancel_and_wait(self._running)

    def _start_leaving(self, reason: LeaveReason.ValueType) -> None:
        self._outbox.leave = LeaveGroup(reason=reason, keeps_place=bool(self._request.instance_id))
        self.membership.end()
        self._program.on_session()
        self._woken.set()

    # --- stream lifecycle ---

    async def _run(self) -> None:
        clock, rng = self._client.clock, self._client.rng
        reconnecting = Reconnecting(self._name, RECONNECT, clock=clock, rng=rng, logger=_logger)
        while True:
            self._end, self.is_accepted, self._asked_s = None, False, None
            error = await run_stream(self._name, self._open, self)
            error = self._end or error
            self.membership.broken(clock.monotonic())
            self._program.on_session()
            if self.is_accepted:
                reconnecting.proven()
            if self._outbox.leave is not None:
                self._lose(self._leave_error(self._outbox.leave.reason))
                return
            if isinstance(error, _NO_MEMBER):
                self._lose(error)
            elif not error.retriable:
                self._lose(error)
                self._program.on_failure(error)
                return
            reconnecting.ended(error.message)
            await reconnecting.wait()

    async def _open(self) -> MemberStream:
        group = self._request.group
        host = (await find_hosts(self._client, [group], timeout_s=FIND_HOST_S))[group]
        if isinstance(host, StreamkeepError):
            raise host
        self._stream = self._client.connections.channel(host, Purpose.CONTROL).open(MEMBER_SESSION)
        return self._stream

    def _lose(self, error: StreamkeepError) -> None:
        """Discard the membership and its pending commits. A later join uses a new member id."""
        self._outbox.fail(error)
        self._program.on_lost(list(self.membership.topic_ids), error)
        self.membership = Membership(self._client.rng.randbytes(16).hex())
        self._program.on_session()

    def _leave_error(self, reason: LeaveReason.ValueType) -> StreamkeepError:
        group = self._request.group
        if reason != STOPPED_PROCESSING:
            return UnknownMemberError(f"this member has left group '{group}'")
        return UnknownMemberError(
            f"this member left group '{group}' because processing took longer than "
            f"max_processing_ms={self._request.max_processing_ms}"
        )

    # --- StreamHandler ---

    async def send_loop(self, stream: MemberStream) -> None:
        request = JoinGroup()
        request.CopyFrom(self._request)
        beat_s = self._asked_s = self._client.clock.monotonic()
        self._outbox.begin()
        if self._extension is not None:
            self._extension.begin_stream()
        self._is_opening = True
        await stream.send(MemberRequest(join=self.membership.join(request, beat_s)))
        self._is_opening = False
        while True:
            self._woken.clear()
            if self.is_accepted:
                beat_s = await self._send_pending(stream, beat_s)
                await self._wait(beat_s + self.membership.heartbeat_interval_s)
            else:  # The broker may wait for replication before it responds to the join.
                await self._woken.wait()

    async def _send_pending(self, stream: MemberStream, beat_s: float) -> float:
        """Send the queued messages, and a heartbeat if one is due. `beat_s` is the time of the previous
        heartbeat; returns the time of the latest one.
        """
        now_s, busy_s = self._client.clock.monotonic(), self._program.processing_s()
        if self._outbox.leave is None and 0 < self._request.max_processing_ms <= busy_s * 1_000:
            self._start_leaving(STOPPED_PROCESSING)
        request = self._outbox.take(self.membership.epoch)
        if self._extension is not None:
            self._extension.fill(request)
        if now_s >= beat_s + self.membership.heartbeat_interval_s:
            beat_s = now_s
            request.heartbeat.CopyFrom(self.membership.heartbeat(now_s, busy_s))
        if self._asked_s is None and (request.commits or request.HasField("heartbeat")):
            self._asked_s = now_s
        if request.ByteSize():
            await stream.send(request)
        if request.HasField("leave"):
            await stream.half_close()
            await asyncio.Event().wait()  # until the broker has ended the stream
        return beat_s

    async def _wait(self, until_s: float) -> None:
        """Wait until there is something to send, the time `until_s` is reached, or the application exceeds
        `max_processing_ms`.
        """
        wait_s = until_s - self._client.clock.monotonic()
        busy_s = self._program.processing_s()
        if busy_s and self._request.max_processing_ms:
            wait_s = min(wait_s, self._request.max_processing_ms / 1_000 - busy_s)
        timer = asyncio.get_running_loop().call_later(max(0.0, wait_s), self._woken.set)
        try:
            await self._woken.wait()
        finally:
            timer.cancel()

    def on_message(self, message: MemberResponse) -> None:
        self._asked_s, self._patience_s = None, SILENT_S
        if self._extension is not None:
            self._extension.receive(message)
        if message.HasField("accepted"):
            self.membership.accepted(message.accepted)
            self.is_accepted = True
            self._woken.set()
        self._outbox.answered(message.commits)
        if message.HasField("assignment"):
            self._program.on_assignment(*self.membership.assign(message.assignment))
            # Report the owned partitions, because the broker may be waiting for the release of one that it
            # assigned and revoked before this member learned of it.
            self.release(())
        if message.heartbeat:
            self.membership.on_heartbeat_response(message.heartbeat)
        if message.HasField("ended") and message.ended.error.code:
            self._end = from_proto(message.ended.error)
            if isinstance(self._end, _NO_MEMBER):
                self.membership.end()
        self._program.on_session()

    def on_silence(self) -> None:
        if self._asked_s is None or self._client.clock.monotonic() - self._asked_s < self._patience_s:
            return
        self._patience_s = SLOW_OPENING_S if self._is_opening else SILENT_S
        self._end = UnavailableError(
            f"the broker that coordinates group '{self._request.group}' is not responding"
        )
        if self._stream is not None:
            self._stream.cancel()
