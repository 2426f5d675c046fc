"""Finds ACLs that give more than they seem to.

They let somebody read dead letters but not the topic that those copy, or write the cluster's own topics.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports import health_kinds as kinds
from streamctl.reports.denials import first_names
from streamctl.reports.listings import readable_queues
from streamctl.reports.problems import EVERY, Problem
from streamctl.reports.queues import describe_queues
from streamctl.text import seconds_text
from streamkeep import StreamkeepError
from streamkeep._topics.applications import Rows, find_applications, find_connectors, read_from
from streamkeep._topics.denials import is_surely_unreadable
from streamkeep.admin.access import stored_acls
from streamkeep.admin.share_groups import describe_configs
from streamkeep.errors import AuthenticationFailedError, AuthorizationFailedError
from streamkeep_common.authorization.exposure import new_readers, stars_writing_internal
from streamkeep_common.image.access import acl_from_record, wide_stars_in
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep import Acl
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

_UNCHECKED = kinds.DEAD_LETTER_ACCESS_UNCHECKED


class Route(NamedTuple):
    """The queue, group, connector or application `name` copies records of `source` to `dead_letters`."""

    kind: str
    name: str
    source: str
    dead_letters: str


async def check_access(cluster: Cluster, topics: Collection[str], *, timeout_s: float) -> list[Problem]:
    """Return a finding for each route or star that widens access, and for each check that was left out.

    `topics` are those that the user may describe.
    """
    gaps: list[Problem] = []
    try:
        async with asyncio.timeout(timeout_s):
            if not (stored := await stored_acls(cluster.client)):
                return []
            queues, programs = await asyncio.gather(
                _of_queues(cluster, gaps), _of_programs(cluster, topics, gaps)
            )
    except AuthenticationFailedError:
        raise
    except StreamkeepError as error:
        return [_UNCHECKED.of_failure(EVERY, error)]
    except TimeoutError:
        return [_UNCHECKED.of(EVERY, reason=f"there was no answer in {seconds_text(timeout_s)}")]
    acls = [acl_from_record(each) for each in stored]
    stars = stars_writing_internal(acls, wide_stars_in(stored))
    return [
        *widened([*queues, *programs], acls, set(topics)),
        *(kinds.WIDE_STAR.of(each.principal, rule=each) for each in stars),
        *gaps,
    ]


def widened(routes: Iterable[Route], acls: Sequence[Acl], topics: Collection[str]) -> Iterator[Problem]:
    for kind, name, source, letters in sorted(routes):
        if source in topics and letters in topics and (gaining := new_readers(source, acls, letters, acls)):
            yield kinds.DEAD_LETTERS_EXPOSED[kind].of(
                name, principals=", ".join(gaining), letters=letters, source=source
            )


async def _of_queues(cluster: Cluster, gaps: list[Problem]) -> list[Route]:
    def note_denial(reason: str) -> None:
        gaps.append(replace(_UNCHECKED.of(EVERY, reason=reason), is_denied=True))

    queues = await describe_queues(replace(cluster, warn=note_denial), await readable_queues(cluster))
    routes = await asyncio.gather(*map(partial(_of_queue, cluster, gaps), queues))
    return [each for each in routes if each is not None]


async def _of_queue(cluster: Cluster, gaps: list[Problem], info: QueueInfo) -> Route | None:
    group, source = info.definition.share_group, info.definition.topic
    if not group:
        return Route("queue", info.queue, source, info.definition.dead_letters)
    try:
        configs = await describe_configs(cluster.client, group, timeout_s=cluster.client.request_timeout_s)
    except AuthorizationFailedError as error:
        gaps.append(_UNCHECKED.of_failure(EVERY, error, "queue", queue=info.queue))
        return None
    copies = configs.get(COPY_RECORD) == "true"
    return Route("group", group, source, configs.get(DEAD_LETTER_TOPIC, "")) if copies else None


async def _of_programs(cluster: Cluster, topics: Collection[str], gaps: list[Problem]) -> list[Route]:
    unread: list[str] = []

    async def read(topic: str) -> Rows:
        if await is_surely_unreadable(cluster.client, topic):
            unread.append(topic)
            return {}
        return await read_from(cluster.client, topic)

    routes = [
        Route("application", each.name, source, each.dead_letters)
        for each in await find_applications(topics, read)
        for source in each.inputs
    ]
    routes += [
        Route("connector", each.name, source, each.dead_letters)
        for each in await find_connectors(topics, read)
        for source in (filter(each.reads, topics) if each.dead_letters else ())
    ]
    if unread:
        gaps.append(replace(_UNCHECKED.of(EVERY, "unread", names=first_names(unread)), is_denied=True))
    return routes
