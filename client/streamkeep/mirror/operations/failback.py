"""Failback: after a failover, turns the old source's topics into mirrors of the topics that replaced them.

The source's topics are frozen (closed to producers), and their open transactions are ended. Records that the
replacements lack are saved, and the leader epochs needed to start copying in the opposite direction are
stored. The old source's topics then become mirrors, truncated to the records that both clusters share.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from typing import TypeVar

from google.protobuf.message import Message

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import (
    admin_of,
    describe_topics,
    for_each,
    groups_with_members,
    offsets_of,
    topics_of_link,
    with_retries,
)
from streamkeep.mirror.config import STATE_PREFIX, LinkConfig
from streamkeep.mirror.copying.acls import KnownAcls, handed_over
from streamkeep.mirror.copying.group_offsets import commit_groups
from streamkeep.mirror.copying.users import handed_over_users
from streamkeep.mirror.logs.diverged import LogReader, find_tail
from streamkeep.mirror.operations import plans
from streamkeep.mirror.operations.plans import Report, change_to
from streamkeep.mirror.operations.steps import (
    Progress,
    apply,
    check_may_change,
    end_transactions,
    exposure_of_tails,
    freeze,
    namesakes,
    open_transactions,
    save_tails,
    silently,
    stored_state,
)
from streamkeep.mirror.operations.truncation import (
    DemotionPlan,
    Divergence,
    allowing_for_streams,
    plan_demotion,
)
from streamkeep.mirror.planning import acls_of_link
from streamkeep.mirror.progress.checkpoints import UNKNOWN_EPOCH, common_end, epoch_at
from streamkeep.mirror.progress.points import partitions_in
from streamkeep.mirror.progress.state import (
    ACLS,
    COMPARISON,
    SEED,
    STATUS,
    USED,
    USERS,
    LinkState,
    read_checkpoints,
    store,
)
from streamkeep.mirror.sources.cluster import ClusterSource
from streamkeep.mirror.sources.source import SourcePartition
from streamkeep.mirror.status import after_failback
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    AuthorizationFailedError,
    OffsetOutOfRangeError,
    StreamkeepError,
    UnknownGroupError,
)
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.offset_gaps import history_for_copy
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, MirrorBranch
from streamkeep_proto.v1.mirror_state_pb2 import EpochSeed, MirrorCheckpoint, SourceEpoch, StoredComparison
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

T = TypeVar("T")

MAX_PLANS = 10


async def failback(
    config: LinkConfig,
    source: Client,
    destination: Client,
    *,
    topics: Collection[str] = (),
    keep_source: bool = False,
    dry_run: bool = False,
    progress: Progress = silently,
    on_progress: OnProgress = ignore_progress,
) -> Report:
    """Prepare `source` to mirror `destination` after a failover. `topics` defaults to all mirrored topics.

    Committed records that only `source` has are moved to its topic `<topic>.diverged`. Raises
    MirrorOperationError, and changes nothing, if the topics did not fail over from `source`.

    With `keep_source`, the failover is undone instead: `destination` becomes the mirror again, and it is that
    cluster's own records which are moved to `<topic>.diverged`.
    """

    async def attempt() -> Report:
        of_link = await topics_of_link(destination, config.name)
        if keep_source:  # A link's original source does not know the link until it is first frozen.
            of_link |= await namesakes(destination, (await topics_of_link(source, config.name)).values())
        promoted = plans.select_topics(config.name, of_link, topics)
        names = {each.name for each in promoted}
        old = await describe_topics(
            source, lambda each: each.name in names or config.selects_topic(each.name)
        )
        if keep_source:
            pairs, report = plans.plan_keeping_source(old, promoted)
            await _keep_source(
                config,
                source,
                destination,
                pairs,
                report,
                dry_run=dry_run,
                progress=progress,
                on_progress=on_progress,
            )
            return report
        pairs, report = plans.plan_failback(old, promoted, is_whole_link=not topics)
        if pairs:
            await Demotion(
                config, source, destination, pairs, report, progress=progress, on_progress=on_progress
            ).run(dry_run=dry_run)
        return report

    report = await with_new_plans(source, attempt)
    if not dry_run:
        live, demoted = (source, destination) if keep_source else (destination, source)
        try:
            await with_retries(live, lambda: _end_alarms(config.name, live, demoted))
        except AuthorizationFailedError as error:
            report.add([codes.STATUS_OUTDATED(why=error.message)])
    return report


async def _end_alarms(link: str, live: Client, demoted: Client) -> None:
    """Correct what the link into the live cluster has last reported there, since it may never run again.

    This depends only on the topics' states, so a repeated failback makes up for an interrupted one.
    """
    ours, theirs = await topics_of_link(live, link), await topics_of_link(demoted, link)
    followed = {each.mirror.peer_topic_id for each in theirs.values() if each.mirror.state == TOPIC_MIRROR}
    settled = {name for name, each in ours.items() if each.topic_id in followed}
    if not settled:
        return
    state = await stored_state(live, link)
    has_mirrors = any(each.mirror.state in MIRROR_STATES for each in ours.values())
    status = after_failback(state.status, settled, has_mirrors=has_mirrors)
    findings = [
        each
        for each in state.comparison.findings
        if not (each.code == codes.SOURCE_GROWING.code and each.topic in settled)
    ]
    comparison = StoredComparison(time_ms=state.comparison.time_ms, findings=findings)
    if (status, comparison) != (state.status, state.comparison):
        await store(live, link, {STATUS: status, COMPARISON: comparison})


async def with_new_plans(client: Client, attempt: Callable[[], Awaitable[T]]) -> T:
    """Call `attempt` with retries, and again if retention has deleted records that it had planned to read.

    Plans are limited by their number, because one attempt may take longer than the request timeout.
    """
    for _ in range(MAX_PLANS - 1):
        with suppress(OffsetOutOfRangeError):
            return await with_retries(client, attempt)
    return await with_retries(client, attempt)


async def _keep_source(
    config: LinkConfig,
    source: Client,
    destination: Client,
    pairs: Sequence[tuple[TopicInfo, TopicInfo]],
    report: Report,
    *,
    dry_run: bool,
    progress: Progress,
    on_progress: OnProgress,
) -> None:
    """Rank the source's topics above the destination's, and then fail back in the opposite direction."""
    if not pairs:
        return
    promoted, kept = [each for each, _ in pairs], [each for _, each in pairs]
    await check_may_change(destination, promoted, config.name)
    if not dry_run:
        changes = [
            plans.reinstatement(
                live, config.name, old.mirror.generation, keeps_branches=plans.left_last(live, old)
            )
            for old, live in pairs
        ]
        pairs = list(zip(promoted, await apply(source, kept, changes), strict=True))
    demotion = Demotion(
        config.reversed(), destination, source, pairs, report, progress=progress, on_progress=on_progress
    )
    await demotion.run(dry_run=dry_run)


class Demotion:
    """Turns the source cluster's topics into mirrors after the destination has taken over as the writable
    side.

    Each item of `pairs` is (source topic, destination topic). The changes are recorded in `report`.
    """

    def __init__(
        self,
        config: LinkConfig,
        source: Client,
        destination: Client,
        pairs: Sequence[tuple[TopicInfo, TopicInfo]],
        report: Report,
        *,
        progress: Progress,
        on_progress: OnProgress = ignore_progress,
    ) -> None:
        self._config = config
        self._source = source
        self._destination = destination
        self._old = [old for old, _ in pairs]
        self._promoted = {promoted.name: promoted for _, promoted in pairs}
        self._undone = {old.name for old, promoted in pairs if not plans.left_last(promoted, old)}
        """The topics whose log was promoted in the cluster that is now being demoted."""
        self._branches = {
            TopicPartition(old.name, each.partition): each
            for old, promoted in pairs
            for each in (old if old.name in self._undone else promoted).mirror.branches
        }
        self._report = report
        self._progress = progress
        self._on_progress = on_progress

    async def run(self, *, dry_run: bool = False) -> None:
        """Close the source's topics to producers, and turn them into mirrors of the destination's. Records
        that only the source has are saved, then truncated. A dry run only reports what would change.
        """
        self._report.topics = [each.name for each in self._old]
        await check_may_change(self._source, self._old, self._config.name)
        states = [await stored_state(each, self._config.name) for each in (self._source, self._destination)]
        access = await self._hand_over_acls(*states) | self._hand_over_users(*states)
        if dry_run:
            self._report.add(await open_transactions(self._source, self._old))
        else:
            self._progress(f"turning the {'destination' if self._undone else 'source'}'s topics into mirrors")
            self._old = await freeze(self._source, self._old, self._config.name, self._destination)
            self._report.add(await end_transactions(self._source, self._old, self._progress))
        found = await self._read_divergences(*states)
        planned = {each: plan_demotion(divergence) for each, divergence in found.items()}
        self._report.partitions = [each.change for each in planned.values()]
        findings = (each for plan in planned.values() for each in plan.findings)
        self._report.add(allowing_for_streams(findings, self._promoted))
        self._report.add(await exposure_of_tails(self._source, planned))
        if dry_run:
            await self._rewind_groups(planned, dry_run=True)
            return
        await save_tails(self._source, "failback", self._old, planned, self._on_progress)
        await self._rewind_groups(planned, dry_run=False)
        await self._demote(planned, access | await self._used_offsets(planned, *states))

    async def _demote(
        self, planned: Mapping[TopicPartition, DemotionPlan], records: Mapping[str, Message]
    ) -> None:
        """Store what the reversed link starts from, including `records`, and make the topics mirrors."""
        cluster_id = (await admin_of(self._destination).describe_cluster()).cluster_id

        async def last_epoch(each: TopicPartition) -> SourceEpoch:
            return await _last_epoch(logs, each, planned[each].resumes_at)

        async with aclosing(LogReader(self._destination)) as logs:
            epochs = await for_each(self._destination, planned, last_epoch)
        records, changes = {**records, COMPARISON: StoredComparison()}, []
        for topic in self._old:
            change = change_to(TOPIC_MIRROR, topic)
            change.link, change.peer_cluster_id = self._config.name, cluster_id
            promoted = self._promoted[topic.name]
            change.peer_topic_id, change.generation = promoted.topic_id, promoted.mirror.generation
            if (gaps := history_for_copy(promoted.mirror, len(promoted.partitions))) is not None:
                change.source_gaps.CopyFrom(gaps)
            partitions = [planned[each] for each in partitions_in([topic])]
            change.cuts.extend(each.cut for each in partitions if each.cut is not None)
            changes.append(change)
            records[SEED + topic.name] = EpochSeed(
                topic_id=topic.topic_id,
                mirror_version=topic.mirror.version + 1,
                partitions=[epochs[each] for each in partitions_in([topic])],
            )
        await store(self._source, self._config.name, records)
        await apply(self._source, self._old, changes)

    async def _hand_over_acls(self, ours: LinkState, theirs: LinkState) -> dict[str, Message]:
        """Return the record with which the reversed link takes on the ACLs that the clusters have shared."""
        if not self._config.acls:
            return {}
        old, live = [
            acls_of_link(self._config, await admin_of(each).list_acls())
            for each in (self._source, self._destination)
        ]
        known = handed_over(KnownAcls.of(theirs.acls), KnownAcls.of(ours.acls), old & live)
        revoked = (live - old) & frozenset().union(*KnownAcls.of(theirs.acls))
        self._report.add(codes.ACL_RETURNS(item=it, live=self._config.destination) for it in sorted(revoked))
        self._report.add(
            codes.ACL_STAYS(item=it, demoted=self._config.source) for it in sorted(old - known.added)
        )
        return {ACLS: known.stored()}

    def _hand_over_users(self, ours: LinkState, theirs: LinkState) -> dict[str, Message]:
        return {USERS: handed_over_users(theirs.users, ours.users)} if self._config.users else {}

    async def _used_offsets(
        self, planned: Mapping[TopicPartition, DemotionPlan], ours: LinkState, theirs: LinkState
    ) -> dict[str, Message]:
        """Return the records that keep a later failover from reusing an offset of either cluster."""
        ends = await offsets_of(self._destination, partitions_in(self._promoted.values()), "latest")
        records: dict[str, Message] = {}
        for topic in self._old:
            promoted = self._promoted[topic.name]
            live = theirs.used_offsets(promoted, [ends[each] for each in partitions_in([promoted])])
            own = [planned[each].change.end_offset for each in partitions_in([topic])]
            records[USED + topic.name] = ours.used_offsets(topic, own, live.ends)
        return records

    async def _read_divergences(self, ours: LinkState, theirs: LinkState) -> dict[TopicPartition, Divergence]:
        """Find out how each partition's two logs relate."""
        partitions, checkpoints = partitions_in(self._old), await self._read_checkpoints(ours, theirs)
        old_logs = await _offset_ranges(self._source, partitions)
        live_logs = await _offset_ranges(self._destination, partitions)

        async def read(each: TopicPartition) -> Divergence:
            old, live, end = partitions[each], self._promoted[each.topic], old_logs[each].stop
            here, there = (SourcePartition(each, side.topic_id, "") for side in (old, live))
            branch, is_undone = self._branches.get(each, MirrorBranch()), each.topic in self._undone
            left = (destination, there) if is_undone else (source, here)
            common = min(end, live_logs[each].stop, await _common_end(*left, branch, checkpoints[each]))
            stored = theirs.points.get(each.topic)
            return Divergence(
                partition=each,
                old=old,
                live=live,
                old_log=old_logs[each],
                live_log=live_logs[each],
                old_compacted_end=(await source.compacted_end(here))[1],
                live_compacted_end=(await destination.compacted_end(there))[1],
                branch=branch,
                common_end=common,
                tail=await find_tail(logs, each, common, end, stable_offset=branch.stable_offset),
                age_ms=self._source.clock.now_ms() - (0 if stored is None else stored.asked_ms),
                is_undone=is_undone,
            )

        async with (
            aclosing(ClusterSource(self._source, self._config)) as source,
            aclosing(ClusterSource(self._destination, self._config)) as destination,
            aclosing(LogReader(self._source, on_progress=self._on_progress)) as logs,
        ):
            return await for_each(self._source, partitions, read)

    async def _rewind_groups(self, planned: Mapping[TopicPartition, DemotionPlan], *, dry_run: bool) -> None:
        """Rewind the source's consumer groups whose committed offsets would make them skip records that will
        be copied from the destination.

        That can happen if the destination has reused offsets, because the source had more uncopied records
        than the gap that the failover left. Mirroring in the reverse direction would not correct a group that
        exists only in the source.
        """
        reused = {each: plan.reused for each, plan in planned.items() if plan.reused}
        if not reused:
            return
        admin, point, report = admin_of(self._source), RestorePoint(), self._report
        names = [each.group for each in await admin.list_groups() if not each.group.startswith(STATE_PREFIX)]
        failed: dict[str, StreamkeepError] = {}
        for group, offsets in (await admin.list_group_offsets(names)).items():
            if isinstance(offsets, StreamkeepError):
                failed[group] = offsets
                continue
            for each in sorted(offsets.keys() & reused.keys()):
                if offsets[each].offset > reused[each].start:
                    rewound = point.groups.add(group=group).topics.add(topic=each.topic).partitions.add()
                    rewound.partition, rewound.offset = each.partition, planned[each].common_end
                    rewound.metadata = offsets[each].metadata
        groups = {each.group for each in point.groups}
        if dry_run:
            active = await groups_with_members(self._source, groups)
        else:
            topics, timeout_s = {each.name: each for each in self._old}, self._source.request_timeout_s
            active, refused, *_ = await commit_groups(self._source, [point], topics, timeout_s=timeout_s)
            failed |= refused
        for group, error in sorted(failed.items()):
            if error.retriable:
                raise error
            if not isinstance(error, UnknownGroupError):
                report.add([codes.GROUP_NOT_SET(group=group, why=error.message)])
        report.groups, report.active_groups = sorted(groups.difference(active, failed)), sorted(active)
        report.add(codes.GROUP_ACTIVE(group=each) for each in report.active_groups)

    async def _read_checkpoints(
        self, ours: LinkState, theirs: LinkState
    ) -> dict[TopicPartition, MirrorCheckpoint]:
        """Return each partition's last checkpoint from before the failover, which lists the leader epochs
        that the copied records had in the cluster that they came from.
        """
        link = self._config.name
        found = await read_checkpoints(self._destination, link, theirs, self._promoted.values())
        if undone := [each for each in self._old if each.name in self._undone]:
            found |= await read_checkpoints(self._source, link, ours, undone)
        return found


async def _offset_ranges(
    client: Client, partitions: Collection[TopicPartition]
) -> dict[TopicPartition, range]:
    # In this order, so that a log that is being written and trimmed never begins after its end.
    starts = await offsets_of(client, partitions, "earliest")
    ends = await offsets_of(client, partitions, "latest")
    return {each: range(starts[each], ends[each]) for each in partitions}


async def _common_end(
    source: ClusterSource, partition: SourcePartition, branch: MirrorBranch, checkpoint: MirrorCheckpoint
) -> int:
    """Return the offset at which the two clusters' logs of a partition diverge after a failover."""
    # Normally this is `branch.offset`. It is lower if an unclean election has since cost the source records.
    offset, epoch = branch.offset, branch.source_epoch
    while epoch != UNKNOWN_EPOCH:
        found_epoch, end_offset = await source.epoch_end(partition, epoch)
        offset = common_end(checkpoint, offset, found_epoch, end_offset)
        if found_epoch in (epoch, UNKNOWN_EPOCH):
            break
        if not checkpoint.epochs:  # The link's offsets have expired, so no record is known to be shared.
            return 0
        epoch = epoch_at(checkpoint, offset - 1)
    return offset


async def _last_epoch(logs: LogReader, partition: TopicPartition, end_offset: int) -> SourceEpoch:
    """Return the leader epoch of the record before `end_offset`, unless that is 0."""
    if not end_offset:
        return SourceEpoch()
    async with aclosing(logs.frames(partition, end_offset - 1, end_offset)) as frames:
        header, _ = await anext(frames)
    return SourceEpoch(epoch=header.leader_epoch, start_offset=end_offset - 1)
