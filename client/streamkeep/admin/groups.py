"""Consumer groups: who is in them, how far they are, and changes to that."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence

from streamkeep.admin.description import DescribingAdmin
from streamkeep.admin.outcomes import Outcomes
from streamkeep.groups.hosts import ask_hosts
from streamkeep.groups.offsets import (
    CommittedOffset,
    commit_offsets,
    committed_offsets_of,
    delete_offsets,
    fetch_offsets,
    partitions_message,
)
from streamkeep.topic_partition import AnyTopicPartition, TopicPartition, topic_partitions_of
from streamkeep_common.errors import GroupLoadingError, StreamkeepError, raise_if_error
from streamkeep_common.image.features import GROUPS_FEATURE_LEVEL
from streamkeep_common.methods import DELETE_GROUPS, DESCRIBE_GROUPS, LIST_GROUPS
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_proto.v1.groups_pb2 import (
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    GroupInfo,
    GroupListing,
    GroupOutcome,
    ListGroupsRequest,
)


class GroupAdmin(DescribingAdmin):
    """See `Admin`."""

    # --- groups ---

    async def list_groups(self) -> list[GroupListing]:
        """All groups by name, with their states. Raises if a broker that may have some does not answer."""
        policy = RetryPolicy(budget_ms=round(self._timeout_s * 1_000))
        clock, rng = self._client.clock, self._client.rng
        return await call_with_retries(self._list_groups, clock=clock, rng=rng, policy=policy)

    async def _list_groups(self) -> list[GroupListing]:
        cluster = await self.describe_cluster()
        if cluster.feature_level < GROUPS_FEATURE_LEVEL:  # Its brokers may not know the request.
            return []
        brokers = [each.address for each in cluster.brokers if not each.fenced]
        found = await asyncio.gather(*map(self._groups_of, brokers))
        by_name = {group.group: group for groups in found for group in groups}
        return [by_name[name] for name in sorted(by_name)]

    async def _groups_of(self, address: str) -> list[GroupListing]:
        groups: list[GroupListing] = []
        while True:
            request = ListGroupsRequest(after=groups[-1].group if groups else "")
            answer = await self._client.call_broker(address, LIST_GROUPS, request)
            raise_if_error(answer.error)
            if answer.loading:
                raise GroupLoadingError(f"the broker at {address} has just taken over groups")
            groups += answer.groups
            if not answer.more:
                return groups

    async def describe_groups(self, groups: Iterable[str]) -> Outcomes[str, GroupInfo]:
        """Members, what they have and shall have, and who is waited for; or why it is not told."""

        async def ask(address: str, names: Sequence[str], call_s: float) -> Sequence[GroupInfo]:
            request = DescribeGroupsRequest(groups=names)
            return (
                await self._client.call_broker(address, DESCRIBE_GROUPS, request, timeout_s=call_s)
            ).groups

        names = _names(groups)
        return Outcomes(
            await ask_hosts(self._client, names, ask, timeout_s=self._timeout_s, existing_only=True)
        )

    async def delete_groups(
        self, groups: Iterable[str], *, validate_only: bool = False
    ) -> Outcomes[str, GroupOutcome]:
        """Delete groups with their offsets. GroupNotEmptyError for one that has members."""

        async def ask(address: str, names: Sequence[str], call_s: float) -> Sequence[GroupOutcome]:
            request = DeleteGroupsRequest(groups=names, validate_only=validate_only)
            return (
                await self._client.call_broker(address, DELETE_GROUPS, request, timeout_s=call_s)
            ).outcomes

        names = _names(groups)
        return Outcomes(
            await ask_hosts(self._client, names, ask, timeout_s=self._timeout_s, existing_only=True)
        )

    # --- their offsets ---

    async def list_group_offsets(
        self, groups: Iterable[str]
    ) -> Outcomes[str, dict[TopicPartition, CommittedOffset]]:
        """All committed offsets of each group. A partition of a topic that was deleted has the topic's id in
        hexadecimal digits for a name."""
        asked = dict.fromkeys(_names(groups), ())
        return Outcomes(await fetch_offsets(self._client, asked, timeout_s=self._timeout_s))

    async def alter_group_offsets(
        self,
        group: str,
        offsets: Mapping[AnyTopicPartition, int | CommittedOffset],
        *,
        validate_only: bool = False,
    ) -> Outcomes[TopicPartition, CommittedOffset]:
        """Have a group go on from these offsets; one that does not exist begins with them. Raises
        GroupNotEmptyError while it has members: stop them first."""
        given = committed_offsets_of(offsets)
        refused = await commit_offsets(
            self._client,
            group,
            given,
            await self._topic_ids(given),
            timeout_s=self._timeout_s,
            validate_only=validate_only,
        )
        return Outcomes({each: refused.get(each, committed) for each, committed in given.items()})

    async def delete_group_offsets(
        self, group: str, topic_partitions: Iterable[tuple[str, int]], *, validate_only: bool = False
    ) -> None:
        """Forget how far a group is in these partitions. Raises GroupSubscribedError, having forgotten
        nothing, if a member reads one of the topics."""
        named = topic_partitions_of(topic_partitions)
        message = partitions_message(named, await self._topic_ids(named))
        await delete_offsets(
            self._client, group, message, timeout_s=self._timeout_s, validate_only=validate_only
        )

    async def _topic_ids(self, named: Iterable[TopicPartition]) -> dict[TopicPartition, bytes]:
        """Raises UnknownTopicError."""
        partitions = list(named)
        names = dict.fromkeys(each.topic for each in partitions)
        topics = await self._client.metadata.topics(names, timeout_s=self._timeout_s)
        topic_ids = {}
        for each in partitions:
            topic = topics[each.topic]
            if isinstance(topic, StreamkeepError):
                raise topic
            topic_ids[each] = topic.topic_id
        return topic_ids


def _names(groups: Iterable[str]) -> list[str]:
    """TypeError for one name, whose letters would be taken for names."""
    if isinstance(groups, str):
        raise TypeError(f"several groups are asked for: [{groups!r}]")
    return list(groups)
