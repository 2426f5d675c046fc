"""Failback: after a failover, turns the old source's topics into mirrors of the topics that replaced them.

The source's topics are frozen (closed to producers), and their open transactions are ended. Records that the
replacements lack are saved, and the leader epochs needed to start copying in the opposite direction are
stored. The old source's topics then become mirrors, truncated to the records that both clusters share.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing
from typing import NamedTuple

from streamkeep.client import Client
from streamkeep.mirror.catalog import describe_topics, topics_of_link
from streamkeep.mirror.checkpoints import UNKNOWN_EPOCH, common_end, epoch_at
from streamkeep.mirror.cluster_source import ClusterSource
from streamkeep.mirror.config import STATE_PREFIX, LinkConfig
from streamkeep.mirror.diverged import DivergedWriter, LogReader, find_tail
from streamkeep.mirror.group_offsets import commit_groups
from streamkeep.mirror.operations import plans
from streamkeep.mirror.operations.plans import PartitionChange, Report, change_to, listed
from streamkeep.mirror.operations.steps import (
    Progress,
    admin_of,
    apply,
    end_transactions,
    for_each,
    freeze,
    groups_with_members,
    offsets_of,
    silently,
    with_retries,
)
from streamkeep.mirror.source import SourcePartition
from streamkeep.mirror.state import LinkState, read_checkpoints, read_state, seed_mirrors
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, UnknownGroupError, UnknownTopicError
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, CUT_RESTART, TOPIC_MIRROR, MirrorBranch, MirrorCut
from streamkeep_proto.v1.mirror_state_pb2 import EpochSeed, MirrorCheckpoint, SourceEpoch
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def failback(
    config: LinkConfig,
    source: Client,
    destination: Client,
    *,
    topics: Collection[str] = (),
    dry_run: bool = False,
    progress: Progress = silently,
) -> Report:
    """Prepare `source` to mirror `destination` after a failover. `topics` defaults to all mirrored topics.

    Committed records that only `source` has are moved to its topic `<topic>.diverged`. Raises
    MirrorOperationError, and changes nothing, if the topics did not fail over from `source`.
    """

    async def attempt() -> Report:
        promoted = plans.select_topics(config.name, await topics_of_link(destination, config.name), topics)
        names = {each.name for each in promoted}
        old = await describe_topics(
            source, lambda each: each.name in names or config.selects_topic(each.name)
        )
        pairs, report = plans.plan_failback(old, promoted, is_whole_link=not topics)
        if pairs:
            await Demotion(config, source, destination, pairs, report, progress=progress).run(dry_run=dry_run)
        return report

    return await with_retries(source, attempt)


class _Plan(NamedTuple):
    """How to turn one partition of the original cluster into a mirror after a failover.

    `cut` is the truncation that the partition needs, if any. `epoch` is the other cluster's leader epoch for
    the last record that is kept. The two clusters have the same records below `common_end`.
    """

    change: PartitionChange
    cut: MirrorCut | None
    epoch: SourceEpoch
    common_end: int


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
        self._branches = {
            TopicPartition(promoted.name, each.partition): each
            for _, promoted in pairs
            for each in promoted.mirror.branches
        }
        self._report = report
        self._progress = progress

    async def run(self, *, dry_run: bool = False) -> None:
        """Close the source's topics to producers, and turn them into mirrors of the destination's. Records
        that only the source has are saved, then truncated. A dry run only reports what would change.
        """
        self._report.topics = [each.name for each in self._old]
        if dry_run:
            await self._rewind_groups(await self._plan(saves=False), dry_run=True)
            return
        self._progress("turning the source's topics into mirrors")
        self._old = await freeze(self._source, self._old, self._config.name, self._destination)
        if aborted := await end_transactions(self._source, self._old, self._progress):
            self._report.warnings.append(f"the open transactions of {listed(aborted)} were aborted")
        planned = await self._plan(saves=True)
        await self._rewind_groups(planned, dry_run=False)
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
        await seed_mirrors(self._source, self._config.name, seeds)
        await apply(self._source, self._old, changes)

    async def _plan(self, *, saves: bool) -> dict[TopicPartition, _Plan]:
        """Decide where to truncate each partition. With `saves`, also copy the committed records that would
        be lost to `<topic>.diverged`.
        """
        partitions = plans.partitions_in(self._old)
        starts = await offsets_of(self._source, partitions, "earliest")
        ends = await offsets_of(self._source, partitions, "latest")
        new_starts = await offsets_of(self._destination, partitions, "earliest")
        checkpoints = await self._read_checkpoints()

        async def plan(each: TopicPartition) -> _Plan:
            topic, end = partitions[each], ends[each]
            branch = self._branches.get(each, MirrorBranch())
            asked = SourcePartition(each, topic.topic_id, "")
            common = min(end, await _common_end(source, asked, branch, checkpoints[each]))
            tail = await find_tail(logs, each, common, end, stable_offset=branch.stable_offset)
            if saves:
                await writer.save(each, tail, end, label=plans.cut_label("failback", topic))
            # Compaction may have treated a transaction as committed that the failover has aborted.
            stable = min(common, branch.stable_offset, tail.first_offset)
            compacted_end = (await source.compacted_end(asked))[1] if stable < end else 0
            kept = stable if compacted_end > stable or self._may_compact(topic) else common
            cut = MirrorCut(partition=each.partition, offset=kept, kind=CUT_DIVERGED) if kept < end else None
            epoch = SourceEpoch()
            if kept < starts[each]:
                cut = MirrorCut(partition=each.partition, offset=new_starts[each], kind=CUT_RESTART)
            elif kept > new_starts[each] and saves:
                epoch = await _last_epoch(new_logs, each, kept)
            kept = starts[each] if kept < starts[each] or compacted_end > kept else kept  # an emptied log
            return _Plan(PartitionChange(each, end, kept, tail.records), cut, epoch, common)

        async with (
            aclosing(ClusterSource(self._source, self._config)) as source,
            aclosing(LogReader(self._source)) as logs,
            aclosing(LogReader(self._destination)) as new_logs,
            DivergedWriter(logs) as writer,
        ):
            planned = await for_each(self._source, partitions, plan)
        self._describe(planned)
        return planned

    def _may_compact(self, topic: TopicInfo) -> bool:
        """Return whether the topic's cleanup policy includes compaction in either cluster."""
        settings = [*topic.settings, *self._promoted[topic.name].settings]
        return any(each.name == "cleanup_policy" and "compact" in each.value for each in settings)

    def _describe(self, planned: Mapping[TopicPartition, _Plan]) -> None:
        self._report.partitions = [each.change for each in planned.values()]
        if recopied := [each for each, plan in planned.items() if plan.change.kept_offset < plan.common_end]:
            self._report.warnings.append(
                f"until the reversed link has caught up, only the destination has some records of "
                f"{listed(recopied)}: compaction requires copying them again"
            )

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
            active, refused = await commit_groups(self._source, [point], topics, timeout_s=timeout_s)
            failed |= refused
        for group, error in sorted(failed.items()):
            if error.retriable:
                raise error
            if not isinstance(error, UnknownGroupError):
                report.warnings.append(f"the offsets of group {group} could not be set: {error.message}")
        report.groups, report.active_groups = sorted(groups.difference(active, failed)), sorted(active)

    def _first_new_offset(self, partition: TopicPartition, common_end: int) -> int:
        """Return the lowest offset at which the destination may have a record that the source lacks."""
        if common_end < self._branches.get(partition, MirrorBranch()).offset:
            return common_end
        promotions = self._promoted[partition.topic].mirror.promotions
        return next((each.offset for each in promotions if each.partition == partition.partition), common_end)

    async def _read_checkpoints(self) -> dict[TopicPartition, MirrorCheckpoint]:
        """Return each partition's last checkpoint from before the failover, which lists the leader epochs
        that the copied records had in the source.
        """
        try:
            state = await read_state(self._destination, self._config.name, wait=False)
        except UnknownTopicError:
            state = LinkState()
        return await read_checkpoints(self._destination, self._config.name, state, self._promoted.values())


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
