"""Finds out when a foreign-key join or a table's aggregate has the rows that its tables had at the start.

Those rows pass through tasks of any process, so this follows the group's committed offsets from the tables'
topics through each internal topic in turn.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep._cluster.client import Client
from streamkeep.consumer.member import Member
from streamkeep.offsets import confirmed_ends
from streamkeep.streams.engine.fill_work import FillPlan, short_name
from streamkeep.streams.engine.foreign_keys import Results
from streamkeep.streams.engine.grouping.ranking import RankedRows
from streamkeep.streams.engine.grouping.results import GroupResults
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.offset_metadata import OffsetMetadata, metadata_of
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.topology.layout import Layout
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError

_POLL_S = 0.1


def repartitioned_tables(layout: Layout) -> list[Step]:
    """Return the steps that store the results of foreign-key joins and of tables' aggregates."""
    return [step for step in layout.graph.steps if step.operator in (Results, GroupResults, RankedRows)]


class JoinLoader:
    """`bounds` are the offsets at which a bounded run stops reading its sources."""

    def __init__(
        self,
        client: Client,
        member: Member,
        layout: Layout,
        plan: FillPlan,
        bounds: Mapping[TopicPartition, int],
    ) -> None:
        self._client = client
        self._member = member
        self._layout = layout
        self._bounds = bounds
        self._awaited = [
            (reader.topic, short_name(step.topic), plan.code(step))
            for step in layout.graph.steps
            if step.operator is GroupRows
            for reader in step.upstream(within_task=True)
        ]
        """What the offsets of an input have once its task has begun to fill a table's aggregate."""
        self._own_digests = {plan.digest_format, *plan.digests.values()}

    async def wait_until_settled(self) -> None:
        """Wait until all tasks have this program's code, and every table has the rows that it computed."""
        for join in repartitioned_tables(self._layout):
            await self.wait_for(join, has_own_code=True)

    async def wait_for(self, join: Step, *, has_own_code: bool = False) -> None:
        feeding = set(join.upstream())
        steps = [each for each in self._layout.graph.steps if each in feeding]
        tables = [each for each in steps if each.role is Role.SOURCE and each.is_table]
        receivers = [each for each in steps if each.role is Role.RECEIVE]
        # The tables of an added join are already read. Each task sends their rows while it is filled.
        await self._wait_until_processed(receivers, has_own_code=has_own_code)
        for stage in (tables, *([each] for each in receivers)):
            await self._wait_until_processed(stage, has_own_code=has_own_code)

    def _is_filled(self, topic: str, committed: OffsetMetadata, *, has_own_code: bool) -> bool:
        if has_own_code and not self._own_digests.issuperset(committed.digests):
            return False
        has_begun = all(
            committed.code.get(name) == code for read, name, code in self._awaited if read == topic
        )
        return has_begun and not committed.work

    async def _wait_until_processed(self, readers: Sequence[Step], *, has_own_code: bool) -> None:
        """Wait until the group has committed all that the topics of these steps hold now."""
        counts = {each.topic: self._layout.topic_partitions[each.topic] for each in readers}
        partitions = [TopicPartition(topic, each) for topic, count in counts.items() for each in range(count)]
        ends = None
        while True:
            try:
                if ends is None:
                    ends = await confirmed_ends(self._client, partitions)
                    ends = {each: self._bounds.get(each, end) for each, end in ends.items()}
                committed = await self._member.committed(ends)
                ends = {
                    each: ends[each]
                    for each, at in committed.items()
                    if at is None
                    or at.offset < ends[each]
                    or not self._is_filled(each.topic, metadata_of(at), has_own_code=has_own_code)
                }
                if not ends:
                    return
            except StreamkeepError as error:
                if not error.retriable:
                    raise
            await self._client.clock.sleep(_POLL_S)
