"""Passes one group member's requests to the group host, and sends the responses in order.

Commits, subscription changes and new members count against the client's quotas. While the client is over
quota, its requests wait in order. Heartbeats are still answered, so that throttling never makes a member lose
its partitions.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from streamkeep_broker.groups.host import GroupHost, GroupShard, fail_remaining
from streamkeep_broker.streaming.limits import MAX_PARTITIONS_PER_REQUEST
from streamkeep_broker.streaming.stream_service import ResponseSender
from streamkeep_common.access.throttling import COMMIT_BYTES, StreamThrottle, Throttling
from streamkeep_common.authorization.quotas import FETCH_BYTES
from streamkeep_common.errors import InvalidRequestError, StreamkeepError, from_proto, to_proto
from streamkeep_common.limits import MIB
from streamkeep_common.seams import ServerStream
from streamkeep_common.seams.receiving import receive_each
from streamkeep_common.seams.sending import sender_at_once, waiter_for_client
from streamkeep_common.tasks import AutoResetEvent, run_halves
from streamkeep_proto.v1.errors_pb2 import NOT_LEADER, SHUTTING_DOWN
from streamkeep_proto.v1.groups_pb2 import (
    CommitFailure,
    JoinGroup,
    MemberRequest,
    MemberResponse,
    SessionCommit,
    SessionCommitResult,
    SessionEnded,
)

MAX_UNREAD = 10_000
"""The session ends if more responses than this are queued for a client that is not reading."""
MAX_DEFERRED = 1_000
MAX_DEFERRED_BYTES = 4 * MIB
"""Reading from a member's stream pauses while more than this many bytes of its requests wait for a quota."""


MemberServerStream = ServerStream[MemberRequest, MemberResponse]


class _EndedError(Exception):
    """Stops reading the requests of a session that has ended."""


def _is_charged(request: MemberRequest) -> bool:
    """Return whether a group member's request counts against its quotas.

    Commits, subscription changes and first joins count. A reconnect does not, because a throttled member
    could miss the short grace period for reconnecting.
    """
    is_new_member = request.HasField("join") and not request.join.member_epoch
    return is_new_member or bool(request.commits) or request.HasField("subscription")


class MemberSession:
    """One group member's stream, through which the broker receives its requests and sends its assignments."""

    def __init__(self, host: GroupHost, stream: MemberServerStream, throttling: Throttling) -> None:
        self._host = host
        self._stream = stream
        self._sender = ResponseSender(stream)
        self._send_at_once = sender_at_once(stream)
        self._wait_for_client = waiter_for_client(stream)
        self.is_quiet = False
        """Whether the member is a queue's worker that has missed a heartbeat, and has sent nothing since."""
        self._is_sending = False
        self._shard: GroupShard | None = None
        self._group = ""
        self._member_id = ""
        self._responses: deque[tuple[MemberResponse, Callable[[], None] | None]] = deque()
        self._has_responses = AutoResetEvent()
        self._throttle = StreamThrottle(throttling, stream.info, COMMIT_BYTES, carries_records=False)
        self._lease_throttle = StreamThrottle(throttling, stream.info, FETCH_BYTES, carries_records=False)
        self._deferred: deque[MemberRequest] = deque()
        self._deferred_bytes = 0
        self._was_deferred = AutoResetEvent()
        self._was_served = AutoResetEvent()
        self._is_leaving = False
        self._is_over = False

    @property
    def peer(self) -> str:
        return self._stream.info.peer

    async def run(self) -> None:
        """Serve the session until the member leaves, disconnects or is removed."""
        try:
            await self._sender.run(run_halves(self._serve_deferred(), self._read()), self._write())
        finally:
            self._drop_responses()
            if self._shard is not None:
                self._shard.consumers.disconnected(self._group, self._member_id, self)

    # --- responses ---

    def send(self, response: MemberResponse, on_gone: Callable[[], None] | None = None) -> None:
        """Queue a response. `on_gone` is called once it has been written or dropped."""
        if self._is_over:
            if on_gone is not None:
                on_gone()
            return
        if response.heartbeat and not self._responses and self._send_at_once(response.SerializeToString()):
            return
        self._responses.append((response, on_gone))
        if len(self._responses) > MAX_UNREAD:
            self._drop_responses()
        self._has_responses.set()

    def _drop_responses(self) -> None:
        self._is_over = True
        while self._responses:
            if (on_gone := self._responses.popleft()[1]) is not None:
                on_gone()

    def end(self, error: StreamkeepError | None) -> None:
        self.send(MemberResponse(ended=SessionEnded(error=None if error is None else to_proto(error))))
        self._is_over = True

    def wait_for_worker(self) -> None:
        self.is_quiet = True
        self._wait_for_client()
        if self._is_sending:
            self._sender.keep_waiting()
        else:  # A proxy would close a connection that is idle.
            self.send(MemberResponse())

    async def _write(self) -> None:
        while self._responses or not self._is_over:
            if not self._responses:
                await self._has_responses.wait()
                continue
            response, on_gone = self._responses.popleft()
            if response.ended.HasField("error"):  # The metadata may name the new leader by now.
                self._host.add_leader_hint(self._group, response.ended.error)
            self._is_sending = True
            try:
                await self._sender.send(response)
            finally:
                self._is_sending = False
                if on_gone is not None:
                    on_gone()

    # --- requests ---

    async def _read(self) -> None:
        try:
            await receive_each(self._stream, self._take)
        except _EndedError:
            return
        while self._deferred and self._deferred[-1].HasField("leave"):
            await self._was_served.wait()
        self._is_over = not self._is_leaving  # a leaving member still awaits the confirmation
        self._has_responses.set()

    def _take(self, request: MemberRequest) -> Awaitable[None] | None:
        if self._is_over:  # the coordinator has ended the session in the meantime
            raise _EndedError
        must_wait = self._deferred or (_is_charged(request) and self._throttle.delay_s())
        if not self._attempt(self._defer if must_wait else self._handle, request):
            raise _EndedError
        return self._wait_for_room() if self._deferred else None

    async def _wait_for_room(self) -> None:
        while len(self._deferred) > MAX_DEFERRED or self._deferred_bytes > MAX_DEFERRED_BYTES:
            await self._was_served.wait()

    def _attempt(self, handle: Callable[[MemberRequest], None], request: MemberRequest) -> bool:
        """Handle the request. If it is rejected, end the session and return False."""
        try:
            handle(request)
        except StreamkeepError as error:
            if self._shard is None:
                self.end(error)
            else:  # An error can stop the application, so it must not come from a deposed coordinator.
                self._shard.store.confirm_leadership()
                self._shard.store.when_stored(partial(self.end, error), self.end)
            return False
        return True

    def _defer(self, request: MemberRequest) -> None:
        if self._shard is not None:
            self._shard.consumers.renew_session(self._group, self._member_id)
            if request.HasField("heartbeat"):
                self._shard.consumers.heartbeat(self._group, self._member_id, request.heartbeat)
                request.ClearField("heartbeat")
        if size_bytes := request.ByteSize():
            self._deferred.append(request)
            self._deferred_bytes += size_bytes
            self._was_deferred.set()
            self.send(MemberResponse())  # Without a response, the client would seek another coordinator.

    async def _serve_deferred(self) -> None:
        """Serve the requests that were delayed by throttling, as the quota allows, until the session ends."""
        while True:
            await self._was_deferred.wait()
            while self._deferred:
                if _is_charged(self._deferred[0]):
                    await self._throttle.wait()
                request = self._deferred.popleft()
                self._deferred_bytes -= request.ByteSize()
                if self._is_over or not self._attempt(self._handle, request):
                    return
                self._was_served.set()
                await asyncio.sleep(0)

    def _charge(self, request: MemberRequest) -> None:
        self._throttle.charge_bytes(request.ByteSize())
        for _ in range(len(request.commits) or 1):
            self._throttle.charge_request()

    def _handle(self, request: MemberRequest) -> None:
        if _is_charged(request):
            self._charge(request)
        if request.HasField("join"):
            self._join(request.join)
        shard, member = self._shard, (self._group, self._member_id)
        if shard is None:
            raise InvalidRequestError("a session must begin with `join`")
        shard.consumers.renew_session(*member)
        if self.is_quiet:
            self.is_quiet = False
            shard.queues.find(self._group).wake()
        if request.HasField("subscription"):
            shard.consumers.subscribe(*member, request.subscription, self._stream.info.groups)
        for commit in request.commits:
            self._commit(shard, commit)
        if request.HasField("owned"):
            shard.consumers.owns(*member, request.owned)
        if request.HasField("queue"):
            shard.queues.find(self._group).receive(self._member_id, self, self._lease_throttle, request.queue)
        if request.HasField("heartbeat"):
            shard.consumers.heartbeat(*member, request.heartbeat)
        if request.HasField("leave"):
            self._is_leaving = True
            shard.consumers.leave(*member, request.leave)

    def _join(self, request: JoinGroup) -> None:
        if self._shard is not None:
            raise InvalidRequestError("a session may join only once")
        shard = self._host.find(request.group)
        self._shard, self._group, self._member_id = shard, request.group, request.member_id
        if request.HasField("queue"):
            shard.queues.admit(request)
        if self._host.topics.is_restricted:
            info = self._stream.info
            shard.consumers.join(request, self, info.principal, info.host, info.groups)
        else:
            shard.consumers.join(request, self)

    def _commit(self, shard: GroupShard, commit: SessionCommit) -> None:
        if sum(len(topic.partitions) for topic in commit.topics) > MAX_PARTITIONS_PER_REQUEST:
            raise InvalidRequestError(f"a commit may name at most {MAX_PARTITIONS_PER_REQUEST} partitions")

        failures = shard.commit(
            self._group, commit.topics, member_id=self._member_id, member_epoch=commit.member_epoch
        )
        shard.store.when_stored(
            partial(self._send_commit_result, commit, failures),
            partial(self._commit_failed, commit, failures),
        )

    def _commit_failed(
        self, commit: SessionCommit, failures: Sequence[CommitFailure], error: StreamkeepError
    ) -> None:
        self._send_commit_result(commit, fail_remaining(commit.topics, failures, error))

    def _send_commit_result(self, commit: SessionCommit, failures: Sequence[CommitFailure]) -> None:
        for failure in failures:
            if failure.error.code in (NOT_LEADER, SHUTTING_DOWN):
                # The member resends its unanswered commits to the next coordinator.
                self.end(from_proto(failure.error))
                return
        result = SessionCommitResult(commit_id=commit.commit_id, failures=failures)
        self.send(MemberResponse(commits=[result]))
