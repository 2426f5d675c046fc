"""Makes mirror topics writable at their last restore point (a consistent snapshot of the source's offsets),
using only the destination cluster.

A topic first enters the state `promoting`, which stops the mirror link from appending. The records to be
truncated are saved, and the groups' offsets are committed. The partitions are then truncated ("cut"), their
open transactions are aborted, and the topic becomes writable. New records start after a gap, so that they do
not reuse the offsets of lost ones.

Nothing is destroyed before the cuts. They are recorded for all topics in one metadata entry, together with
each partition's *branch*: the offset at which it leaves the source's log. A repeated run starts over if it
finds no branches. If it finds them, it continues without needing a restore point.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import aclosing, closing
from functools import partial

from google.protobuf.message import Message

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes, companions
from streamkeep.mirror.catalog import admin_of, for_each, offsets_of, topics_of_link, with_retries
from streamkeep.mirror.comparison.compare import compare, concerning, of_groups
from streamkeep.mirror.comparison.facts import group_offsets_in
from streamkeep.mirror.comparison.gathering import read_groups
from streamkeep.mirror.comparison.stored import left_ahead, to_stored
from streamkeep.mirror.config import check_link_name
from streamkeep.mirror.logs.appending import Appender, MirrorAppends
from streamkeep.mirror.logs.diverged import LogReader, Tail, diverged_topic, find_tail, is_commit_marker
from streamkeep.mirror.operations import plans
from streamkeep.mirror.operations.groups import move_groups
from streamkeep.mirror.operations.plans import Report, change_to, refuse
from streamkeep.mirror.operations.retention import kafka_failover_findings
from streamkeep.mirror.operations.steps import (
    Progress,
    apply,
    exposure_of_tails,
    reaches_log_start,
    save_tails,
    silently,
    stored_state,
)
from streamkeep.mirror.operations.truncation import (
    MirrorLog,
    PromotionPlan,
    earlier_shortfalls,
    plan_promotion,
)
from streamkeep.mirror.progress.points import partitions_in, partitions_of, point_of_partition
from streamkeep.mirror.progress.state import (
    AHEAD,
    USED,
    LinkState,
    read_checkpoints,
    read_state,
    state_writer,
    store,
)
from streamkeep.mirror.selections import Selections
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StaleMirrorVersionError, UnknownTopicError
from streamkeep_common.findings import Finding
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.packed_queues import with_pieces
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.records.frame import COMPACTED
from streamkeep_common.retry import is_retriable
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_TAIL,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
    TopicState,
)
from streamkeep_proto.v1.mirror_state_pb2 import StoredComparison
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def failover(
    destination: Client,
    link: str,
    *,
    topics: Collection[str] = (),
    skip: int = plans.DEFAULT_SKIP,
    keep_all: bool = False,
    dry_run: bool = False,
    progress: Progress = silently,
    on_progress: OnProgress = ignore_progress,
) -> Report:
    """Make a link's mirror topics (default: all) writable after the loss of its source cluster.

    Each partition is truncated just enough to keep only the transactions in the latest restore point (a
    consistent snapshot of the source's offsets). The committed records that this removes are saved in
    `<topic>.diverged`. `keep_all` removes nothing, and so may leave transactions incomplete. New records
    begin at least `skip` offsets after the kept ones, and above all that either cluster is known to have
    used, so that they do not reuse the offsets of lost records.

    Raises MirrorOperationError if the link is unknown, or if it has no restore point and `keep_all` is false.
    """
    check_link_name(link)
    if not 0 <= skip <= plans.MAX_SKIP:
        raise ValueError(f"skip must be from 0 to {plans.MAX_SKIP}, not {skip}")

    async def attempt() -> Report:
        of_link = await topics_of_link(destination, link)
        selected = plans.select_topics(link, of_link, topics)
        mirrors, report = plans.plan_failover(selected)
        state = await stored_state(destination, link)
        truncated = filter(plans.is_cut, mirrors) if mirrors else selected
        report.add(each for topic in truncated for each in earlier_shortfalls(topic, state.point_of(topic)))
        # Groups can have read the mirrors since the link last compared them.
        compared = [each for each in compare(state, of_link) if each.kind is not codes.GROUP_AHEAD]
        if not mirrors:
            report.add(each for each in concerning(topics, compared) if each.kind in codes.WITHOUT_MIRROR)
            report.add(left_ahead(state, selected))
            return report
        point = _merged_point(mirrors, state)
        if topics:
            moving = {None, *(each.group for each in point.groups)}
            compared = [
                each for each in compared if each.kind not in companions.KINDS or each.group in moving
            ]
        compared += await _groups_ahead(destination, point)
        compared += await _divided(destination, of_link, set(report.topics), point)
        compared += await _diverged(destination, report.topics, state)
        report.add(plans.failover_findings(concerning(topics, compared), state, mirrors))
        report.add(plans.unfinished_copies(of_link.values(), state, mirrors))
        report.add(await kafka_failover_findings(destination, mirrors, state))
        promotion = Promotion(
            destination, link, report, keep_all=keep_all, progress=progress, on_progress=on_progress
        )
        await (promotion.plan(mirrors) if dry_run else promotion.run(mirrors, skip))
        return report

    # Also retry on a stale mirror version, which a running link causes when it truncates a partition.
    return await with_retries(
        destination, attempt, lambda error: is_retriable(error) or isinstance(error, StaleMirrorVersionError)
    )


def _merged_point(mirrors: Sequence[TopicInfo], state: LinkState) -> RestorePoint:
    point = RestorePoint()
    for stored in filter(None, map(state.point_of, mirrors)):
        point.MergeFrom(stored.point)
    return point


async def _divided(
    destination: Client, of_link: Mapping[str, TopicInfo], moving: set[str], point: RestorePoint
) -> Iterable[Finding]:
    """Return what the command's own choice of topics divides. The link has stored what its file does."""
    mirrors = {name for name, each in of_link.items() if each.mirror.state in MIRROR_STATES}
    staying, groups = mirrors - moving - {SCHEMAS_TOPIC}, {each.group for each in point.groups}
    selection = await Selections(destination).read(moving, staying, groups)
    return companions.missing_companions(selection, point.groups, point.configs)


async def _diverged(destination: Client, topics: Collection[str], state: LinkState) -> list[Finding]:
    """Name the topics from which the link has removed records, even if it has caught up since."""
    cut = {diverged_topic(it.topic): it.topic for it in state.status.topics if it.cuts and it.topic in topics}
    existing = await admin_of(destination).list_topics() if cut else []
    return [codes.RECORDS_DIVERGED(topic=cut[it.name], item=it.name) for it in existing if it.name in cut]


async def _groups_ahead(destination: Client, point: RestorePoint) -> list[Finding]:
    found = of_groups(point, point, await read_groups(destination, point), group_offsets_in(point))
    return [each for each in found if each.kind is codes.GROUP_AHEAD]


class Promotion:
    """Makes mirror topics writable, and records what it does in `report`.

    A switchover passes `is_exact`, which refuses to go on if a group's offsets cannot be set.
    """

    def __init__(
        self,
        client: Client,
        link: str,
        report: Report,
        *,
        keep_all: bool,
        is_exact: bool = False,
        keep_ahead: bool = True,
        progress: Progress = silently,
        on_progress: OnProgress = ignore_progress,
    ) -> None:
        self.source_groups: RestorePoint | None = None
        """The groups as just read from the source. If None, those of the stored restore points are used."""
        self._set_groups = partial(move_groups, client, is_exact=is_exact, keep_ahead=keep_ahead)
        self._client = client
        self._link = link
        self._report = report
        self._keep_all = keep_all
        self._progress = progress
        self._on_progress = on_progress

    async def plan(self, mirrors: Sequence[TopicInfo]) -> None:
        """Do a dry run: add what a failover of `mirrors` would change to this object's report, and change
        nothing.
        """
        if uncut := self._uncut(mirrors):
            state = await self._checked_state(uncut)
            ends = await offsets_of(self._client, partitions_in(uncut), "latest")
            await self._plan(uncut, state, {each: (end, end) for each, end in ends.items()})
            await self._move_groups(uncut, state, dry_run=True)

    async def run(self, mirrors: Sequence[TopicInfo], skip: int) -> None:
        """Truncate the mirrors, abort their open transactions and make them writable. Each log leaves a gap
        of `skip` offsets, to avoid reusing those of records that were never copied.
        """
        cut = [each for each in mirrors if plans.is_cut(each)]
        if uncut := self._uncut(mirrors):
            await self._checked_state(uncut)
            promoting = await self.stop_copying(uncut)
            state = await _final_state(self._client, self._link)
            cuts = await self.prepare(promoting, state, TOPIC_PROMOTING)
            await self._remember(promoting, state)
            cut += await apply(self._client, promoting, cuts)
        self._progress("aborting open transactions and making the topics writable")
        ends = await self._close_logs(cut, skip)
        changes = [change_to(TOPIC_WRITABLE, each) for each in cut]
        for topic, change in zip(cut, changes, strict=True):
            for each in partitions_in([topic]):
                change.promotions.add(partition=each.partition, offset=ends[each])
        await self.finish(cut, changes)

    async def stop_copying(self, mirrors: Sequence[TopicInfo]) -> list[TopicInfo]:
        """Put the mirrors into the state `promoting`, in which brokers refuse further copied records. Returns
        the topics' updated descriptions.
        """
        copying = [each for each in mirrors if each.mirror.state == TOPIC_MIRROR]
        changed = await apply(self._client, copying, [change_to(TOPIC_PROMOTING, each) for each in copying])
        return changed + [each for each in mirrors if each not in copying]

    async def prepare(
        self, promoting: Sequence[TopicInfo], state: LinkState, next_state: TopicState.ValueType
    ) -> list[MirrorChange]:
        """Copy the records that will be truncated to `<topic>.diverged`, and commit the groups' offsets.
        Returns the metadata changes that truncate the mirrors and put them into `next_state`.
        """
        # Callers pass TOPIC_WRITABLE only if there is nothing to truncate and no open transaction.
        planned = await self._plan(promoting, state, await self._log_ends(promoting))
        await save_tails(self._client, "failover", promoting, planned, self._on_progress)
        await self._move_groups(promoting, state, dry_run=False)
        changes = [change_to(next_state, each) for each in promoting]
        for topic, change in zip(promoting, changes, strict=True):
            for each in partitions_in([topic]):
                partition, branch = planned[each].change, planned[each].branch
                change.branches.append(branch)
                if partition.kept_offset < partition.end_offset:
                    change.cuts.add(partition=each.partition, offset=branch.offset, kind=CUT_TAIL)
                if next_state == TOPIC_WRITABLE:
                    change.promotions.add(partition=each.partition, offset=partition.end_offset)
        return changes

    async def finish(self, promoting: Sequence[TopicInfo], changes: Sequence[MirrorChange]) -> None:
        """Apply the changes that make the topics writable, and wait until their leaders accept writes."""
        promoted = await apply(self._client, promoting, changes)
        await offsets_of(self._client, partitions_in(promoted), "latest")

    def _uncut(self, mirrors: Sequence[TopicInfo]) -> list[TopicInfo]:
        self._report.add(codes.ALREADY_CUT(topic=each.name) for each in mirrors if plans.is_cut(each))
        return [each for each in mirrors if not plans.is_cut(each)]

    async def _checked_state(self, mirrors: Sequence[TopicInfo]) -> LinkState:
        state = await stored_state(self._client, self._link)
        if not self._keep_all and not any(map(state.point_of, mirrors)):
            refuse(codes.POINT_MISSING(topic=each.name) for each in mirrors)
        return state

    async def _log_ends(self, promoting: Sequence[TopicInfo]) -> dict[TopicPartition, tuple[int, int]]:
        """Return each partition's last stable offset and log end offset, waiting until all its records are
        replicated.
        """
        partitions = partitions_in(promoting)

        async def ends(appends: MirrorAppends, each: TopicPartition) -> tuple[int, int]:
            topic = partitions[each]
            with closing(await appends.open(each, topic.topic_id, topic.mirror.version)) as appender:
                return appender.stored.last_stable_offset, appender.end_offset

        async with aclosing(MirrorAppends(self._client)) as appends:
            return await for_each(self._client, partitions, partial(ends, appends))

    async def _plan(
        self, mirrors: Sequence[TopicInfo], state: LinkState, ends: Mapping[TopicPartition, tuple[int, int]]
    ) -> dict[TopicPartition, PromotionPlan]:
        """Read what follows the restore point in each partition, and report where it is to be truncated."""
        partitions = partitions_in(mirrors)
        checkpoints = await read_checkpoints(self._client, self._link, state, mirrors)

        async def read(each: TopicPartition) -> MirrorLog:
            (stable, end), stored = ends[each], state.point_of(partitions[each])
            point, tail = plans.point_to_keep(stored, partitions[each], each.partition), Tail(end)
            # Kafka's batches are all copied as compacted ones, and its restore points ignore transactions.
            kept = end
            if point is not None and not self._keep_all and not (stored and stored.is_from_kafka):
                kept = await _first_lost(logs, each, point.end_offset, end)
                tail = await find_tail(logs, each, kept, end, stable_offset=min(point.stable_offset, kept))
            return MirrorLog(each, stable, end, checkpoints[each], point, kept, tail)

        async with aclosing(LogReader(self._client, on_progress=self._on_progress)) as logs:
            found = await for_each(self._client, partitions, read)
        planned = {each: plan_promotion(log) for each, log in found.items()}
        times_ms = [stored.point.time_ms for stored in map(state.point_of, mirrors) if stored is not None]
        self._report.point_time_ms = min(times_ms, default=None)
        self._report.partitions = [each.change for each in planned.values()]
        self._report.add(each for plan in planned.values() for each in plan.findings)
        self._report.add(codes.RETENTION_HELD(topic=it.name) for it in mirrors if it.deletion_hold.cause)
        self._report.add(await exposure_of_tails(self._client, planned))
        return planned

    async def check_groups(self, mirrors: Sequence[TopicInfo], state: LinkState) -> None:
        """Raise MirrorOperationError if a switchover could not give some group its offsets."""
        await self._move_groups(mirrors, state, dry_run=True)

    async def _move_groups(self, mirrors: Sequence[TopicInfo], state: LinkState, *, dry_run: bool) -> None:
        """Give the groups their offsets in the source, or with `dry_run` only check that this is possible."""
        stored = [with_pieces(each.point, state.pieces) for each in map(state.point_of, mirrors) if each]
        points = stored if self.source_groups is None else [self.source_groups]
        await self._set_groups(points, mirrors, self._report, dry_run=dry_run)

    async def _remember(self, promoting: Sequence[TopicInfo], state: LinkState) -> None:
        """Store the offsets that are about to be cut, so that a repeated run also continues above them, and
        the groups that are ahead, so that it and the status still name them.
        """
        ends = {each.topic_partition: each.end_offset for each in self._report.partitions}
        ahead = [each for each in self._report.details if each.kind is codes.GROUP_AHEAD]
        records: dict[str, Message] = {}
        for topic in promoting:
            used = state.used_offsets(topic, [ends[each] for each in partitions_in([topic])])
            if used != state.used_offsets(topic):
                records[USED + topic.name] = used
            own = to_stored(each for each in ahead if each.topic == topic.name)
            if (own or topic.name in state.ahead) and (point := state.point_of(topic)) is not None:
                records[AHEAD + topic.name] = StoredComparison(time_ms=point.asked_ms, findings=own)
        if records:
            await store(self._client, self._link, records)

    async def apply_deletions(self, promoting: Sequence[TopicInfo], points: Iterable[RestorePoint]) -> None:
        """Make the mirrors start where the source did at `points`. `_close_logs` does this for a failover."""
        partitions = partitions_in(promoting)
        starts = {
            each: offsets.log_start_offset
            for point in points
            for each, offsets in partitions_of(point)
            if offsets.log_start_offset and each in partitions
        }

        async def delete(appends: MirrorAppends, each: TopicPartition) -> None:
            topic = partitions[each]
            with closing(await appends.open(each, topic.topic_id, topic.mirror.version)) as appender:
                await self._delete_below(appender, each, starts[each])

        async with aclosing(MirrorAppends(self._client)) as appends:
            await for_each(self._client, starts, partial(delete, appends))

    async def _delete_below(self, appender: Appender, partition: TopicPartition, offset: int) -> None:
        # The link may have been stopped before it passed on the source's deletions.
        appender.set_limits(log_start_offset=offset)
        if not await reaches_log_start(self._client, appender, offset):
            topic, number = partition
            self._report.add([codes.DELETION_FAILED(topic=topic, partition=number, offset=offset)])

    async def _close_logs(self, cut: Sequence[TopicInfo], skip: int) -> dict[TopicPartition, int]:
        """Abort the open transactions in the just-truncated topics `cut`, and return the final log end
        offsets.

        Each log also skips offsets, to avoid reusing those that the source gave to uncopied records.
        """
        partitions = partitions_in(cut)
        branches = {
            (topic.name, each.partition): each.offset for topic in cut for each in topic.mirror.branches
        }
        state = await _final_state(self._client, self._link)
        used = {topic.name: state.used_offsets(topic).ends for topic in cut}

        async def close(appends: MirrorAppends, each: TopicPartition) -> int:
            topic = partitions[each]
            with closing(await appends.open(each, topic.topic_id, topic.mirror.version)) as appender:
                if lost := range(appender.end_offset, branches[each]):
                    self._report.add(
                        [codes.CUT_COMPACTED(topic=each.topic, partition=each.partition, offsets=lost)]
                    )
                if appender.stored.last_stable_offset < appender.end_offset:
                    await appender.abort_open_transactions()
                if point := point_of_partition(state.point_of(topic), topic, each.partition):
                    await self._delete_below(appender, each, point.log_start_offset)
                appender.skip_to(
                    plans.first_new_offset(branches[each], used[each.topic][each.partition], skip)
                )
                return (await appender.flush()).end_offset

        async with aclosing(MirrorAppends(self._client)) as appends:
            return await for_each(self._client, partitions, partial(close, appends))


async def _final_state(client: Client, link: str) -> LinkState:
    """Read a mirror link's state topic, after fencing the link's producer and ending its open transaction, so
    that the result includes the link's last write.
    """
    try:
        async with state_writer(client, link):
            return await read_state(client, link)
    except UnknownTopicError:
        return LinkState()


async def _first_lost(logs: LogReader, partition: TopicPartition, point_offset: int, end_offset: int) -> int:
    """Return the offset at which a failover truncates a partition: the start of the first commit marker or
    compacted batch that extends past `point_offset`, or else the log end.

    `point_offset` is the partition's end offset in the restore point, up to which all partitions are known to
    be consistent.
    """
    # A later marker could commit a transaction that other partitions have not received. A compacted batch
    # could hold records of such a transaction, which an abort marker would no longer undo.
    # No batch spans `point_offset`: `is_complete` rejects a point that the source's compaction has passed.
    async with aclosing(logs.frames(partition, point_offset, end_offset)) as frames:
        async for header, _ in frames:
            if is_commit_marker(header) or header.leader_flags & COMPACTED:
                return header.base_offset
    return end_offset
