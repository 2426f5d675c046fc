"""The switchover and the drill of a link whose source is Kafka. Neither changes anything in Kafka."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import for_each, topics_of_link
from streamkeep.mirror.comparison.matching import Matcher
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.logs.diverged import LogReader
from streamkeep.mirror.operations import plans
from streamkeep.mirror.operations.drill import DrillReport, judge_drill
from streamkeep.mirror.operations.failover import Promotion
from streamkeep.mirror.operations.plans import MirrorOperationError, Report, refuse
from streamkeep.mirror.operations.retention import retention_losses
from streamkeep.mirror.operations.steps import Progress, StoredPoints, silently
from streamkeep.mirror.operations.survey import Survey
from streamkeep.mirror.operations.switchover import CATCH_UP_S, resume_copying
from streamkeep.mirror.planning import is_compacted, settings_in
from streamkeep.mirror.progress.points import first_offsets, partitions_in, partitions_of
from streamkeep.mirror.progress.state import LinkState
from streamkeep.mirror.sources.kafka.source import KafkaSource
from streamkeep.mirror.sources.source import SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

QUIET_S: Final = 10.0
"""How long Kafka must stay unchanged before a switchover, since its topics cannot be closed to writers."""


async def switchover_from_kafka(
    config: LinkConfig,
    source: KafkaSource,
    destination: Client,
    *,
    topics: Collection[str] = (),
    keep_ahead: bool = False,
    dry_run: bool = False,
    progress: Progress = silently,
) -> Report:
    """Make the mirrors (default: all) of a Kafka cluster's topics writable. There is no way back.

    Kafka cannot be made read-only, so stop its producers and consumers first. Raises MirrorOperationError if
    a group has members or cannot be read, if an end offset or a committed offset changes within 10 s, if a
    compacted topic differs from its mirror, or if retention would delete records that Kafka has.
    """
    selected = plans.select_topics(config.name, await topics_of_link(destination, config.name), topics)
    mirrors, report = plans.plan_failover(selected)
    plans.check_not_cut(mirrors)
    async with StoredPoints(destination, config.name) as stored:
        survey = Survey(config, source, destination, stored, topics)
        # What rules out the switchover whatever the link does next need not be waited for.
        found = await survey.run(final=RestorePoint(), settled=codes.FOLLOWED | codes.SETTLED_BY_A_MOVE)
        if not mirrors:
            report.add(found)
            return report
        plans.judge_switchover(found, (), ())
        if not dry_run:
            await resume_copying(destination, mirrors)
        promotion = Promotion(
            destination, config.name, report, keep_all=True, is_exact=True, keep_ahead=keep_ahead or dry_run
        )
        await _move(survey, source, promotion, report, dry_run=dry_run, progress=progress)
    return report


async def _move(
    survey: Survey,
    source: KafkaSource,
    promotion: Promotion,
    report: Report,
    *,
    dry_run: bool,
    progress: Progress,
) -> None:
    config, destination, state = survey.config, survey.destination, survey.stored.state
    progress(f"checking that the Kafka topics stay unchanged for {QUIET_S:g} s")
    mirrors = [each for each in survey.mirrors if each.name in report.topics]
    point = await _final_point(source, mirrors)
    quiet_until_s, first = destination.clock.monotonic() + QUIET_S, plans.positions_of(point, config)

    async def check_unchanged() -> RestorePoint:
        latest = await _final_point(source, mirrors)
        plans.check_unchanged(first, plans.positions_of(latest, config))
        return latest

    await _wait_for_positions(config, survey.stored, mirrors, first, check_unchanged)
    # Kafka does not tell whether it has dropped a tombstone before the link read it.
    compacted = [each for each in mirrors if is_compacted(settings_in(each))]
    found = await _differences(source, destination, compacted, point)
    found = found or await _replaced_records(source, destination, mirrors, point)
    await destination.clock.sleep(max(0, quiet_until_s - destination.clock.monotonic()))
    latest = await check_unchanged()
    found += await survey.run(final=latest, settled=codes.SETTLED_BY_A_MOVE)
    found += await _of_kafka(source, survey)
    report.add(plans.judge_switchover(found, [each.name for each in survey.mirrors], report.topics))
    if dry_run:
        await promotion.plan(survey.mirrors)
        return
    progress("making the destination's topics writable")
    await _promote(promotion, destination, survey.mirrors, state, latest, check_unchanged=check_unchanged)


async def _promote(
    promotion: Promotion,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    state: LinkState,
    point: RestorePoint,
    *,
    check_unchanged: Callable[[], Awaitable[RestorePoint]],
) -> None:
    """Make the mirrors writable, or resume copying if a last check refuses that."""
    await promotion.check_groups(mirrors, state)
    promoting = await promotion.stop_copying(mirrors)
    try:
        await promotion.apply_deletions(promoting, [point])
        changes = await promotion.prepare(promoting, state, TOPIC_WRITABLE)
        await check_unchanged()
    except MirrorOperationError:
        await resume_copying(destination, promoting)
        raise
    await promotion.finish(promoting, changes)


async def _of_kafka(source: KafkaSource, survey: Survey) -> list[Finding]:
    """Return what only a Kafka source can lose: records to retention, and groups that the link cannot see."""
    found = await retention_losses(survey.destination, survey.mirrors, [survey.point])
    found += [codes.SHARE_GROUPS(group=each) for each in await source.share_groups()]
    return found if await source.sees_all_groups() else [*found, codes.GROUPS_UNLISTED()]


async def _final_point(source: KafkaSource, mirrors: Sequence[TopicInfo]) -> RestorePoint:
    """Return the end offsets and group offsets of the mirrors' Kafka topics. Raises MirrorOperationError if a
    group has members or cannot be read. A topic that is gone is left out, and so counts as changed.
    """
    described, ids = (await source.describe()).topics, {(it.name, it.mirror.peer_topic_id) for it in mirrors}
    point = await source.take_point(
        [each for each in described.values() if (each.name, each.topic_id) in ids]
    )
    refuse(codes.GROUP_UNREAD(group=name, why=why) for name, why in sorted(point.unread_groups.items()))
    if groups := [each.group for each in point.groups]:
        plans.check_inactive(await source.active_groups(groups))
    return point


async def _wait_for_positions(
    config: LinkConfig,
    stored: StoredPoints,
    mirrors: Sequence[TopicInfo],
    wanted: Mapping[str, plans.Positions],
    check_unchanged: Callable[[], Awaitable[RestorePoint]],
) -> None:
    """Wait until the link has stored exactly the offsets in `wanted`."""

    def is_behind(mirror: TopicInfo) -> bool:
        point = stored.state.point_of(mirror)
        return point is None or plans.positions_of(point.point, config)[mirror.name] != wanted.get(
            mirror.name
        )

    try:
        await stored.wait(mirrors, is_behind, QUIET_S)
    except MirrorOperationError:
        await check_unchanged()  # A link that follows active clients is not to blame.
        await stored.wait(mirrors, is_behind, CATCH_UP_S)


async def _replaced_records(
    source: KafkaSource, destination: Client, mirrors: Sequence[TopicInfo], point: RestorePoint
) -> list[Finding]:
    """Return each partition whose last record is not the one that Kafka has at its offset."""
    partitions, offsets = partitions_in(mirrors), dict(partitions_of(point))

    async def replaced(each: TopicPartition) -> int | None:
        peer = partitions[each].mirror
        matcher = Matcher(source, logs, SourcePartition(each, peer.peer_topic_id, peer.peer_cluster_id))
        return await matcher.replaced_record(offsets[each].log_start_offset, offsets[each].end_offset)

    async with aclosing(LogReader(destination)) as logs:
        found = await for_each(destination, partitions, replaced)
    return [
        codes.RECORDS_DIFFER(topic=topic, partition=number, offsets=range(at, at + 1), how=f" at offset {at}")
        for (topic, number), at in found.items()
        if at is not None
    ]


async def _differences(
    source: KafkaSource,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    point: RestorePoint,
    on_progress: OnProgress = ignore_progress,
) -> list[Finding]:
    """Return each partition whose committed records up to `point` differ from Kafka's."""
    partitions, found = partitions_in(mirrors), []
    if not partitions:
        return []
    spans = {
        at: range(it.log_start_offset, it.stable_offset)
        for at, it in partitions_of(point)
        if at in partitions
    }
    done, total = 0, sum(map(len, spans.values()))

    def reached(offset: int) -> None:
        on_progress(done + offset - span.start, total)

    async with aclosing(source.comparer(destination)) as comparer:
        for each, span in spans.items():
            start = max(
                await source.log_start_of(each), first_offsets(partitions[each]).get(each.partition, 0)
            )
            difference = await comparer.first_difference(
                each,
                range(start, span.stop),
                is_compacted=is_compacted(settings_in(partitions[each])),
                reached=reached,
            )
            done += len(span)
            if difference:
                topic, number = each
                found.append(codes.RECORDS_DIFFER(topic=topic, partition=number, how=f": {difference}"))
    return found


async def drill_from_kafka(
    config: LinkConfig,
    source: KafkaSource,
    destination: Client,
    *,
    topics: Collection[str] = (),
    progress: Progress = silently,
    on_progress: OnProgress = ignore_progress,
) -> DrillReport:
    """Compare a running link's mirrors (default: all) with Kafka: their settings, every committed record and
    the groups' offsets. Kafka's clients may be running.
    """
    report = DrillReport()
    progress("comparing the two clusters")
    async with StoredPoints(destination, config.name) as stored:
        survey = Survey(config, source, destination, stored, topics)
        report.add(judge_drill(config, await survey.run()))
    if survey.lag_ms is not None:
        report.add(await _of_kafka(source, survey))
        report.add(await _differences(source, destination, survey.mirrors, survey.point, on_progress))
        report.lag_ms, report.compared_partitions = survey.lag_ms, len(dict(partitions_of(survey.point)))
    return report
