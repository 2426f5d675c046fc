"""The switchover and the drill of a link whose source is Kafka. Neither changes anything in Kafka."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from typing import Final

from streamkeep.client import Client
from streamkeep.mirror.catalog import topics_of_link
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.diverged import LogReader
from streamkeep.mirror.kafka.source import KafkaSource
from streamkeep.mirror.matching import Matcher
from streamkeep.mirror.operations import comparison, plans
from streamkeep.mirror.operations.drill import DrillReport
from streamkeep.mirror.operations.failover import Promotion
from streamkeep.mirror.operations.losses import (
    left_out_warnings,
    missing_topic_warnings,
    optional_topic_warnings,
)
from streamkeep.mirror.operations.plans import MirrorOperationError, Report, listed
from streamkeep.mirror.operations.readiness import check_inactive, check_not_paused, leftover_group_warnings
from streamkeep.mirror.operations.retention import is_compacted, retention_losses
from streamkeep.mirror.operations.steps import (
    LINK_ADVICE,
    Progress,
    StoredPoints,
    for_each,
    namesakes,
    silently,
    stored_state,
)
from streamkeep.mirror.operations.switchover import CATCH_UP_S, MAX_LAG_S, resume_copying
from streamkeep.mirror.planning import setting_changes, uncopied_offsets
from streamkeep.mirror.points import first_offsets, partitions_of
from streamkeep.mirror.source import SourcePartition, SourceTopic
from streamkeep.mirror.state import LinkState
from streamkeep.topic_partition import TopicPartition
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

QUIET_S: Final = 10.0
"""How long Kafka must stay unchanged before a switchover, since its topics cannot be closed to writers."""

_COPY_AGAIN: Final = "Delete those mirror topics, so that the link copies them again."
_RAISE_RETENTION: Final = (
    "Retention would delete records that Kafka still has. Raise that limit in Kafka, from where the link "
    "copies it, and lower it here after the switchover if you wish."
)


async def switchover_from_kafka(
    config: LinkConfig,
    source: KafkaSource,
    destination: Client,
    *,
    topics: Collection[str] = (),
    dry_run: bool = False,
    progress: Progress = silently,
) -> Report:
    """Make the mirrors (default: all) of a Kafka cluster's topics writable. There is no way back.

    Kafka cannot be made read-only, so stop its producers and consumers first. Raises MirrorOperationError if
    a group has members or cannot be read, if an end offset or a committed offset changes within 10 s, if a
    compacted topic differs from its mirror, or if retention would delete records that Kafka has.
    """
    mirrors, report = await _plan(config, source, destination, topics)
    if not mirrors:
        return report
    promotion = Promotion(destination, config.name, report, keep_all=True, is_exact=True)
    progress(f"checking that the Kafka topics stay unchanged for {QUIET_S:g} s")
    point = await _final_point(source, mirrors)
    quiet_until_s, first = destination.clock.monotonic() + QUIET_S, plans.positions_of(point, config)
    report.warnings += await _group_warnings(config, source, destination, mirrors, point)

    async def check_unchanged() -> RestorePoint:
        latest = await _final_point(source, mirrors)
        plans.check_unchanged(first, plans.positions_of(latest, config))
        return latest

    if not dry_run:
        mirrors = await resume_copying(destination, mirrors)
    state = await _wait_for_positions(config, destination, mirrors, first, check_unchanged)
    mirrors = list((await namesakes(destination, mirrors)).values())
    report.warnings += await _check_complete(source, destination, mirrors, point, state)
    await destination.clock.sleep(max(0, quiet_until_s - destination.clock.monotonic()))
    latest = await check_unchanged()
    if dry_run:
        await promotion.plan(mirrors)
        return report
    progress("making the destination's topics writable")
    await _promote(promotion, destination, mirrors, state, latest, check_unchanged=check_unchanged)
    return report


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


async def _plan(
    config: LinkConfig, source: KafkaSource, destination: Client, topics: Collection[str]
) -> tuple[list[TopicInfo], Report]:
    """Return the mirrors that the switchover must make writable, and its report.

    An empty `topics` selects all topics. In that case, a Kafka topic without a mirror raises
    MirrorOperationError.
    """
    selected = plans.select_topics(config.name, await topics_of_link(destination, config.name), topics)
    mirrors, report = plans.plan_failover(selected)
    plans.check_not_cut(mirrors)
    check_not_paused(mirrors, await stored_state(destination, config.name))
    report.warnings += await _late_writes(source, [each for each in selected if each not in mirrors])
    if mirrors and not topics:
        described = (await source.describe()).topics
        others = described.keys() - {each.name for each in selected}
        report.warnings += optional_topic_warnings(filter(config.is_optional, others))
        if uncopied := [each for each in others if not config.is_optional(each)]:
            _check_readable([described[each] for each in uncopied])
            raise MirrorOperationError(f"mirroring has not copied {listed(uncopied)}", advice=LINK_ADVICE)
        report.warnings += missing_topic_warnings(config, described)
    return mirrors, report


async def _late_writes(source: KafkaSource, promoted: Sequence[TopicInfo]) -> list[str]:
    """Return a warning if Kafka has records that these topics, which are writable already, never got."""
    described = (await source.describe()).topics if promoted else {}
    ids = {(each.name, each.mirror.peer_topic_id) for each in promoted}
    topics = [each for each in described.values() if (each.name, each.topic_id) in ids and not each.problem]
    points = (await source.take_point(topics)).topics if topics else ()
    by_name = {each.name: each for each in promoted}
    grown = [each.topic for each in points if uncopied_offsets(each, by_name[each.topic])]
    return (
        [f"Kafka has records of {listed(grown)} that were never copied; move their producers"]
        if grown
        else []
    )


def _check_readable(topics: Collection[SourceTopic]) -> None:
    if unread := [f"{each.name} ({each.problem})" for each in topics if each.problem]:
        raise MirrorOperationError(
            f"these topics cannot be read: {listed(unread)}",
            advice="Repair that in Kafka, or exclude them in the link file.",
        )


def _unread_groups(point: RestorePoint) -> str:
    unread = [f"{group} ({why})" for group, why in point.unread_groups.items()]
    return f"the offsets of these groups cannot be read: {listed(unread)}" if unread else ""


async def _group_warnings(
    config: LinkConfig,
    source: KafkaSource,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    point: RestorePoint,
) -> list[str]:
    """Return a warning for each reason why the link may not have every group's position."""
    warnings = await leftover_group_warnings(config, point, destination, mirrors)
    if shared := await source.share_groups():
        warnings.append(
            f"the positions of Kafka's share groups are not copied, and nothing checks that they have "
            f"stopped: {listed(shared)}"
        )
    if not await source.sees_all_groups():
        warnings.append(
            "groups that the link may not describe are neither copied nor checked, because Kafka lists "
            "them only to a principal with Describe on the cluster"
        )
    return warnings


async def _final_point(source: KafkaSource, mirrors: Sequence[TopicInfo]) -> RestorePoint:
    """Return the end offsets and group offsets of the mirrors' Kafka topics. Raises MirrorOperationError if
    any of them is unknown, or if a group has members.
    """
    described, names = (await source.describe()).topics, {each.name for each in mirrors}
    if gone := names - described.keys():
        raise MirrorOperationError(
            f"Kafka no longer has {listed(gone)}",
            advice="Use --topic to select only topics that still exist, or use a failover.",
        )
    for mirror in mirrors:
        if described[mirror.name].topic_id != mirror.mirror.peer_topic_id:
            raise plans.other_topic_error(mirror.name)
    _check_readable([described[each] for each in names])
    point = await source.take_point([described[each] for each in sorted(names)])
    if unread := _unread_groups(point):
        raise MirrorOperationError(unread, advice="Repair that in Kafka, or list them in `exclude_groups`.")
    if groups := [each.group for each in point.groups]:
        check_inactive(await source.active_groups(groups))
    return point


async def _wait_for_positions(
    config: LinkConfig,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    wanted: Mapping[str, plans.Positions],
    check_unchanged: Callable[[], Awaitable[RestorePoint]],
) -> LinkState:
    """Wait until the link has stored exactly the offsets in `wanted`, and return its state."""

    def is_behind(mirror: TopicInfo) -> bool:
        point = stored.state.point_of(mirror)
        return point is None or plans.positions_of(point.point, config)[mirror.name] != wanted[mirror.name]

    async with StoredPoints(destination, config.name) as stored:
        try:
            await stored.wait(mirrors, is_behind, QUIET_S)
        except MirrorOperationError:
            await check_unchanged()  # A link that follows active clients is not to blame.
            await stored.wait(mirrors, is_behind, CATCH_UP_S)
    return stored.state


async def _check_complete(
    source: KafkaSource,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    point: RestorePoint,
    state: LinkState,
) -> list[str]:
    """Raise MirrorOperationError unless the mirrors have, and would keep, what Kafka has. Returns
    warnings.
    """
    losses = await retention_losses(destination, mirrors, [point])
    if losses.refusals:
        raise MirrorOperationError(listed(losses.refusals), advice=_RAISE_RETENTION)
    # Kafka does not tell whether it has dropped a tombstone before the link read it.
    compacted = [each for each in mirrors if is_compacted(each)]
    differences = await _differences(source, destination, compacted, point)
    if differences := differences or await _replaced_records(source, destination, mirrors, point):
        raise MirrorOperationError(listed(differences), advice=_COPY_AGAIN)
    return [*losses.warnings, *left_out_warnings(state, mirrors)]


async def _replaced_records(
    source: KafkaSource, destination: Client, mirrors: Sequence[TopicInfo], point: RestorePoint
) -> list[str]:
    """Return a message for each partition whose last record is not the one that Kafka has at its offset."""
    partitions, offsets = plans.partitions_in(mirrors), dict(partitions_of(point))

    async def replaced(each: TopicPartition) -> int | None:
        peer = partitions[each].mirror
        matcher = Matcher(source, logs, SourcePartition(each, peer.peer_topic_id, peer.peer_cluster_id))
        return await matcher.replaced_record(offsets[each].log_start_offset, offsets[each].end_offset)

    async with aclosing(LogReader(destination)) as logs:
        found = await for_each(destination, partitions, replaced)
    return [f"{each} differs from Kafka at offset {at}" for each, at in found.items() if at is not None]


async def _differences(
    source: KafkaSource,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    point: RestorePoint,
) -> list[str]:
    """Return a message for each partition whose committed records up to `point` differ from Kafka's."""
    partitions, found = plans.partitions_in(mirrors), []
    if not partitions:
        return []
    async with aclosing(source.comparer(destination)) as comparer:
        for each, offsets in partitions_of(point):
            if each in partitions:
                start = await source.log_start_of(each)
                start = max(start, first_offsets(partitions[each]).get(each.partition, 0))
                difference = await comparer.first_difference(
                    each, range(start, offsets.stable_offset), is_compacted=is_compacted(partitions[each])
                )
                found += [f"{each} differs from Kafka: {difference}"] if difference else []
    return found


async def drill_from_kafka(
    config: LinkConfig,
    source: KafkaSource,
    destination: Client,
    *,
    topics: Collection[str] = (),
    progress: Progress = silently,
) -> DrillReport:
    """Compare a running link's mirrors (default: all) with Kafka: their settings, every committed record and
    the groups' offsets. Kafka's clients may be running.
    """
    report = DrillReport()
    progress("comparing the two clusters")
    pairs = await _matching_topics(config, source, destination, topics, report)
    if not pairs:
        return report
    mirrors, began_s = [mirror for _, mirror in pairs], destination.clock.monotonic()
    point = await source.take_point([original for original, _ in pairs])
    ends = {each: offsets.stable_offset for each, offsets in partitions_of(point)}
    async with StoredPoints(destination, config.name) as stored:
        try:
            await stored.wait_for_ends(ends, mirrors, MAX_LAG_S)
        except MirrorOperationError as error:
            report.findings.append(error.message)
            return report
        report.lag_ms = round((destination.clock.monotonic() - began_s) * 1_000)
    findings, warnings = await comparison.group_problems(config, source, destination, [it for it, _ in pairs])
    report.findings += findings
    report.warnings += [*warnings, *left_out_warnings(stored.state, mirrors)]
    losses = await retention_losses(destination, mirrors, [point])
    report.findings += filter(None, [_unread_groups(point), *losses.refusals])
    report.findings += await _differences(source, destination, mirrors, point)
    report.warnings += losses.warnings + await _group_warnings(config, source, destination, mirrors, point)
    report.compared_partitions = len(ends)
    return report


async def _matching_topics(
    config: LinkConfig, source: KafkaSource, destination: Client, wanted: Collection[str], report: DrillReport
) -> list[tuple[SourceTopic, TopicInfo]]:
    """Add the topics that are not mirrored properly to `report`, and return the others with their mirrors."""
    originals, mirrors = (await source.describe()).topics, await topics_of_link(destination, config.name)
    names = originals.keys() | mirrors.keys() | config.named_topics
    left_out = set(filter(config.is_optional, names.difference(mirrors, wanted)))
    report.warnings += optional_topic_warnings(left_out)
    names -= left_out
    if unknown := set(wanted) - names:
        raise MirrorOperationError(f"link {config.name} does not mirror {listed(unknown)}")
    if not names:
        report.findings.append(f"link {config.name} selects no topic")
    pairs = []
    for name in sorted(set(wanted) or names):
        original, mirror = originals.get(name), mirrors.get(name)
        if problem := _topic_problem(original, mirror):
            report.findings.append(f"topic {name} {problem}")
        elif original is not None and mirror is not None:
            pairs.append((original, mirror))
            changed, unset = setting_changes(original, mirror)
            if changed or unset:
                report.findings.append(f"topic {name} and its mirror differ in {listed([*changed, *unset])}")
            if unmapped := original.unmapped_settings:
                report.warnings.append(f"these configs of topic {name} are not copied: {listed(unmapped)}")
    return pairs


def _topic_problem(original: SourceTopic | None, mirror: TopicInfo | None) -> str:
    if original is None or original.problem:
        return (
            f"cannot be read: {original.problem if original else 'Kafka does not have it, or ACLs hide it'}"
        )
    if mirror is None:
        return "has no mirror in the destination cluster"
    if mirror.mirror.state != TOPIC_MIRROR:
        return "is no longer a mirror in the destination cluster"
    if mirror.mirror.peer_topic_id != original.topic_id:
        return "was deleted and created again in Kafka"
    if original.partitions != len(mirror.partitions):
        return f"has {original.partitions} partitions, but its mirror has {len(mirror.partitions)}"
    return ""
