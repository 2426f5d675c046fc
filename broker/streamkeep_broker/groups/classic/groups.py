"""Runs the classic-protocol groups of one `__consumer_offsets` partition.

It runs each group's state machine and timers. A reply to a client is delayed until the group state that it
reflects is replicated.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import TypeVar
from uuid import UUID

from streamkeep_broker.groups.classic.machine import ClassicGroup, Now
from streamkeep_broker.groups.classic.requests import Identity, Join, Joined, JoinReply, Sync, Synced
from streamkeep_broker.groups.describe import classic_partitions, list_partitions, ms_since, state_of
from streamkeep_broker.groups.group import CONSUMER, ClassicMember
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_broker.hosting.host import TICK_S
from streamkeep_common.errors import StreamkeepError, UnknownGroupError
from streamkeep_proto.v1.groups_pb2 import ClassicGroupInfo, GroupInfo, MemberInfo, Subscription

T = TypeVar("T")

EXPIRY_SLACK_S = 0.05
"""How long after its session has ended a member is removed, so that one pass removes many."""

_logger = logging.getLogger(__name__)


class ClassicGroups:
    """Serves the classic-protocol groups of one `__consumer_offsets` partition.

    Its methods raise StreamkeepError to refuse a request.
    """

    def __init__(self, store: GroupStore, environment: GroupEnvironment) -> None:
        self._store = store
        self._environment = environment
        self._clock = environment.clock
        self._machines: dict[str, ClassicGroup] = {}
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._expiry_timers: dict[str, asyncio.TimerHandle] = {}

    # --- lifecycle ---

    def start(self) -> None:
        """Start serving once the groups are loaded from the log.

        Session timeouts start counting only after a delay (`GroupEnvironment.takeover_s`), during which the
        previous group host may not know that it was replaced, and may still answer heartbeats.
        """
        now_s = self._clock.monotonic() + self._environment.takeover_s()
        for group in self._store.groups:
            if group.classic_members:
                self._machines[group.name] = self._new_machine(group.name, now_s)

    def stop(self, error: StreamkeepError) -> None:
        """Fail all waiting requests with `error`."""
        for timers in (self._timers, self._expiry_timers):
            while timers:
                timers.popitem()[1].cancel()
        machines, self._machines = self._machines, {}
        for machine in machines.values():
            machine.stop(error)

    def tick(self) -> None:
        """Enforce timeouts and retry failed writes."""
        for name in list(self._machines):
            self._tick(name)

    def _tick(self, name: str) -> None:
        """Enforce a group's timeouts, and do so again if a session ends before the host's next tick."""
        if (timer := self._expiry_timers.pop(name, None)) is not None:
            timer.cancel()
        if (machine := self._machines.get(name)) is None:
            return
        self._try(machine.tick, name)
        if machine.is_idle:
            del self._machines[name]
        elif 0 < (left_s := machine.next_expiry_s() - self._clock.monotonic()) < TICK_S:
            delay_s = left_s + EXPIRY_SLACK_S
            self._expiry_timers[name] = asyncio.get_running_loop().call_later(delay_s, self._tick, name)

    # --- requests ---

    async def join(self, name: str, request: Join) -> Joined:
        """Handle JoinGroup: add or update the member, and wait until a generation that includes it begins."""
        machine = self._machines[name] = self._machine(name)
        return await self._ask(partial(self._join, machine, request))

    async def sync(self, name: str, request: Sync) -> Synced:
        """Handle SyncGroup: return the member's assignment, once the group's leader has sent it."""
        return await self._ask(lambda reply: self._machine(name).sync(request, reply, self._now()))

    async def heartbeat(self, name: str, sender: Identity) -> None:
        """Renew the member's session."""
        # Success lets the member keep consuming, so a broker that may have been replaced as the group
        # coordinator must first confirm its leadership.
        try:
            self._machine(name).heartbeat(sender, self._now())
        except StreamkeepError:
            await self._confirm()
            raise
        if not self._environment.has_lease():
            await self._confirm()

    def leave(self, name: str, sender: Identity) -> None:
        """Remove a member. The caller must wait until the change is replicated before it responds."""
        machine = self._machine(name)
        machine.leave(sender, self._now())
        self._advance(machine)

    def check_commit(self, name: str, sender: Identity) -> None:
        """Raise unless the sender is a member that may commit offsets now."""
        if sender.generation >= 0 and self._store.groups.get(name) is None:
            raise UnknownGroupError(f"there is no group {name}")
        self._machine(name).check_commit(sender, self._now())

    def _join(self, machine: ClassicGroup, request: Join, reply: JoinReply) -> None:
        machine.join(request, reply, self._now())
        self._advance(machine)

    async def _ask(self, step: Callable[[Callable[[T | StreamkeepError], None]], None]) -> T:
        """Run `step`, which passes a request and a reply callback to a group's state machine.

        Returns or raises the reply, once all changes so far are replicated.
        """
        outcome: asyncio.Future[T | StreamkeepError] = asyncio.get_running_loop().create_future()

        def reply(result: T | StreamkeepError) -> None:
            if not outcome.done():  # The connection may have been closed.
                outcome.set_result(result)

        try:
            step(reply)
        except StreamkeepError as error:
            reply(error)
        result = await outcome
        await self._confirm()
        if isinstance(result, StreamkeepError):
            raise result
        return result

    async def _confirm(self) -> None:
        """Wait until all writes are replicated and the followers confirm that this broker is still leader."""
        self._store.confirm_leadership()
        await self._store.wait_until_stored()

    # --- time ---

    def _advance(self, machine: ClassicGroup) -> None:
        """End the group's join phase if all members have joined.

        If the group is still in its rebalance delay, set a timer to try again when the delay ends.
        """
        if timer := self._timers.pop(machine.name, None):
            timer.cancel()
        self._try(machine.advance, machine.name)
        if machine.gathers_until_s is not None:
            delay_s = machine.gathers_until_s - self._clock.monotonic() + 0.002  # timers may fire early
            self._timers[machine.name] = asyncio.get_running_loop().call_later(
                delay_s, self._advance, machine
            )

    def _try(self, step: Callable[[Now], None], name: str) -> None:
        try:
            step(self._now())
        except StreamkeepError as error:
            _logger.info("could not update group %s, will retry: %s", name, error)

    def _now(self) -> Now:
        return Now(self._clock.monotonic(), self._environment.retention_clock.stamp_ms())

    def _machine(self, name: str) -> ClassicGroup:
        """Return the group's state machine, or a new, unregistered one if the group has none."""
        known = self._machines.get(name)
        return known or self._new_machine(name, self._clock.monotonic())

    def _new_machine(self, name: str, now_s: float) -> ClassicGroup:
        return ClassicGroup(name, self._store, self._environment.topics, self._new_uuid, now_s)

    def _new_uuid(self) -> str:
        return str(UUID(bytes=self._environment.rng.randbytes(16), version=4))

    # --- descriptions ---

    def describe(self, name: str) -> GroupInfo:
        """Return the group's entry for DescribeGroups."""
        machine, image = self._machine(name), self._environment.topics.image
        group, awaited = machine.group, machine.awaited
        members = [self._describe_member(machine, each) for _, each in sorted(group.classic_members.items())]
        subscribed = {topic for member in members for topic in member.subscription.topics}
        return GroupInfo(
            group=name,
            state=state_of(group),
            protocol_type=group.record.protocol_type,
            assignor=group.record.classic.protocol_name,
            group_epoch=group.epoch,
            assignment_epoch=group.epoch,
            members=members,
            departures=group.record.departures,
            missing_topics=sorted(each for each in subscribed if image.topic(each) is None),
            classic=ClassicGroupInfo(
                leader=group.record.classic.leader,
                rebalance_reason=group.record.classic.rebalance_reason,
                waiting_ms=ms_since(machine.phase_started_s if awaited else None, self._clock.monotonic()),
                awaited_members=sorted(awaited),
                rebalance_timeout_ms=machine.rebalance_timeout_ms,
            ),
        )

    def _describe_member(self, machine: ClassicGroup, member: ClassicMember) -> MemberInfo:
        group, about, topics = machine.group, member.about, self._environment.topics
        subscribed = member.subscribed if group.record.protocol_type == CONSUMER else None
        assigned = list_partitions(classic_partitions(group, member, topics), topics)
        last_seen_s = None if machine.is_waiting(member.member_id) else machine.last_seen_s[member.member_id]
        return MemberInfo(
            member_id=member.member_id,
            instance_id=about.instance_id,
            client_id=about.client_id,
            client_address=about.host,
            member_epoch=group.epoch,
            subscription=Subscription(topics=sorted(subscribed or ())),
            assigned=assigned,
            target=assigned,
            silent_ms=ms_since(last_seen_s, self._clock.monotonic()),
            max_processing_ms=about.rebalance_timeout_ms,
            session_timeout_ms=about.session_timeout_ms,
            joined_ms=about.joined_ms,
        )
