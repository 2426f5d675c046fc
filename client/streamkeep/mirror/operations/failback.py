"""Failback: after a failover, turns the old source's topics into mirrors of the topics that replaced them.

The source's topics are frozen (closed to producers), and their open transactions are ended. Records that the
replacements lack are saved, and the leader epochs needed to start copying in the opposite direction are
stored. The old source's topics then become mirrors, truncated to the records that both clusters share.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import aclosing
from typing import NamedTuple

from google.protobuf.message import Message

from streamkeep.client import Client
from streamkeep.mirror.acls import KnownAcls, handed_over
from streamkeep.mirror.catalog import describe_topics, topics_of_link
from streamkeep.mirror.checkpoints import UNKNOWN_EPOCH, common_end, epoch_at
from streamkeep.mirror.cluster_source import ClusterSource
from streamkeep.mirror.config import STATE_PREFIX, LinkConfig
from streamkeep.mirror.diverged import DivergedWriter, LogReader, find_tail
from streamkeep.mirror.group_offsets import commit_groups
from streamkeep.mirror.operations import losses, plans
from streamkeep.mirror.operations.plans import PartitionChange, Report, change_to, listed
from streamkeep.mirror.operations.steps import (
    Progress,
    admin_of,
    apply,
    check_may_change,
    end_transactions,
    for_each,
    freeze,
    groups_with_members,
    namesakes,
    offsets_of,
    open_transaction_warnings,
    silently,
    stored_state,
    with_retries,
)
from streamkeep.mirror.planning import acls_of_link, is_compacted, is_tiered, settings_in
from streamkeep.mirror.points import first_offsets
from streamkeep.mirror.source import SourcePartition
from streamkeep.mirror.state import ACLS, USED, LinkState, read_checkpoints, seed_mirrors
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, UnknownGroupError
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_DIVERGED,
    CUT_RESTART,
    CUT_TAIL,
    TOPIC_MIRROR,
    MirrorBranch,
    MirrorCut,
)
from streamkeep_proto.v1.mirror_state_pb2 import EpochSeed, MirrorCheckpoint, SourceEpoch
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def failback(
    config: LinkConfig,
    source: Client,
    destination: Client,
    *,
    topics: Collection[str] = (),
    keep_source: bool = False,
    dry_run: bool = False,
    progress: Progress = silently,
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
            await _keep_source(config, source, destination, pairs, report, dry_run=dry_run, progress=progress)
            return report
        pairs, report = plans.plan_failback(old, promoted, is_whole_link=not topics)
        if pairs:
            await Demotion(config, source, destination, pairs, report, progress=progress).run(dry_run=dry_run)
        return report

    return await with_retries(source, attempt)


async def _keep_source(
    config: LinkConfig,
    source: Client,
    destination: Client,
    pairs: Sequence[tuple[TopicInfo, TopicInfo]],
    report: Report,
    *,
    dry_run: bool,
    progress: Progress,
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
    demotion = Demotion(config.reversed(), destination, source, pairs, report, progress=progress)
    await demotion.run(dry_run=dry_run)


class _Plan(NamedTuple):
    """How to turn one partition of the original cluster into a mirror after a failover.

    `cut` is the truncation that the partition needs, if any. `epoch` is the other cluster's leader epoch for
    the last record that is kept. The two clusters have the same records below `common_end`.
    `may_be_emptied` means that the reversed link may have to copy the partition again, and `was_compacted`
    that compaction has reached the records to be saved.
    """

    change: PartitionChange
    cut: MirrorCut | None
    epoch: SourceEpoch
    common_end: int
    may_be_emptied: bool
    was_compacted: bool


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

    async def run(self, *, dry_run: bool = False) -> None:
        """Close the source's topics to producers, and turn them into mirrors of the destination's. Records
        that only the source has are saved, then truncated. A dry run only reports what would change.
        """
        self._report.topics = [each.name for each in self._old]
        await check_may_change(self._source, self._old, self._config.name)
        states = [await stored_state(each, self._config.name) for each in (self._source, self._destination)]
        acls = await self._hand_over_acls(*states)
        if dry_run:
            self._report.warnings += await open_transaction_warnings(self._source, self._old)
            await self._rewind_groups(await self._plan(*states, saves=False), dry_run=True)
            return
        self._progress(f"turning the {'destination' if self._undone else 'source'}'s topics into mirrors")
        self._old = await freeze(self._source, self._old, self._config.name, self._destination)
        if aborted := await end_transactions(self._source, self._old, self._progress):
            self._report.warnings.append(f"the open transactions of {listed(aborted)} were aborted")
        planned = await self._plan(*states, saves=True)
        await self._rewind_groups(planned, dry_run=False)
        await self._demote(planned, acls | await self._used_offsets(planned, *states))

    async def _demote(self, planned: Mapping[TopicPartition, _Plan], records: Mapping[str, Message]) -> None:
        """Store what the reversed link starts from, including `records`, and make the topics mirrors."""
        cluster_id = (await admin_of(self._destination).describe_cluster()).cluster_id
        seeds, changes = {}, []
        for topic in self._old:
            change = change_to(TOPIC_MIRROR, topic)
            change.link, change.peer_cluster_id = self._config.name, cluster_id
            promoted = self._promoted[topic.name]
            change.peer_topic_id, change.generation = promoted.topic_id, promoted.mirror.generation
            partitions = [planned[each] for each in plans.partitions_in([topic])]
            change.cuts.extend(each.cut for each in partitions if each.cut is not None)
            changes.append(change)
            seeds[topic.name] = EpochSeed(
                topic_id=topic.topic_id,
                mirror_version=topic.mirror.version + 1,
                partitions=[each.epoch for each in partitions],
            )
        await seed_mirrors(self._source, self._config.name, seeds, None, records)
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
        self._report.warnings += losses.revoked_acls_warnings(revoked, str(self._config.destination))
        self._report.warnings += losses.uncopied_acls_warnings(old - known.added, str(self._config.source))
        return {ACLS: known.stored()}

    async def _used_offsets(
        self, planned: Mapping[TopicPartition, _Plan], ours: LinkState, theirs: LinkState
    ) -> dict[str, Message]:
        """Return the records that keep a later failover from reusing an offset of either cluster."""
        ends = await offsets_of(self._destination, plans.partitions_in(self._promoted.values()), "latest")
        records: dict[str, Message] = {}
        for topic in self._old:
            promoted = self._promoted[topic.name]
            live = theirs.used_offsets(promoted, [ends[each] for each in plans.partitions_in([promoted])])
            own = [planned[each].change.end_offset for each in plans.partitions_in([topic])]
            records[USED + topic.name] = ours.used_offsets(topic, own, live.ends)
        return records

    async def _plan(self, ours: LinkState, theirs: LinkState, *, saves: bool) -> dict[TopicPartition, _Plan]:
        """Decide where to truncate each partition. With `saves`, also copy the committed records that would
        be lost to `<topic>.diverged`.
        """
        partitions = plans.partitions_in(self._old)
        ends = await offsets_of(self._source, partitions, "latest")
        new_starts = await offsets_of(self._destination, partitions, "earliest")
        starts = await offsets_of(self._source, partitions, "earliest")
        checkpoints = await self._read_checkpoints(ours, theirs)

        async def plan(each: TopicPartition) -> _Plan:
            promoted, branch = self._promoted[each.topic], self._branches.get(each, MirrorBranch())
            pair = _Pair(each, partitions[each], promoted, branch, starts[each], ends[each], new_starts[each])
            stored = theirs.points.get(each.topic)
            age_ms = self._source.clock.now_ms() - (0 if stored is None else stored.asked_ms)
            return await planner.plan(pair, checkpoints[each], age_ms, is_undone=each.topic in self._undone)

        async with (
            aclosing(ClusterSource(self._source, self._config)) as source,
            aclosing(ClusterSource(self._destination, self._config)) as live,
            aclosing(LogReader(self._source)) as logs,
            aclosing(LogReader(self._destination)) as new_logs,
            DivergedWriter(logs) as writer,
        ):
            planner = _Planner(source, live, logs, new_logs, writer if saves else None)
            planned = await for_each(self._source, partitions, plan)
        self._report.partitions = [each.change for each in planned.values()]
        self._report.warnings += self._warnings(planned, starts)
        return planned

    def _warnings(
        self, planned: Mapping[TopicPartition, _Plan], starts: Mapping[TopicPartition, int]
    ) -> Iterator[str]:
        live = "the source" if self._undone else "the destination"
        recopied = [each for each, plan in planned.items() if plan.change.kept_offset < plan.common_end]
        if recopied := [each for each in recopied if planned[each].common_end > starts[each]]:
            yield (
                f"until the reversed link has caught up, only {live} has some records of "
                f"{listed(recopied)}: compaction or tiered storage requires copying them again"
            )
        if emptied := [each for each, plan in planned.items() if plan.may_be_emptied]:
            yield (
                f"the link from {live} may empty {listed(emptied)} and copy them again, because compaction "
                f"can drop tombstones before they are copied; until it has caught up, only {live} has them"
            )
        if expired := {
            each: plan.change.expired_offsets for each, plan in planned.items() if plan.change.expired_offsets
        }:
            yield (
                f"up to {sum(expired.values()):,} records of {listed(expired)} are lost and cannot be saved: "
                f"{live} never got them, and retention or a deletion has removed them since"
            )
        if compacted := [each for each, plan in planned.items() if plan.was_compacted]:
            yield (
                f"compaction may have removed older values and tombstones from the records to be "
                f"saved of {listed(compacted)}"
            )
        late = {name: first_offsets(each) for name, each in self._promoted.items()}
        if older := [each for each in planned if starts[each] < late[each.topic].get(each.partition, 0)]:
            yield f"the reversed link deletes the records of {listed(older)} that precede the link's `start`"
        if self._undone and any(each.change.end_offset > each.common_end for each in planned.values()):
            yield "the source will use offsets that the destination has used; reset the sinks that ran there"

    async def _rewind_groups(self, planned: Mapping[TopicPartition, _Plan], *, dry_run: bool) -> None:
        """Rewind the source's consumer groups whose committed offsets would make them skip records that will
        be copied from the destination.

        That can happen if the destination has reused offsets, because the source had more uncopied records
        than the gap that the failover left. Mirroring in the reverse direction would not correct a group that
        exists only in the source.
        """
        first_new = {each: self._first_new_offset(each, plan.common_end) for each, plan in planned.items()}
        reused = {each: first for each, first in first_new.items() if first < planned[each].change.end_offset}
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
                if offsets[each].offset > reused[each]:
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
                report.warnings.append(f"the offsets of group {group} could not be set: {error.message}")
        report.groups, report.active_groups = sorted(groups.difference(active, failed)), sorted(active)

    def _first_new_offset(self, partition: TopicPartition, common_end: int) -> int:
        """Return the lowest offset at which the destination may have a record that the source lacks."""
        if (
            partition.topic in self._undone
            or common_end < self._branches.get(partition, MirrorBranch()).offset
        ):
            return common_end
        return _promotion_offset(self._promoted[partition.topic], partition.partition) or common_end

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


class _Pair(NamedTuple):
    """A partition in the cluster that is demoted (`old`) and in the live one, with the logs' offsets."""

    partition: TopicPartition
    old: TopicInfo
    live: TopicInfo
    branch: MirrorBranch
    start: int
    end: int
    live_start: int


class _Planner(NamedTuple):
    """Plans the demotion of single partitions. If there is a `writer`, it also saves their tails."""

    old: ClusterSource
    live: ClusterSource
    logs: LogReader
    live_logs: LogReader
    writer: DivergedWriter | None

    async def plan(self, pair: _Pair, checkpoint: MirrorCheckpoint, age_ms: int, *, is_undone: bool) -> _Plan:
        """Plan one partition. `age_ms` is the time since the logs were last known to agree."""
        each, topic, _, branch, start, end, live_start = pair
        ours, theirs = (SourcePartition(each, side.topic_id, "") for side in (topic, pair.live))
        left = (self.live, theirs) if is_undone else (self.old, ours)
        common = min(end, await _common_end(*left, branch, checkpoint))
        tail = await find_tail(self.logs, each, common, end, stable_offset=branch.stable_offset)
        if self.writer is not None:
            await self.writer.save(each, tail, end, label=plans.cut_label("failback", topic))
        # Compaction may have treated a transaction as committed that the failover has aborted.
        stable = min(common, branch.stable_offset, tail.first_offset)
        compacted_end = (await self.old.compacted_end(ours))[1] if stable < end else 0
        may_compact = any(is_compacted(settings_in(side)) for side in (topic, pair.live))
        kind = CUT_DIVERGED
        if is_undone and not may_compact and compacted_end == _promotion_offset(topic, each.partition):
            # The failover's gap counts as compacted, but it has replaced no record.
            kind, compacted_end = CUT_TAIL, 0
        # So may the bucket, whose objects record the outcome of every transaction in them.
        kept = stable if compacted_end > stable or may_compact or is_tiered(topic) else common
        cut = MirrorCut(partition=each.partition, offset=kept, kind=kind) if kept < end else None
        epoch = SourceEpoch()
        if kept < start:
            cut = MirrorCut(partition=each.partition, offset=live_start, kind=CUT_RESTART)
        elif kept > live_start and self.writer is not None:
            epoch = await _last_epoch(self.live_logs, each, kept)
        kept = start if kept < start or compacted_end > kept else kept  # an emptied log
        may_be_emptied = may_compact and kept > start and await self._may_drop_tombstones(pair, kept, age_ms)
        expired = max(0, start - (min(common, branch.stable_offset) if tail.lacks_beginning else common))
        change = PartitionChange(each, end, kept, tail.records, expired)
        return _Plan(change, cut, epoch, common, may_be_emptied, compacted_end > common)

    async def _may_drop_tombstones(self, pair: _Pair, kept: int, age_ms: int) -> bool:
        """Return whether the live cluster may have dropped a tombstone or marker after `kept`."""
        _, compacted_end = await self.live.compacted_end(
            SourcePartition(pair.partition, pair.live.topic_id, "")
        )
        if compacted_end > kept:
            return True
        ends = await offsets_of(self.live_logs.client, [pair.partition], "latest")
        return ends[pair.partition] > kept and 2 * age_ms > int(settings_in(pair.live)["delete_retention_ms"])


def _promotion_offset(topic: TopicInfo, partition: int) -> int | None:
    """Return the offset at which a partition was last made writable, after any gap."""
    return next((each.offset for each in topic.mirror.promotions if each.partition == partition), None)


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
    """Return the leader epoch of the record before `end_offset`."""
    async with aclosing(logs.frames(partition, end_offset - 1, end_offset)) as frames:
        header, _ = await anext(frames)
    return SourceEpoch(epoch=header.leader_epoch, start_offset=end_offset - 1)
