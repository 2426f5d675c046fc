"""The jobs of a mirror link's leader, which is one of the link's processes.

The leader takes restore points (consistent snapshots of the source's end offsets and group offsets), and
stores each once the mirrors have reached it. It also keeps the destination's topics, group offsets, ACLs
and users in line with the source, compares the two clusters, and reports the link's status. If one of these
periodic jobs fails, the error appears in the status and the job is retried.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager

from google.protobuf.message import Message

from streamkeep.admin.mirror_topics import (
    add_mirror_partitions,
    alter_mirror_settings,
    alter_mirrors,
    create_mirror,
)
from streamkeep.mirror import codes, planning
from streamkeep.mirror.catalog import admin_of
from streamkeep.mirror.comparison.compare import differences, lasting
from streamkeep.mirror.comparison.facts import Facts
from streamkeep.mirror.comparison.gathering import gather, mark_unused_registry
from streamkeep.mirror.comparison.matching import source_frame
from streamkeep.mirror.comparison.stored import stored_findings, to_stored
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.copying.acls import AclCopier
from streamkeep.mirror.copying.destination import Destination
from streamkeep.mirror.copying.group_offsets import commit_groups
from streamkeep.mirror.copying.share_groups import ShareGroupCopier
from streamkeep.mirror.copying.starts import first_cuts
from streamkeep.mirror.copying.users import UserCopier
from streamkeep.mirror.planning import State, TopicPlan
from streamkeep.mirror.progress.checkpoints import MAX_ERROR_BYTES
from streamkeep.mirror.progress.points import PendingPoint, PendingPoints, Progress, covers, stored_points
from streamkeep.mirror.progress.queue_states import StoredPieces, limit_to_level, needed_level
from streamkeep.mirror.progress.state import (
    ACLS,
    COMPARISON,
    PENDING,
    PIECE,
    POINT,
    STATUS,
    USED,
    USERS,
    read_checkpoints,
    write_state,
)
from streamkeep.mirror.sources.source import Source, SourceCluster, SourcePartition, SourceTopic
from streamkeep.mirror.status import topic_status
from streamkeep.offsets import list_offsets
from streamkeep.producer.producer import Producer
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    ClusterMismatchError,
    InvalidSettingError,
    StreamkeepError,
)
from streamkeep_common.findings import Severity, messages
from streamkeep_common.tasks import AutoResetEvent, run_together
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, MirrorCut
from streamkeep_proto.v1.mirror_state_pb2 import StoredComparison, StoredPoint, StoredStatus
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TopicPoint

ROUND_S = 1.0
"""How often a mirror link takes a restore point (a consistent snapshot of the source's offsets), and updates
the destination's topics, groups and ACLs and its own status.
"""

FIRST_CHECK_S = 0.05
"""The initial delay between checks of whether the mirrors have caught up with a snapshot of the source's
offsets. The delay doubles up to a limit.
"""

COMPARE_S = 2.0
"""The time between two comparisons of the clusters, in which the link should have followed any change."""

BUCKET_CHECK_S = 5.0
"""How long a destination is taken to have no bucket after it has refused to tier a mirror."""

USER_RETRY_S = 10.0
"""The delay after users could not be copied. It is longer than a round, because each attempt is audited."""

CALL_TIMEOUT_S = 2.0
MAX_LISTED = 100
"""The most entries in each of two lists in a mirror link's status: its errors, and the groups whose offsets
are not copied because they have members in the destination.
"""

_logger = get_logger(__name__)


class Leader:
    """Does the work that only one of a mirror link's processes, its leader, may do.

    `writer` is the transactional producer of the link's state topic, and starting it has fenced the previous
    leader. This process leads until another one fences `writer` in the same way.
    """

    def __init__(
        self, config: LinkConfig, source: Source, destination: Destination, writer: Producer[bytes, bytes]
    ) -> None:
        self._config = config
        self._source = source
        self._destination = destination
        self._client = destination.client
        self._clock = destination.client.clock
        self._writer = writer
        self._writing = asyncio.Lock()
        self._plans: dict[str, TopicPlan] | None = None
        self._pending = PendingPoints()
        self._deleted_below: dict[TopicPartition, int] = {}
        self._source_points: dict[str, TopicPoint] = {}
        self._growing: set[str] = set()
        self._first_topics: set[str] | None = None
        self._no_bucket_until_s = float("-inf")
        self._feature_level = 0
        self._acls: AclCopier | None = None
        self._errors: dict[str, str] = {}
        self._active_groups: list[str] = []
        self._point_waiter: asyncio.Future[RestorePoint] | None = None
        self._has_point = AutoResetEvent()
        self._has_stored = AutoResetEvent()

    async def run(self) -> None:
        """Lead the link until cancelled. Raises an error if the link's state cannot be written, and
        ClusterMismatchError if the source is not the cluster that the link copied before.
        """
        await self._destination.refresh()
        jobs = [self._follow_source(), self._store_points(), self._follow_groups(), self._keep_comparing()]
        reported = self._destination.state.status.topics
        self._growing = {each.topic for each in reported if each.state == State.SOURCE_GROWING}
        if self._config.acls:
            self._acls = AclCopier(
                self._config, self._source, self._destination, lambda acls: self._write({ACLS: acls})
            )
            jobs.append(self._follow_acls(self._acls))
        if self._config.users:
            users = UserCopier(self._source, self._destination, lambda known: self._write({USERS: known}))
            jobs.append(self._follow_users(users))
        await run_together(*jobs)

    @asynccontextmanager
    async def _job(self, what: str) -> AsyncIterator[None]:
        """Run one of the leader's periodic jobs in a `with` block. A StreamkeepError is caught and shown in
        the link's status as "cannot `what`", until the same job next succeeds.
        """
        try:
            yield
        except ClusterMismatchError:
            raise
        except StreamkeepError as error:
            where = getattr(error, "__notes__", [])[-1:]  # A job that reads both clusters notes which failed.
            why = ": ".join([*where, error.message or str(error)])[:MAX_ERROR_BYTES]
            if what not in self._errors:
                _logger.warning("cannot %s: %s", what, why)
            self._errors[what] = why
        else:
            self._errors.pop(what, None)

    async def _write(self, records: Mapping[str, Message | None]) -> None:
        async with self._writing:
            await write_state(self._writer, self._config.name, records)

    async def _learn_level(self, needed: int) -> None:
        """Read the destination's feature level, unless it is known to be high enough."""
        if self._feature_level < needed:
            self._feature_level = (await admin_of(self._client).describe_cluster()).feature_level

    def _copying(self) -> list[tuple[SourceTopic, TopicInfo]]:
        """Return the source topic and the current mirror of each topic that is being copied."""
        mirrors = self._destination.mirrors
        return [
            (plan.source, mirrors[name])
            for name, plan in (self._plans or {}).items()
            if plan.state is State.COPYING and plan.source is not None and name in mirrors
        ]

    # --- restore points and topics ---

    async def _follow_source(self) -> None:
        while True:
            began_s, asked_ms, point = self._clock.monotonic(), self._clock.now_ms(), None
            topics, deleted_below = [source for source, _ in self._copying()], self._deleted_below
            waiter = self._point_waiter
            async with self._job("take a restore point in the source"):
                point = await self._source.take_point(topics) if topics else None
                if waiter is not None and not waiter.done():
                    waiter.set_result(point or RestorePoint())
            async with self._job("describe the source"):
                await self._follow_topics()
                # Discard a restore point that lacks a new topic or partition, which a transaction in the
                # restore point may also have written to.
                now = [source for source, _ in self._copying()]
                if point is not None and covers(point, now):
                    await self._learn_level(needed_level(point))
                    limit_to_level(point, self._feature_level)
                    relayed = {each.name for each in (*topics, *now) if each.mirror_of}
                    self._source_points = {each.topic: each for each in point.topics}
                    self._pending.add(PendingPoint(point, asked_ms, deleted_below, relayed))
                    self._has_point.set()
            has_grown = len(self._copying()) > len(topics)
            await self._clock.sleep(0 if has_grown else max(0, began_s + ROUND_S - self._clock.monotonic()))

    async def _follow_topics(self) -> None:
        config, destination = self._config, self._destination
        source = await self._source.describe()
        planning.check_clusters(
            config, source.cluster_id, destination.cluster_id, destination.topics.values()
        )
        plans = self._plan(source)
        if self._first_topics is None:
            self._first_topics = self._topics_at_first_start(source)
        self._forget_errors_of_gone_topics(plans)
        plans = await self._carry_out(plans, source)
        plans = await mark_unused_registry(config, self._source, source.cluster_id, plans)
        self._log_changed(plans)
        self._plans = plans

    def _topics_at_first_start(self, source: SourceCluster) -> set[str]:
        """Return the source's topics if the link is new. A start at "latest" skips records only in these."""
        destination = self._destination
        has_mirrors = any(each.mirror.link == self._config.name for each in destination.topics.values())
        missed = {each.topic for each in destination.state.status.topics if each.state == State.MISSING}
        is_new = not has_mirrors and not destination.state.points
        return source.topics.keys() - missed if is_new else set()

    def _forget_errors_of_gone_topics(self, plans: Mapping[str, TopicPlan]) -> None:
        """A job's error is cleared when the job succeeds, but a topic without a plan has no job any more."""
        for what in [each for each in self._errors if each.startswith("update topic ")]:
            if what.removeprefix("update topic ") not in plans:
                del self._errors[what]

    async def _carry_out(self, plans: dict[str, TopicPlan], source: SourceCluster) -> dict[str, TopicPlan]:
        """Update each topic in a job of its own, so that one failure stops no other. Return the new plans."""
        for _ in range(2):  # A mirror that the first pass has created is tiered in the second.
            has_changed = False
            for name, plan in plans.items():
                async with self._job(f"update topic {name} in the destination"):
                    has_changed |= await self._update(plan, source.cluster_id)
            if not has_changed:
                break
            await self._destination.refresh()
            plans = self._plan(source)
        return plans

    def _log_changed(self, plans: Mapping[str, TopicPlan]) -> None:
        for name, plan in plans.items():
            before = (self._plans or {}).get(name)
            if before is None or (before.state, before.detail) != (plan.state, plan.detail):
                log = _logger.warning if plan.detail else _logger.info
                log("topic %s: %s", name, f"{plan.state}: {plan.detail}" if plan.detail else plan.state)

    def _plan(self, source: SourceCluster) -> dict[str, TopicPlan]:
        destination = self._destination
        return planning.plan_topics(self._config, source, destination.cluster_id, destination.topics)

    async def _update(self, plan: TopicPlan, cluster_id: str) -> bool:
        """Create a mirror, or give it the partitions and settings of its source. Returns whether anything
        changed.
        """
        source, mirror = plan.source, plan.mirror
        if source is not None and plan.state is State.CREATING:
            topic = planning.new_mirror(self._config.name, cluster_id, source, self._config.settings)
            await self._check_readable(source, cluster_id)
            topic.mirror.cuts.extend(await self._first_cuts(source))
            await create_mirror(self._client, topic)
            return True
        if source is None or mirror is None or plan.state is not State.COPYING:
            return False
        if self._first_topics:  # If this mirror is deleted, its successor must not begin later.
            self._first_topics.discard(source.name)
        is_outranked = source.generation > mirror.mirror.generation  # A later promotion must rank higher.
        if is_outranked or planning.has_outdated_gaps(source, mirror):
            change = MirrorChange(
                topic_id=mirror.topic_id, expected_version=mirror.mirror.version, source_gaps=source.gaps
            )
            change.state, change.generation = TOPIC_MIRROR, source.generation
            await alter_mirrors(self._client, [change])
            return True
        has_grown = source.partitions > len(mirror.partitions)
        if has_grown:
            await add_mirror_partitions(self._client, mirror.name, mirror.mirror.version, source.partitions)
        return await self._follow_settings(source, mirror) or has_grown

    async def _follow_settings(self, source: SourceTopic, mirror: TopicInfo) -> bool:
        """Copy the settings and the hold in one change, so that no failover finds one without the other."""
        has_lost = planning.has_lost_settings(source, mirror)
        changed, unset = ({}, []) if has_lost else planning.setting_changes(source, mirror)
        hold = planning.hold_change(source, mirror)
        if is_due := bool(changed or unset) or hold is not None:
            await alter_mirror_settings(
                self._client, mirror.name, mirror.mirror.version, changed, unset, hold=hold
            )
        return (not has_lost and await self._follow_tier(source, mirror)) or is_due

    async def _follow_tier(self, source: SourceTopic, mirror: TopicInfo) -> bool:
        """Tier the mirror of a tiered topic, and return whether that was a change. Only trying shows whether
        the destination has a bucket, because the link need not be allowed to describe the cluster.
        """
        changed = planning.tier_changes(self._config, source, mirror)
        if not changed or self._clock.monotonic() < self._no_bucket_until_s:
            return False
        try:
            await alter_mirror_settings(self._client, mirror.name, mirror.mirror.version, changed)
        except InvalidSettingError:  # The comparison warns.
            self._no_bucket_until_s = self._clock.monotonic() + BUCKET_CHECK_S
            return False
        return True

    async def _check_readable(self, topic: SourceTopic, cluster_id: str) -> None:
        """Raise AuthorizationFailedError if the link may only describe the registry's topic, which it selects
        unasked. Its mirror would hold up every restore point. For Kafka, the topic's `problem` tells that.
        """
        if topic.name == SCHEMAS_TOPIC and not self._config.source.is_kafka:
            partition = SourcePartition(TopicPartition(topic.name, 0), topic.topic_id, cluster_id)
            await source_frame(self._source, partition, await self._source.log_start(partition))

    async def _first_cuts(self, topic: SourceTopic) -> list[MirrorCut]:
        """Return the cuts that make a new mirror begin at the link's `start`."""
        start = self._config.start
        # A topic that appears after the link's first start has only records that were written since then.
        if start == "latest" and topic.name not in (self._first_topics or ()):
            return []
        return await first_cuts(self._source, topic, start, is_kafka=self._config.source.is_kafka)

    async def _store_points(self) -> None:
        check_s, status_due_s = ROUND_S, float("-inf")
        known: dict[TopicPartition, Progress] = {}
        pieces = StoredPieces(self._destination.state.points, self._destination.state.pieces)
        while True:
            if await self._has_point.wait(check_s if self._pending else ROUND_S):
                check_s = FIRST_CHECK_S
            else:
                check_s = min(2 * check_s, ROUND_S / 2)
            mirrors = {mirror.name: mirror for _, mirror in self._copying()}
            progress: dict[TopicPartition, Progress] = {}
            async with self._job("read the mirrors' progress in the destination"):
                progress = await self._read_progress(mirrors)
            # The status keeps a partition's counts while its progress cannot be read.
            known = {each: found for each, found in (known | progress).items() if each.topic in mirrors}
            self._deleted_below = {each: found.checkpoint.intact_from for each, found in known.items()}
            records: dict[str, Message | None] = {}
            if (complete := self._pending.pop_complete(progress, self._joining_topics(mirrors))) is not None:
                parts = stored_points(complete, mirrors, self._config)
                for source, mirror in self._copying():
                    # Without its bucket, a rebuilt log begins where its disks do.
                    if source.name in parts and planning.has_lost_settings(source, mirror):
                        for partition in parts[source.name].point.topics[0].partitions:
                            partition.log_start_offset = 0
                records = _point_records(parts, pieces)
            if records or self._clock.monotonic() >= status_due_s:
                records |= self._used_offsets(mirrors, records) | self._upload_limits(mirrors)
                await self._write({**records, STATUS: self._status(known)})
                status_due_s = self._clock.monotonic() + 1.5 * ROUND_S
                self._has_stored.set()

    def _joining_topics(self, mirrors: Mapping[str, TopicInfo]) -> set[str]:
        """Return the topics that must not hold up the others while they catch up, because the latest restore
        point lacks them anyway: they are new, or were paused.

        The registry's topic is never one of them, because the others' records need its schemas.
        """
        points = {name: self._destination.state.point_of(each) for name, each in mirrors.items()}
        asked_ms = {name: 0 if each is None else each.asked_ms for name, each in points.items()}
        latest_ms = max(asked_ms.values(), default=0)
        return {name for name, each in asked_ms.items() if each < latest_ms} - {SCHEMAS_TOPIC}

    def _upload_limits(self, mirrors: Mapping[str, TopicInfo]) -> dict[str, Message]:
        """Return the records that let tiered mirrors upload during their first copy, which might otherwise
        not fit on the disks. A compacted topic stays whole on disk anyway.
        """
        state = self._destination.state
        waiting = {
            name: each
            for name, each in mirrors.items()
            if planning.is_tiered(each)
            and not planning.is_compacted(planning.settings_in(each))
            and state.point_of(each) is None
        }
        if not waiting or (oldest := self._pending.oldest) is None:
            return {}
        parts = stored_points(oldest, waiting, self._config)
        for group in (it for each in parts.values() for it in each.point.groups):
            group.ClearField("packed_queue")
        return {PENDING + name: each for name, each in parts.items() if each != state.pending.get(name)}

    def _used_offsets(self, mirrors: Mapping[str, TopicInfo], points: Collection[str]) -> dict[str, Message]:
        """Return the records that say how far the source is ahead of the stored restore points. `points` has
        the keys of those that are about to be stored.
        """
        records: dict[str, Message] = {}
        state, is_behind = self._destination.state, len(self._pending) > 0
        for name, point in self._source_points.items():
            if name in mirrors and (is_behind or POINT + name not in points):
                used = state.used_offsets(mirrors[name], [each.end_offset for each in point.partitions])
                if used != state.used_offsets(mirrors[name]):
                    records[USED + name] = used
        return records

    async def _read_progress(self, mirrors: Mapping[str, TopicInfo]) -> dict[TopicPartition, Progress]:
        """Return each mirror partition's high watermark and saved copy progress. A partition is omitted if
        its high watermark is unknown or a truncation may have changed it.
        """
        if not mirrors:
            return {}
        client, link, state = self._client, self._config.name, self._destination.state
        before = await read_checkpoints(client, link, state, mirrors.values())
        ends = await list_offsets(client, dict.fromkeys(before, "latest"), timeout_s=CALL_TIMEOUT_S)
        after = await read_checkpoints(client, link, state, mirrors.values())
        return {
            each: Progress(end.offset, after[each])
            for each, end in ends.items()
            if not isinstance(end, StreamkeepError)
            and not before[each].HasField("pending_cut")
            and before[each].cuts == after[each].cuts
        }

    def _status(self, progress: Mapping[TopicPartition, Progress]) -> StoredStatus:
        status = StoredStatus(
            time_ms=self._clock.now_ms(),
            source=str(self._config.source),
            errors=[f"cannot {what}: {why}" for what, why in self._errors.items()][:MAX_LISTED],
            active_groups=self._active_groups[:MAX_LISTED],
            acls_ms=None if self._acls is None else self._acls.copied_ms,
        )
        before = {each.topic: each for each in self._destination.state.status.topics}
        if self._plans is None:  # The source has not answered this leader yet.
            status.topics.extend(before.values())
        for name, plan in (self._plans or {}).items():
            status.topics.append(
                topic_status(
                    name,
                    plan,
                    self._source_points.get(name),
                    progress,
                    before=before.get(name),
                    is_growing=name in self._growing,
                )
            )
        return status

    # --- the comparison ---

    async def _keep_comparing(self) -> None:
        """Compare the clusters, and store the result whenever it changes."""
        destination, state = self._destination, self._destination.state
        due, stored = self._due(RestorePoint()), state.comparison
        earlier = stored_findings(state, destination.topics)
        while True:
            found = None
            async with self._job("compare the clusters"):
                if self._plans is not None:
                    facts = await self._gather(self._plans, due)
                    found, due = differences(state, facts), self._due(facts.latest)
            if found is not None:
                findings, earlier = lasting(found, earlier), found
                self._growing = {each.topic or "" for each in found if each.kind is codes.SOURCE_GROWING}
                if not stored.time_ms or to_stored(findings) != list(stored.findings):
                    known = {each.code for each in stored.findings}
                    for message in messages((it for it in findings if it.code not in known), Severity.ERROR):
                        _logger.warning("%s", message)
                    stored = StoredComparison(time_ms=self._clock.now_ms(), findings=to_stored(findings))
                    await self._write({COMPARISON: stored})
            await self._clock.sleep(ROUND_S / 4 if self._plans is None else COMPARE_S - ROUND_S / 2)

    def _due(self, latest: RestorePoint) -> RestorePoint:
        """Return what the next comparison expects. The groups follow the stored points, whatever the lag."""
        points = filter(None, map(self._destination.state.point_of, self._destination.mirrors.values()))
        return RestorePoint(topics=latest.topics, groups=[it for each in points for it in each.point.groups])

    async def _gather(self, plans: Mapping[str, TopicPlan], due: RestorePoint) -> Facts:
        async def next_point() -> RestorePoint:
            """Share the link's own next point, because each one delays the source's commits."""
            self._point_waiter = asyncio.get_running_loop().create_future()
            return await self._point_waiter

        state, config = self._destination.state, self._config
        return await gather(
            config,
            self._source,
            self._client,
            state,
            plans,
            due=due,
            take_latest=next_point,
            reads_access=config.acls or config.users,
        )

    # --- groups, ACLs and users ---

    async def _follow_groups(self) -> None:
        destination = self._destination
        restored: dict[str, bytes] = {}
        shares = ShareGroupCopier(self._client, timeout_s=CALL_TIMEOUT_S)
        while True:
            await self._has_stored.wait()
            async with self._job("copy group offsets to the destination"):
                await destination.refresh()
                mirrors = destination.mirrors
                points = [each.point for each in map(destination.state.point_of, mirrors.values()) if each]
                copied = await commit_groups(
                    self._client,
                    points,
                    mirrors,
                    timeout_s=CALL_TIMEOUT_S,
                    restored=restored,
                    shares=shares,
                    unpacks=False,  # That takes the brokers seconds, so it is left to a failover.
                )
                self._active_groups = copied.active
                for group, error in copied.failed.items():
                    raise type(error)(f"group {group}: {error.message}")

    async def _follow_acls(self, acls: AclCopier) -> None:
        while True:
            await self._clock.sleep(ROUND_S)
            is_due = False
            async with self._job("read ACLs in the source"):
                if self._copying():
                    await acls.read()
                    is_due = await self._may_follow_access()
            await acls.store()
            async with self._job("copy ACLs to the destination"):
                if is_due:
                    await acls.apply()
            await acls.store()

    async def _follow_users(self, users: UserCopier) -> None:
        while True:
            has_work = is_due = False
            async with self._job("read users in the source"):
                if has_work := bool(self._copying()) and await users.read():
                    # After a promotion, the destination's operators decide about its users.
                    await self._destination.refresh()
                    is_due = await self._may_follow_access()
            await users.store()
            async with self._job("copy users to the destination"):
                if is_due:
                    await users.apply()
            await users.store()
            has_failed = not self._errors.keys().isdisjoint(("read users", "copy users"))
            await self._clock.sleep(USER_RETRY_S if has_failed or (has_work and not is_due) else ROUND_S)

    async def _may_follow_access(self) -> bool:
        """Return whether to apply the ACLs or users that were just read. `_plans` may predate a rebuild."""
        pairs = (each.pair for each in self._plan(await self._source.describe()).values())
        has_lost = any(planning.has_lost_settings(*each) for each in filter(None, pairs))
        return bool(self._destination.mirrors) and not has_lost


def _point_records(points: Mapping[str, StoredPoint], pieces: StoredPieces) -> dict[str, Message | None]:
    """Return the records that store these points, in an order in which no reader misses a piece."""
    new, unused = pieces.update(points)
    return {
        **{PIECE + each.digest.hex(): each for each in new},
        **{POINT + topic: each for topic, each in points.items()},
        **{PIECE + each.hex(): None for each in unused},
    }
