"""Asks the brokers for their groups, and works out whether their answers cover all groups.

Each group lives in one partition of the offsets topic, and a broker lists those of the partitions that it
leads. So a listing is whole exactly if every partition is in some answer, whichever brokers are down.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from streamkeep_common import methods, topics
from streamkeep_common.errors import IncompleteListingError, StreamkeepError, raise_if_error
from streamkeep_proto.v1.groups_pb2 import GroupListing, ListGroupsRequest, ListGroupsResponse

if TYPE_CHECKING:
    from streamkeep._cluster.client import Client

_MAX_NAMED = 5


class HostedGroups(NamedTuple):
    """Some groups, the partitions of the offsets topic that they cover, and why brokers gave no more."""

    groups: list[GroupListing]
    partitions: set[int]
    failures: list[str]

    @property
    def missing(self) -> list[int]:
        return [each for each in range(topics.OFFSETS_PARTITIONS) if each not in self.partitions]

    def incomplete(self) -> IncompleteListingError:
        missing = self.missing
        assert missing
        numbers = ", ".join(map(str, missing[:_MAX_NAMED]))
        if len(missing) > _MAX_NAMED:
            numbers += f" and {len(missing) - _MAX_NAMED} more"
        which = (
            f"partition{'s' if len(missing) > 1 else ''} {numbers}" if self.partitions else "any partition"
        )
        why = f" ({'; '.join(self.failures)})" if self.failures else ""
        unserved = f"{which} of {topics.OFFSETS_TOPIC}{why}"
        error = IncompleteListingError(
            f"groups and queues may be missing, because no broker serves {unserved}"
        )
        error.groups = self.groups
        return error


async def hosted_groups(client: Client, addresses: Sequence[str]) -> HostedGroups:
    """Return the groups of the brokers at these addresses, sorted by name."""
    answers = await asyncio.gather(*(_of_broker(client, each) for each in addresses))
    by_name = {each.group: each for answer in answers for each in answer.groups}
    return HostedGroups(
        [by_name[name] for name in sorted(by_name)],
        {each for answer in answers for each in answer.partitions},
        [each for answer in answers for each in answer.failures],
    )


async def _of_broker(client: Client, address: str) -> HostedGroups:
    async def ask(request: ListGroupsRequest) -> ListGroupsResponse:
        answer = await client.call_broker(address, methods.LIST_GROUPS, request)
        raise_if_error(answer.error)
        return answer

    try:
        pages = [await ask(ListGroupsRequest())]
        while pages[-1].more:
            pages.append(await ask(ListGroupsRequest(after=pages[-1].groups[-1].group)))
        # A partition that came or went between two pages may have groups on neither.
        covered = set(pages[0].partitions).intersection(*(each.partitions for each in pages))
        is_loading = any(each.loading for each in pages)
        if not (is_loading or any(each.partitions for each in pages)):
            # During a rolling upgrade, a broker of 0.8.0 names its partitions only in this kind of answer.
            covered = set((await ask(ListGroupsRequest(lists_configured=True, limit=1))).partitions)
    except StreamkeepError as error:
        if not error.retriable:
            raise
        return HostedGroups([], set(), [error.message or f"the broker at {address} does not answer"])
    failures = [f"the broker at {address} is still loading its groups"] if is_loading else []
    return HostedGroups([each for page in pages for each in page.groups], covered, failures)
