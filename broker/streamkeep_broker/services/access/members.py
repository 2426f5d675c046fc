"""Authorizes group members when they join, subscribe or commit, and again whenever the ACLs change."""

from __future__ import annotations

import asyncio
from itertools import chain

from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.services.access.commits import drop_unreadable
from streamkeep_broker.services.access.shares import hosted_group
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import Proceed, check_count, require
from streamkeep_common.authorization.terms import GROUP, READ, TOPIC
from streamkeep_common.seams import Pieces, ServerStream
from streamkeep_common.seams.receiving import Handler, receive_each
from streamkeep_common.seams.sending import sender_at_once, waiter_for_client
from streamkeep_proto.v1.groups_pb2 import CommitFailure, MemberRequest, MemberResponse, Subscription


class Members:
    """Applies the ACLs to the group member sessions of one broker."""

    def __init__(self, host: GroupHost) -> None:
        self._host = host
        self._sessions: dict[_CheckedSession, asyncio.Timeout] = {}

    def check(self, caller: Caller, name: str, member_id: str, instance_id: str = "") -> Refusal:
        """Return an error unless the caller may read the group `name` and act as the given member.

        An existing member can be used only by the principal that it joined as. Knowing a member id proves
        nothing, because DescribeGroups reveals member ids.
        """
        return caller.check(READ, GROUP, name) or self.check_owner(caller, name, member_id, instance_id)

    def check_owner(self, caller: Caller, name: str, member_id: str, instance_id: str = "") -> Refusal:
        group = hosted_group(self._host, name)
        for each in (member_id, group.instances.get(instance_id, "")):
            if group.principal_of(each) not in ("", caller.principal):
                return caller.refuse(f"member {each!r} of group {name!r} belongs to another principal")
        return None

    async def guard_session(
        self, caller: Caller, stream: ServerStream[MemberRequest, MemberResponse], proceed: Proceed
    ) -> None:
        session = _CheckedSession(self, caller, stream)
        try:
            async with asyncio.timeout(None) as scope:
                self._sessions[session] = scope
                await proceed(session)
        except TimeoutError:
            require(session.revocation)
            raise
        finally:
            del self._sessions[session]

    def access_changed(self) -> None:
        """End the sessions of the members that may no longer read their group or their topics."""
        for session, scope in self._sessions.items():
            if session.revocation is None and (refusal := session.check()):
                session.revocation = refusal
                scope.reschedule(asyncio.get_running_loop().time())


class _CheckedSession:
    """A group member's stream that checks the ACLs for each request.

    Commits are checked too, because a member's read permission can be revoked while it owns a partition.
    """

    def __init__(
        self, members: Members, caller: Caller, stream: ServerStream[MemberRequest, MemberResponse]
    ) -> None:
        self.info = stream.info
        self.send_at_once = sender_at_once(stream)
        self.wait_for_client = waiter_for_client(stream)
        self.revocation: Refusal = None
        self._members = members
        self._caller = caller
        self._stream = stream
        self._group = ""
        self._topics: list[str] = []
        self._queue_topics: list[str] = []
        self._refused: dict[int, list[CommitFailure]] = {}
        """The authorization failures of commits that await a result, by commit id."""

    async def receive(self) -> MemberRequest | None:
        request = await self._stream.receive()
        return None if request is None else self._checked(request)

    async def receive_each(self, handle: Handler[MemberRequest]) -> None:
        await receive_each(self._stream, lambda request: handle(self._checked(request)))

    def _checked(self, request: MemberRequest) -> MemberRequest:
        if request.join.queue.definition.share_group:  # The host checks that the queue has this definition.
            if not self.info.is_broker:
                require(self._caller.refuse("only brokers may join a share group's queue"))
        elif request.HasField("join"):
            join = request.join
            require(self._members.check(self._caller, join.group, join.member_id, join.instance_id))
            self._group = join.group
            if join.HasField("queue"):
                self._queue_topics = [join.queue.definition.topic, join.queue.definition.dead_letters]
            self._subscribe(join.subscription)
        if request.HasField("subscription"):
            self._subscribe(request.subscription)
        for commit in request.commits:
            if failures := drop_unreadable(self._caller, commit):
                self._refused[commit.commit_id] = failures
        return request

    async def send(self, message: MemberResponse | bytes | Pieces) -> None:
        if self._refused and isinstance(message, MemberResponse):
            for result in message.commits:
                result.failures.extend(self._refused.pop(result.commit_id, ()))
        await self._stream.send(message)

    def check(self) -> Refusal:
        """Return an error unless the caller may read the group and every topic that it subscribes to."""
        # Topics that do not exist are checked too, so that the member gets an error instead of waiting for a
        # topic that it may not read.
        if not self._group:
            return None
        refusals = (self._caller.check(READ, TOPIC, name) for name in (*self._topics, *self._queue_topics))
        return self._caller.check(READ, GROUP, self._group) or next(filter(None, refusals), None)

    def _subscribe(self, subscription: Subscription) -> None:
        check_count(len(subscription.tied))
        check_count(len(subscription.topics) + sum(len(tied.topics) for tied in subscription.tied))
        self._topics = list(chain(subscription.topics, *(tied.topics for tied in subscription.tied)))
        require(self.check())
