"""Runs the comparison for a command that can reach both clusters."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import admin_of, describe_topics
from streamkeep.mirror.comparison.compare import compare, concerning, lasting, left_behind
from streamkeep.mirror.comparison.gathering import gather, mark_unused_registry
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.steps import POLL_S, StoredPoints
from streamkeep.mirror.planning import UNUSED_DETAIL, TopicPlan, plan_topics
from streamkeep.mirror.progress.points import group_names, partitions_of
from streamkeep.mirror.sources.cluster import ClusterSource, source_topic
from streamkeep.mirror.sources.source import Source
from streamkeep_common.findings import Finding, Kind, Severity, listed
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

MAX_LAG_S: Final = 10.0
"""A drill passes, and a switchover begins, only if the link copies the source's records within this time."""
FOLLOW_S: Final = 5.0
"""How long the link may take after that to follow the source's settings, groups and ACLs."""


@dataclass(slots=True)
class Survey:
    """Compares a link's clusters, for the `topics` or else for all. It can be run repeatedly."""

    config: LinkConfig
    source: Source
    destination: Client
    stored: StoredPoints
    topics: Collection[str] = ()
    mirrors: list[TopicInfo] = field(default_factory=list)
    """The mirrors that were last compared with their sources."""
    point: RestorePoint = field(default_factory=RestorePoint)
    """What the source had when the last run began."""
    lag_ms: int | None = None
    """How long the link took to copy that, if it did."""
    _lasting: list[Finding] = field(default_factory=list)

    async def run(
        self, *, final: RestorePoint | None = None, settled: Collection[Kind] = ()
    ) -> list[Finding]:
        """Wait for the link to copy what the source has now, and return the differences that remain.

        `final` is the state of a source that no longer changes, and that the link has already reached.
        Findings of the kinds in `settled` are not waited for, and become notices.
        """
        clock = self.destination.clock
        await self.stored.read()
        plans, _ = await self._read_topics()
        sources = [plans[each.name].source for each in self.mirrors]

        async def take_point() -> RestorePoint:
            if final is not None or not sources:
                return final or RestorePoint()
            return await self.source.take_point(list(filter(None, sources)))

        self.point = await take_point()
        has_topics = any(each.detail != UNUSED_DETAIL for each in plans.values())
        own = [] if has_topics else [codes.NO_TOPICS(link=self.config.name)]
        own += await self._catch_up() if final is None else ()
        if hidden := self.point.hidden_groups:
            own.append(codes.GROUPS_HIDDEN(item="you", number=hidden))
        deadline_s = clock.monotonic() + FOLLOW_S
        while True:
            found = codes.rated(await self._compare(take_point), Severity.NOTICE, settled)
            if clock.monotonic() >= deadline_s or lasting(found, self._lasting) == found:
                self._lasting = found
                return [*own, *found]
            await clock.sleep(10 * POLL_S)

    async def left_behind(self) -> list[Finding]:
        """Return the selected topics that only the source has. This does not wait for the link."""
        plans, _ = await self._read_topics()
        return concerning(self.topics, left_behind(plans))

    async def _compare(self, take_point: Callable[[], Awaitable[RestorePoint]]) -> list[Finding]:
        await self.stored.read()
        (plans, topics), config, state = await self._read_topics(), self.config, self.stored.state
        facts = await gather(
            config,
            self.source,
            self.destination,
            state,
            plans,
            due=self.point,
            take_latest=take_point,
            reads_access=not config.source.is_kafka,
            topics=self.topics,
        )
        return concerning(self.topics, compare(state, topics, facts))

    async def _read_topics(self) -> tuple[dict[str, TopicPlan], dict[str, TopicInfo]]:
        """Return the plan of each topic, and the link's topics in the destination."""
        config, state = self.config, self.stored.state
        source = await self.source.describe()
        cluster_id = (await admin_of(self.destination).describe_cluster()).cluster_id
        topics = await describe_topics(
            self.destination, lambda each: each.link == config.name or config.selects_topic(each.name)
        )
        plans = plan_topics(config, source, cluster_id, topics)
        plans = await mark_unused_registry(config, self.source, source.cluster_id, plans)
        if unknown := set(self.topics) - plans.keys():
            raise MirrorOperationError(f"link {config.name} does not mirror {listed(unknown)}")
        pairs = (each.pair for name, each in plans.items() if not self.topics or name in self.topics)
        self.mirrors = [each for _, each in filter(None, pairs) if not state.control_of(each).is_paused]
        return plans, {name: each for name, each in topics.items() if each.mirror.link == config.name}

    async def _catch_up(self) -> Sequence[Finding]:
        clock, is_kafka = self.destination.clock, self.config.source.is_kafka
        ends = {at: it.stable_offset if is_kafka else it.end_offset for at, it in partitions_of(self.point)}
        began_s, copying = clock.monotonic(), [it for it in self.mirrors if it.mirror.state == TOPIC_MIRROR]
        try:
            await self.stored.wait_for_ends(ends, copying, MAX_LAG_S)
        except MirrorOperationError as error:
            return error.details
        self.lag_ms = round((clock.monotonic() - began_s) * 1_000) if copying else None
        return ()


async def unselected_groups(config: LinkConfig, source: Client, topics: Sequence[TopicInfo]) -> list[Finding]:
    """Return the groups that have offsets in these source topics, and that the link file leaves out."""
    everything = replace(config, groups=("*",), exclude_groups=())
    if not topics or (tuple(config.groups) == everything.groups and not config.exclude_groups):
        return []
    async with aclosing(ClusterSource(source, everything, queue_bytes=0)) as reading:
        point = await reading.take_point([source_topic(each) for each in topics])
    names = filter(everything.selects_group, sorted(group_names(point)))
    return [codes.GROUP_UNSELECTED(group=each) for each in names if not config.selects_group(each)]
