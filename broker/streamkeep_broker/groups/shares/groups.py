"""Serves the share groups of one `__consumer_offsets` partition: their heartbeats and their administration.

A topic is assigned once its queue exists, so a member that has an assignment misses no later record. Queues
are reset and deleted only while their group is empty. `ConsumerGroups` removes the members that fall silent.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.consumer_groups import ConsumerGroups
from streamkeep_broker.groups.group import Group, GroupKind, Member
from streamkeep_broker.groups.heartbeats.members import (
    JOIN_EPOCH,
    RECONCILING_INTERVAL_MS,
    Heartbeat,
    HeartbeatResult,
    PolledSession,
    check_sender,
)
from streamkeep_broker.groups.membership import check_join
from streamkeep_broker.groups.offsets import delete_group, members_text
from streamkeep_broker.groups.presence import Presence
from streamkeep_broker.groups.records import configs_change
from streamkeep_broker.groups.shares import calls, membership
from streamkeep_broker.groups.shares.configs import ShareConfig, altered_configs
from streamkeep_broker.groups.shares.letters import setters_after
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_common.errors import (
    GroupLoadingError,
    GroupNotEmptyError,
    InconsistentGroupProtocolError,
    InvalidRequestError,
    StreamkeepError,
    UnknownMemberError,
    UnknownTopicError,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord, GroupConfigsRecord
from streamkeep_proto.v1.groups_pb2 import (
    CLOSED_BY_PROGRAM,
    AlterGroupConfigsRequest,
    ConfigSetter,
    JoinGroup,
    Subscription,
    TopicPartitions,
)

QUEUE_WAIT_S = 0.25
"""How long a heartbeat waits for new queues. librdkafka waits for its response only for one interval."""
RECHECK_S = 30.0
"""How often a group with members checks that its queues exist. A recovery may have lost one."""
CHECKS_AT_ONCE = 16

_logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _QueueCheck:
    """One attempt to find or create a queue. Its outcome stands until `expires_s`."""

    done: asyncio.Event = field(default_factory=asyncio.Event)
    is_ready: bool = False
    refusal: StreamkeepError | None = None
    expires_s: float = float("inf")


class ShareGroups:
    """Manages the share groups and group configs of one partition. Its methods raise StreamkeepError."""

    def __init__(self, store: GroupStore, consumers: ConsumerGroups, environment: GroupEnvironment) -> None:
        self._store = store
        self._consumers = consumers
        self._environment = environment
        self._topics = environment.topics
        self._tasks = BackgroundTasks("share groups", environment.on_failure)
        self._checks: dict[str, dict[bytes, _QueueCheck]] = {}
        """By group name and topic id."""
        self._checking = asyncio.Semaphore(CHECKS_AT_ONCE)
        self._closed: set[str] = set()

    def tick(self) -> None:
        for name in list(self._checks):
            self._forget_checks(name)

    def stop(self) -> None:
        self._tasks.cancel()

    # --- configs ---

    def config(self, name: str, settings: BrokerSettings) -> ShareConfig:
        return ShareConfig.of(self._store.groups.configs.get(name, {}), settings)

    def alter_configs(self, request: AlterGroupConfigsRequest, caller: ConfigSetter) -> None:
        name, groups = request.group, self._store.groups
        current = GroupConfigsRecord(values=groups.configs.get(name), setters=groups.setters.get(name))
        configs = altered_configs(current.values, request)
        setters = setters_after(request, current, configs, caller if self._topics.is_restricted else None)
        is_same = current == GroupConfigsRecord(values=configs, setters=setters)
        changes = [] if is_same else [configs_change(name, configs, setters)]
        if request.creates_share_group:
            changes += membership.create(self._store.existing_or_empty(request.group), self._stamp_ms())
        if not request.validate_only:
            self._store.write(changes)

    async def sources(self, name: str) -> set[str]:
        """Return the topics that the group's members subscribe to, or in which it has progress."""
        peers, members = self._environment.peers, self._store.existing_or_empty(name).members.values()
        topics = {topic for each in members for topic in each.about.subscription.topics}
        if self._store.existing_or_empty(name).kind is GroupKind.SHARE:
            for queue in await calls.list_queues(peers, name):
                if (info := await calls.describe_queue(peers, name, queue)) is not None:
                    topics.add(info.definition.topic)
        return topics

    # --- members ---

    async def heartbeat(self, request: Heartbeat, settings: BrokerSettings) -> HeartbeatResult:
        """Handle a ShareGroupHeartbeat, and return or raise once the group's state is replicated."""
        try:
            membership.check_shared(self._store.existing_or_empty(request.group))
            if request.epoch < JOIN_EPOCH:
                self._consumers.remove(*self._find(request), CLOSED_BY_PROGRAM)
                return HeartbeatResult(request.epoch)
            config = self.config(request.group, settings)
            self._admit(request, config)
            await self._wait_for_queues(request, config)
            return self._assign(request, config)
        finally:
            if not self._environment.has_lease():
                self._store.confirm_leadership()
            await self._store.wait_until_stored()

    def _admit(self, request: Heartbeat, config: ShareConfig) -> None:
        """Add or update the member, and renew its session."""
        name, member_id = request.group, request.member_id
        self._check_open(name)
        self._forget_checks(name)
        group, about = self._store.existing_or_empty(name), ConsumerMemberRecord()
        if request.epoch == JOIN_EPOCH:
            about.client_id, about.rack, about.joined_ms = request.client_id, request.rack, self._stamp_ms()
            about.principal, about.host = request.principal, request.host
        else:
            about.CopyFrom(check_sender(group, Identity(member_id, generation=request.epoch)).about)
        about.session_timeout_ms = config.session_timeout_ms
        if request.topics is not None:
            about.subscription.CopyFrom(Subscription(topics=sorted(set(request.topics))))
            check_join(
                JoinGroup(
                    group=name,
                    member_id=member_id,
                    subscription=about.subscription,
                    client_id=about.client_id,
                    rack=about.rack,
                )
            )
        self._store.write(membership.create(group, self._stamp_ms()))
        self._store.write(membership.put_member(self._store.existing(name), member_id, about))
        now_s = self._environment.clock.monotonic()
        presence = self._consumers.presences.setdefault((name, member_id), Presence(now_s))
        presence.connect(PolledSession(request.peer), now_s)

    async def _wait_for_queues(self, request: Heartbeat, config: ShareConfig) -> None:
        _, member = self._find(request)
        checks = [self._check(request.group, topic, config) for topic in self._subscribed(member)]
        with suppress(TimeoutError):  # The checks go on, and a later heartbeat assigns their topics.
            async with asyncio.timeout(QUEUE_WAIT_S):
                for check in checks:
                    await check.done.wait()

    def _assign(self, request: Heartbeat, config: ShareConfig) -> HeartbeatResult:
        group, member = self._find(request)
        subscribed, assigned = self._subscribed(member), []
        for topic in subscribed:
            check = self._check(group.name, topic, config)
            if check.refusal is not None:
                self._consumers.remove(group, member, CLOSED_BY_PROGRAM)
                raise check.refusal
            if check.is_ready or _has(member, topic):
                assigned.append(topic)
        self._store.write(membership.assign(group, member, assigned))
        interval_ms = config.heartbeat_interval_ms
        if len(assigned) < len(subscribed):
            interval_ms = min(interval_ms, RECONCILING_INTERVAL_MS)
        is_known = request.epoch == member.epoch and request.topics is None
        return HeartbeatResult(member.epoch, interval_ms, None if is_known else member.target)

    def _subscribed(self, member: Member) -> Collection[TopicImage]:
        return self._topics.subscribed(member.about).values()

    def _find(self, request: Heartbeat) -> tuple[Group, Member]:
        group = self._store.existing_or_empty(request.group)
        if request.member_id not in group.members:
            raise UnknownMemberError(f"share group {group.name} has no member {request.member_id}")
        return group, group.members[request.member_id]

    # --- queues ---

    def _check(self, name: str, topic: TopicImage, config: ShareConfig) -> _QueueCheck:
        """Return the current check of a queue, and start one if there is none."""
        checks = self._checks.setdefault(name, {})
        if topic.topic_id not in checks:
            check = checks[topic.topic_id] = _QueueCheck()
            # If a queue that was in use is missing, starting it at the end would skip unfinished records.
            members = self._store.existing(name).members.values()
            strategy = "earliest" if any(_has(each, topic) for each in members) else config.offset_reset
            self._tasks.spawn(partial(self._run_check, check, name, topic, strategy))
        return checks[topic.topic_id]

    async def _run_check(self, check: _QueueCheck, name: str, topic: TopicImage, strategy: str) -> None:
        clock = self._environment.clock
        try:
            await self._store.wait_until_stored()  # A queue must not outlast a group that was never stored.
            async with self._checking:
                await calls.ensure_queue(
                    self._environment.peers, name, topic, strategy, now_ms=clock.now_ms()
                )
            check.is_ready = True
        except (InconsistentGroupProtocolError, InvalidRequestError) as error:
            check.refusal = error
        except StreamkeepError as error:
            _logger.info(
                "share group %s cannot reach its queue of %s, will retry: %s", name, topic.name, error
            )
        check.expires_s = clock.monotonic() + (RECHECK_S if check.is_ready or check.refusal else QUEUE_WAIT_S)
        check.done.set()

    def _forget_checks(self, name: str) -> None:
        """Drop the outcomes that have expired, or all of an empty group, whose queues may be deleted."""
        now_s, is_empty = self._environment.clock.monotonic(), not self._store.existing_or_empty(name).members
        kept = {
            topic_id: check
            for topic_id, check in self._checks.pop(name, {}).items()
            if now_s < check.expires_s and not (is_empty and check.done.is_set())
        }
        if kept:
            self._checks[name] = kept

    # --- administration ---

    @asynccontextmanager
    async def closed(self, name: str, *, creates: bool = False) -> AsyncIterator[None]:
        """Keep members out of an empty share group while its queues are changed."""
        self._check_open(name)
        self._closed.add(name)
        try:
            async with self._store.confirmed():
                if creates:
                    self._store.write(
                        membership.create(self._store.existing_or_empty(name), self._stamp_ms())
                    )
                self.check_empty(name)
            self._forget_checks(name)
            if name in self._checks:
                raise GroupLoadingError(f"share group {name} is still creating a queue")
            yield
        finally:
            self._closed.remove(name)

    def check_empty(self, name: str) -> None:
        """Raise unless this is a share group without members."""
        group = self._store.existing(name)
        membership.check_shared(group)
        if group.members:
            raise GroupNotEmptyError(f"share group {name} still has {members_text(len(group.members))}")

    async def delete(self, name: str) -> None:
        """Delete the group after its queues, so that a deletion that fails can be repeated."""
        peers = self._environment.peers
        async with self.closed(name):
            for queue in await calls.list_queues(peers, name):
                await calls.delete_queue(peers, queue)
            async with self._store.confirmed():
                self._store.write(delete_group(self._store.existing(name)))

    async def delete_offsets(
        self, name: str, topics: Sequence[TopicPartitions], *, validate_only: bool
    ) -> None:
        """Delete the group's queues of these topics, whose partitions must all be listed."""
        peers, names = self._environment.peers, [self._whole_topic(each) for each in topics]
        async with self.closed(name):
            for topic in () if validate_only else names:
                if (queue := await calls.find_queue(peers, name, topic)) is not None:
                    await calls.delete_queue(peers, queue.queue)

    def _whole_topic(self, listed: TopicPartitions) -> str:
        topic = self._topics.image.topics.get(listed.topic_id)
        if topic is None:
            raise UnknownTopicError(f"there is no topic with id {listed.topic_id[:16].hex()}")
        if set(listed.partitions) != set(range(len(topic.partitions))):
            raise InvalidRequestError(
                f"a share group's offsets can be deleted only for all of topic {topic.name}"
            )
        return topic.name

    async def vacate(self, name: str, *, validate_only: bool) -> None:
        """Prepare for a reset or deletion of `name`, if it is a share group's queue.

        Raises GroupNotEmptyError if the share group has members. Otherwise the queue's workers stand for
        consumers that have left the group, and they are removed.
        """
        queue = self._store.existing_or_empty(name)
        if not queue.share_group:
            return
        if count := await calls.count_members(self._environment.peers, queue.share_group):
            raise GroupNotEmptyError(f"share group {queue.share_group} still has {members_text(count)}")
        for member in () if validate_only else list(queue.members.values()):
            self._consumers.remove(queue, member, CLOSED_BY_PROGRAM)

    def _check_open(self, name: str) -> None:
        if name in self._closed:
            raise GroupLoadingError(f"share group {name} is being reset or deleted")

    def _stamp_ms(self) -> int:
        return self._environment.retention_clock.stamp_ms()


def _has(member: Member, topic: TopicImage) -> bool:
    return (topic.topic_id, 0) in member.target
