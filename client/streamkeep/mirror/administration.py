"""Lists, describes and deletes the mirror links of a destination cluster, for `Admin`."""

from __future__ import annotations

import asyncio

from streamkeep.admin.admin import Admin
from streamkeep.client import Client
from streamkeep.mirror.catalog import topics_of_link
from streamkeep.mirror.config import STATE_PREFIX, check_link_name, is_link_name
from streamkeep.mirror.state import read_state, state_name
from streamkeep.mirror.status import MirrorStatus, link_status
from streamkeep_common.errors import (
    GroupNotEmptyError,
    InvalidRequestError,
    StreamkeepError,
    TimedOutError,
    UnknownGroupError,
    UnknownTopicError,
    raise_if_error,
)
from streamkeep_common.mirroring import MIRROR_STATES


async def list_links(admin: Admin, client: Client) -> list[MirrorStatus]:
    """Return the status of every link that copies into the cluster, sorted by name."""
    topics = [each.name for each in await admin.list_topics() if each.name.startswith(STATE_PREFIX)]
    names = filter(is_link_name, (each.removeprefix(STATE_PREFIX) for each in topics))
    return [await describe_link(admin, client, name) for name in names]


async def describe_link(admin: Admin, client: Client, name: str) -> MirrorStatus:
    """Return the status of a link. Raises UnknownTopicError if the cluster is not the link's destination."""
    check_link_name(name)
    try:
        await admin.describe_topic(state_name(name))
    except UnknownTopicError:
        raise UnknownTopicError(
            f"there is no mirror link '{name}' that copies into this cluster",
            advice="A link is stored in the cluster that it copies into. Run `streamctl mirror list` "
            "against that cluster.",
        ) from None
    topics, processes = await topics_of_link(client, name), await _count_processes(admin, name)
    try:
        async with asyncio.timeout(2 * client.request_timeout_s):
            state = await read_state(client, name, wait=False)
    except TimeoutError:
        raise TimedOutError(f"topic {state_name(name)} could not be read in time") from None
    return link_status(name, state, topics, processes=processes, now_ms=client.clock.now_ms())


async def delete_link(
    admin: Admin, client: Client, name: str, *, delete_topics: bool, validate_only: bool
) -> list[str]:
    """Delete a stopped link's state and, with `delete_topics`, its read-only mirror topics. Returns the names
    of those topics.

    Raises GroupNotEmptyError if the link is running, and InvalidRequestError if it has read-only mirrors and
    `delete_topics` is false.
    """
    status = await describe_link(admin, client, name)
    if status.processes:
        raise GroupNotEmptyError(
            f"link {name} is running", advice="Stop its `streamctl mirror run` processes first."
        )
    topics = (await topics_of_link(client, name)).values()
    mirrors = [each for each in topics if each.mirror.state in MIRROR_STATES]
    if mirrors and not delete_topics:
        more = f" and {len(mirrors) - 1} more" if len(mirrors) > 1 else ""
        raise InvalidRequestError(
            f"link {name} still has read-only mirrors: {mirrors[0].name}{more}",
            advice="Make them writable with a switchover or a failover, or delete them with the link.",
        )
    if not validate_only:
        if mirrors:
            for outcome in await admin.delete_topics(topic_ids=[each.topic_id for each in mirrors]):
                raise_if_error(outcome.error)
        group = (await admin.delete_groups([state_name(name)]))[state_name(name)]
        if isinstance(group, StreamkeepError) and not isinstance(group, UnknownGroupError):
            raise group
        await admin.delete_topic(state_name(name))  # Last, so that an interrupted deletion can be repeated.
    return [each.name for each in mirrors]


async def _count_processes(admin: Admin, name: str) -> int:
    group = (await admin.describe_groups([state_name(name)]))[state_name(name)]
    if isinstance(group, UnknownGroupError):
        return 0
    if isinstance(group, StreamkeepError):
        raise group
    return len(group.members)
