"""Switchover: makes a link's mirror topics writable in place of their source topics without losing a record,
or cancels such a move.

    source:       writable --> frozen ---------------------------------------------> mirror
    destination:  mirror ------------ catches up with source ---> promoting --> writable

A frozen topic is closed to writes, and a promoting topic is about to become writable.

The two sides must never be writable together, even if a switchover races with its cancellation. Before either
command makes one cluster's topics writable, it therefore increments the version of the mirror state of the
other cluster's topics. The racing command expects the old version, and so it fails.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import aclosing, asynccontextmanager
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import describe_topics, offsets_of, topics_of_link
from streamkeep.mirror.comparison.records import last_batch_differences
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.operations import plans
from streamkeep.mirror.operations.failback import Demotion, with_new_plans
from streamkeep.mirror.operations.failover import Promotion
from streamkeep.mirror.operations.plans import MirrorOperationError, Report, change_to
from streamkeep.mirror.operations.steps import (
    Progress,
    StoredPoints,
    apply,
    check_may_change,
    end_transactions,
    freeze,
    namesakes,
    open_transactions,
    silently,
)
from streamkeep.mirror.operations.survey import Survey, unselected_groups
from streamkeep.mirror.progress.points import group_names, partitions_in, selected_groups
from streamkeep.mirror.sources.cluster import WHOLE_QUEUE_BYTES, ClusterSource, source_topic
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.findings import Severity, messages
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

CATCH_UP_S: Final = 30.0
"""How long the link may take to copy the last records after the source's topics have stopped accepting
writes.
"""


async def switchover(
    config: LinkConfig,
    source: Client,
    destination: Client,
    *,
    topics: Collection[str] = (),
    keep_ahead: bool = False,
    dry_run: bool = False,
    progress: Progress = silently,
) -> Report:
    """Make the destination's copies of `topics` (default: all) writable, and the source's topics mirrors.

    The mirror link must be running, and the groups that read the topics must have no members in the source.
    Raises MirrorOperationError if that is not so, and then leaves the source writable.
    """
    report = Report()

    async def attempt() -> None:
        selected = plans.select_topics(config.name, await topics_of_link(destination, config.name), topics)
        names = {each.name for each in selected}
        old = await describe_topics(
            source, lambda each: each.name in names or config.selects_topic(each.name)
        )
        moving = plans.plan_switchover(old, selected)
        report.topics = sorted({*report.topics, *(each.name for each in moving)})
        report.unchanged_topics = sorted(names.difference(report.topics))
        mirrors = [each for each in moving if each.mirror.state != TOPIC_WRITABLE]
        reading = ClusterSource(source, config, queue_bytes=WHOLE_QUEUE_BYTES)
        async with aclosing(reading), StoredPoints(destination, config.name) as stored:
            survey = Survey(config, reading, destination, stored, topics)
            if mirrors:
                move = _Move(survey, source, report, progress, keep_ahead=keep_ahead or dry_run)
                await move.run([old[each.name] for each in mirrors], mirrors, dry_run=dry_run)
            elif report.topics:  # An interrupted switchover must be finished in any case.
                report.add(codes.rated(await survey.left_behind(), Severity.WARNING, codes.WITHOUT_MIRROR))
            else:
                plans.refuse(await survey.left_behind())
        if promoted := [each for each in moving if not dry_run or each not in mirrors]:
            await _demote(config, source, destination, promoted, report, dry_run=dry_run, progress=progress)

    await with_new_plans(source, attempt)
    return report


async def _demote(
    config: LinkConfig,
    source: Client,
    destination: Client,
    moved: Sequence[TopicInfo],
    report: Report,
    *,
    dry_run: bool,
    progress: Progress,
) -> None:
    """Turn the source's copies of the `moved` topics into mirrors, and add any warnings to `report`."""
    old, new = await namesakes(source, moved), await namesakes(destination, moved)
    pairs = [(old[each.name], new[each.name]) for each in moved]
    for pair in pairs:
        plans.check_promoted(*pair)
    demoted = Report()  # The demotion would overwrite the promotion's results.
    try:
        await Demotion(config, source, destination, pairs, demoted, progress=progress).run(dry_run=dry_run)
    finally:
        report.add(demoted.details)


class _Move:
    """The main part of a switchover: closes the source's topics to producers, and makes their mirrors
    writable once every record has been copied.
    """

    def __init__(
        self, survey: Survey, source: Client, report: Report, progress: Progress, *, keep_ahead: bool
    ) -> None:
        self._survey = survey
        self._config = survey.config
        self._source = source
        self._destination = survey.destination
        self._report = report
        self._progress = progress
        self._promotion = Promotion(
            survey.destination,
            survey.config.name,
            report,
            keep_all=True,
            is_exact=True,
            keep_ahead=keep_ahead,
        )

    async def run(self, old: Sequence[TopicInfo], mirrors: Sequence[TopicInfo], *, dry_run: bool) -> None:
        stored = self._survey.stored
        if not dry_run:
            mirrors = await resume_copying(self._destination, mirrors)
        if dry_run or any(each.mirror.state == TOPIC_WRITABLE for each in old):
            await self._check_ready(old, mirrors)
        if dry_run:
            self._report.add(await open_transactions(self._source, old))
            await self._promotion.plan(mirrors)
            return
        for text in messages(each for each in self._report.details if each.kind is codes.QUEUE_PARTIAL):
            self._progress(f"warning: {text}")
        self._progress("freezing the source's topics")
        began_s = self._source.clock.monotonic()
        frozen = await freeze(self._source, old, self._config.name, self._destination)
        async with self._cancelling_on_refusal(frozen):
            await self._wait_for_last_records(frozen, mirrors)
        self._progress("making the destination's topics writable")
        # The link may have added or truncated partitions since the mirrors were described.
        promoting = await self._promotion.stop_copying(
            list((await namesakes(self._destination, mirrors)).values())
        )
        plans.check_complete(frozen, promoting, stored.state)
        async with self._cancelling_on_refusal(frozen):
            points = [each.point for each in map(stored.state.point_of, promoting) if each is not None]
            await self._promotion.apply_deletions(promoting, points)
            changes = await self._promotion.prepare(promoting, stored.state, TOPIC_WRITABLE)
        await apply(self._source, frozen, [change_to(TOPIC_FROZEN, each) for each in frozen])
        await self._promotion.finish(promoting, changes)
        self._report.pause_ms = round((self._source.clock.monotonic() - began_s) * 1_000)

    @asynccontextmanager
    async def _cancelling_on_refusal(self, frozen: Sequence[TopicInfo]) -> AsyncIterator[None]:
        """Make the source writable again if the block finds that the switchover cannot go on."""
        try:
            yield
        except (MirrorOperationError, AuthorizationFailedError) as error:
            names = [each.name for each in frozen]
            await cancel_switchover(self._config, self._source, self._destination, topics=names)
            cancelled = type(error)(
                f"{error.message}; the switchover was cancelled, and the source is writable again",
                advice=error.advice,
            )
            if isinstance(cancelled, MirrorOperationError) and isinstance(error, MirrorOperationError):
                cancelled.details = error.details
            raise cancelled from error

    async def _check_ready(self, old: Sequence[TopicInfo], mirrors: Sequence[TopicInfo]) -> None:
        """Make every check that could refuse the switchover later, before anything is changed."""
        self._progress("checking that the link is up to date")
        await check_may_change(self._source, old, self._config.name)
        await check_may_change(self._destination, mirrors, self._config.name)
        self._promotion.source_groups = await self._final_groups(old)
        await self._compare(old, final=None)
        await self._promotion.check_groups(self._survey.mirrors, self._survey.stored.state)

    async def _wait_for_last_records(self, frozen: Sequence[TopicInfo], mirrors: Sequence[TopicInfo]) -> None:
        self._report.add(await end_transactions(self._source, frozen, self._progress))
        by_name, stored = {each.name: each for each in frozen}, self._survey.stored

        def is_behind(mirror: TopicInfo) -> bool:
            return not plans.has_ended_since(stored.state.point_of(mirror), by_name[mirror.name])

        await stored.wait(mirrors, is_behind, CATCH_UP_S)
        self._promotion.source_groups = final = await self._final_groups(frozen)
        await self._compare(frozen, final=final)

    async def _compare(self, old: Sequence[TopicInfo], *, final: RestorePoint | None) -> None:
        """Report how the clusters differ, or raise MirrorOperationError if the move would lose something."""
        survey = self._survey
        found = await survey.run(final=final, settled=codes.SETTLED_BY_A_MOVE)
        found += await last_batch_differences(
            survey.source, self._destination, survey.mirrors, survey.stored.state
        )
        found += await unselected_groups(self._config, self._source, old)
        compared, moving = ([each.name for each in side] for side in (survey.mirrors, old))
        self._report.add(plans.judge_switchover(found, compared, moving))

    async def _final_groups(self, topics: Sequence[TopicInfo]) -> RestorePoint:
        """Return a restore point of the source. Raises MirrorOperationError if a group has members."""
        source, described = self._survey.source, [source_topic(each) for each in topics]
        names = _possible_readers(selected_groups(self._config, self._survey.point))
        # A consumer's last commit precedes its leaving, so only a point after the check is final.
        plans.check_inactive(await source.active_groups(names))
        for _ in range(2):
            point = selected_groups(self._config, await source.take_point(described))
            if not (new := _possible_readers(point) - names):
                break
            plans.check_inactive(await source.active_groups(new))
            names |= new
        return point


def _possible_readers(point: RestorePoint) -> set[str]:
    """A share consumer joins its group before its queues, and can acknowledge records after it has left."""
    return group_names(point) | {each.group for each in point.groups}


async def resume_copying(destination: Client, mirrors: Sequence[TopicInfo]) -> list[TopicInfo]:
    """Resume copying into the topics that an interrupted switchover left in the state `promoting`, by setting
    their state back to `mirror`. Returns the current descriptions of all `mirrors`.
    """
    promoting = [each for each in mirrors if each.mirror.state == TOPIC_PROMOTING]
    resumed = await apply(destination, promoting, [change_to(TOPIC_MIRROR, each) for each in promoting])
    return resumed + [each for each in mirrors if each not in promoting]


async def cancel_switchover(
    config: LinkConfig,
    source: Client,
    destination: Client | None,
    *,
    topics: Collection[str] = (),
    dry_run: bool = False,
) -> Report:
    """Cancel an unfinished switchover (a planned move of writers to the destination cluster), by reopening
    the source's topics (default: all) for writes.

    Raises MirrorOperationError if the destination has already made its copy of one of them writable. A
    `destination` of None skips that check; use it only if the destination cluster is lost. The source then
    outranks the destination, in case that returns with promoted topics.
    """
    selected = await describe_topics(source, lambda each: config.selects_topic(each.name))
    frozen, report = plans.plan_cancellation(config.name, selected, topics)
    mirrors = [] if destination is None else list((await namesakes(destination, frozen)).values())
    plans.check_not_promoted(mirrors)
    if destination is None and frozen:
        report.add([codes.DESTINATION_UNASKED()])
    if destination is not None and report.unchanged_topics:  # A forced cancellation may have preceded.
        halfway = await namesakes(destination, [selected[each] for each in report.unchanged_topics])
        if stuck := [each for each in halfway.values() if plans.is_halfway(each, config.name)]:
            report.add(codes.PROMOTION_GIVEN_UP(topic=each.name) for each in stuck)
            mirrors += stuck
    if not dry_run:
        if destination is None:
            changes = [plans.reinstatement(each, config.name, each.mirror.generation + 1) for each in frozen]
        else:
            await apply(destination, mirrors, [change_to(TOPIC_MIRROR, each) for each in mirrors])
            changes = [change_to(TOPIC_WRITABLE, each) for each in frozen]
        thawed = await apply(source, frozen, changes)
        await offsets_of(source, partitions_in(thawed), "latest")
    return report
