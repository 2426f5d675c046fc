"""Connects a `Relay` to its queue's host, over a MemberSession stream that follows the host's changes."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from itertools import groupby
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.shares.calls import host_of
from streamkeep_broker.kafka.relay.relay import Relay
from streamkeep_broker.services.budget import Budget
from streamkeep_common import methods
from streamkeep_common.broker_streams import exchange
from streamkeep_common.errors import (
    NotLeaderError,
    StreamkeepError,
    TimedOutError,
    UnknownMemberError,
    from_proto,
    from_rpc,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.limits import MAX_GROUP_NAME
from streamkeep_common.seams.network import ClientStream, RpcError
from streamkeep_common.share_groups import describe_offsets, share_queue_definition, share_queue_name
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.groups_pb2 import CLOSED_BY_PROGRAM, JoinGroup, MemberRequest, MemberResponse
from streamkeep_proto.v1.queues_pb2 import JoinQueue

SESSION_TIMEOUT_S: Final = 6
"""How long a host keeps the records of a relay that is silent, or that died with the previous host."""
HEARTBEAT_S: Final = 1.5
IDLE_S: Final = 30.0
"""A relay without locks leaves its queue if its consumer has not asked for records for this long."""
RETRY_S: Final = 0.05
MAX_RETRY_S: Final = 1.0
MEMORY_POLL_S: Final = 0.05

_logger = logging.getLogger(__name__)


class RelayLink:
    """Runs one relay until it has left its queue, or was removed. `on_change` reports news from the host."""

    def __init__(
        self,
        broker: BrokerServices,
        relay: Relay,
        *,
        group: str,
        topic: TopicImage,
        client_id: str,
        budget: Budget,
        on_change: Callable[[], None],
    ) -> None:
        self.relay = relay
        self.problem = ""
        """Why the last stream ended, until the host has accepted another."""
        self.has_ended = False
        self.used_s = broker.clock.monotonic()
        self._broker = broker
        self._now_s = broker.clock.monotonic
        self._on_change = on_change
        self._woken = AutoResetEvent()
        self._budget = budget.open_stream(self._woken.set)
        self._join = JoinGroup(
            group=share_queue_name(group, topic.name),
            member_id=f"broker-{broker.settings.id}-{broker.rng.randbytes(12).hex()}",
            client_id="".join(filter(str.isprintable, client_id[:MAX_GROUP_NAME])),
            session_timeout_ms=SESSION_TIMEOUT_S * 1_000,
            queue=JoinQueue(definition=share_queue_definition(group, topic.name), topic_id=topic.topic_id),
        )
        self._host = self._heartbeats = 0
        self._is_joined = False
        self._confirmed_s = self._heard_s = self.used_s
        """When the last answered heartbeat or join was sent, and when the host last sent anything."""
        self._probed_s: float | None = None
        """When the unanswered heartbeat or join was sent."""
        self._gives_up_s = math.inf

    @property
    def is_open(self) -> bool:
        return not self.has_ended and self._gives_up_s == math.inf

    @property
    def may_deliver(self) -> bool:
        """Whether the host cannot have given this relay's records to others for its silence."""
        return self._is_joined and self._now_s() < self._confirmed_s + SESSION_TIMEOUT_S

    def wake(self) -> None:
        """Call this after changing the relay."""
        if (grown_bytes := self.relay.arrivals.memory_bytes - self._budget.used_bytes) > 0:
            self._budget.charge(grown_bytes)
        elif grown_bytes:
            self._budget.release(-grown_bytes)
        self._woken.set()

    def close(self, *, fails_locked: bool) -> None:
        """Leave the queue once the host has stored all outcomes."""
        if self.is_open:
            self._gives_up_s = self._now_s() + SESSION_TIMEOUT_S
            self.relay.close(fails_locked=fails_locked)
            self.wake()

    async def run(self, lane: int) -> None:
        try:
            while True:
                error = await self._connect(lane)
                self.problem = f"cannot use queue {self._join.group}: {error.message}"
                self._is_joined = False
                self.relay.disconnected()
                self.wake()
                self._tick(now_s := self._now_s())
                if not error.retriable or now_s >= self._gives_up_s or self._broker.hosts.peers.is_closed:
                    _logger.debug("%s has ended: %s", self._join.member_id, self.problem)
                    return
                await self._broker.clock.sleep(min(RETRY_S + (now_s - self._confirmed_s) / 50, MAX_RETRY_S))
        finally:
            self.has_ended, self._is_joined = True, False
            self.relay.disconnected()
            self._budget.close()
            self._on_change()

    async def _connect(self, lane: int) -> StreamkeepError:
        self._heard_s = self._probed_s = self._now_s()
        try:
            self._host, self._heartbeats = host_of(self._broker.image(), self._join.group), 0
            stream = await self._broker.hosts.peers.open(self._host, methods.MEMBER_SESSION, lane=lane)
            return await exchange(stream, self)
        except RpcError as error:
            return from_rpc(error)
        except StreamkeepError as error:
            return error

    def _tick(self, now_s: float) -> float:
        due_s = self.relay.tick(now_s)
        if now_s >= self.used_s + IDLE_S and not self.relay.locks.record_count:
            self.close(fails_locked=False)
        if self.relay.arrivals.memory_bytes != self._budget.used_bytes:
            self.wake()
        if self.relay.notices:
            self._log_notices()
        return due_s

    def _log_notices(self) -> None:
        """Log before the host is told, so that no crash can drop a record without a trace."""
        definition = self._join.queue.definition
        for notice, ranges in self.relay.notices.items():
            for partition, found in groupby(sorted(ranges), key=lambda each: each[0]):
                _logger.warning(
                    "share group %s %s: %s-%d offsets %s (client %r)",
                    definition.share_group,
                    notice.value,
                    definition.topic,
                    partition,
                    describe_offsets(each[1:] for each in found),
                    self._join.client_id,
                )
        self.relay.notices.clear()

    # --- StreamHandler ---

    async def send_loop(self, stream: ClientStream[MemberRequest, MemberResponse]) -> None:
        await stream.send(MemberRequest(join=self._join))
        is_leaving = False
        while True:
            due_s = self._tick(now_s := self._now_s())
            if self._is_joined and not is_leaving and (request := self._next_request(now_s)).ListFields():
                is_leaving = request.HasField("leave")
                await stream.send(request)
            due_s = min(
                due_s,
                (self._confirmed_s if self._probed_s is None and not is_leaving else now_s) + HEARTBEAT_S,
            )
            if not self._budget.has_room():  # Freed memory wakes only one of those that wait for it.
                due_s = min(due_s, now_s + MEMORY_POLL_S)
            await self._woken.wait(max(due_s - self._now_s(), 0.001))

    def _next_request(self, now_s: float) -> MemberRequest:
        request = MemberRequest(queue=self.relay.next_request(now_s, has_memory=self._budget.has_room()))
        if self._probed_s is None and now_s >= self._confirmed_s + HEARTBEAT_S:
            self._heartbeats += 1
            request.heartbeat.number, self._probed_s = self._heartbeats, now_s
        if not self.is_open and self.relay.stored == self.relay.decided:
            request.leave.reason = CLOSED_BY_PROGRAM
        return request

    def on_message(self, response: MemberResponse) -> None:
        self._heard_s = now_s = self._now_s()
        if response.HasField("ended"):
            ended = response.ended
            raise (
                from_proto(ended.error)
                if ended.HasField("error")
                else UnknownMemberError("the membership has ended")
            )
        is_accepted = response.HasField("assignment") and not self._is_joined
        if self._probed_s is not None and (is_accepted or response.heartbeat):
            self._confirmed_s, self._probed_s = self._probed_s, None
        if response.HasField("assignment"):
            self._join.member_epoch, self._is_joined, self.problem = (
                response.assignment.member_epoch,
                True,
                "",
            )
        if response.HasField("queue"):
            self.relay.receive(response.queue, now_s, has_memory=self._budget.has_room())
        self.wake()
        self._on_change()

    def on_silence(self) -> None:
        if host_of(self._broker.image(), self._join.group) != self._host:
            raise NotLeaderError("its host has changed")
        if self._now_s() >= self._heard_s + SESSION_TIMEOUT_S:
            raise TimedOutError(f"its host, broker {self._host}, does not respond")
