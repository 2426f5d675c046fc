"""Lists the mirror links that copy into a cluster."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from streamctl.reports.denials import warn_of_hidden
from streamkeep.errors import AuthenticationFailedError, StreamkeepError, UnknownTopicError
from streamkeep.mirror.config import STATE_PREFIX, is_link_name

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.mirror.status import MirrorStatus


async def list_links(cluster: Cluster) -> list[MirrorStatus]:
    """Return the links that can be read, sorted by name, and tell `cluster.lacks` of each other one."""
    await warn_of_hidden(cluster, "Links", f"their topics {STATE_PREFIX}NAME")
    topics = [each.name for each in await cluster.admin.list_topics() if each.name.startswith(STATE_PREFIX)]
    names = filter(is_link_name, (each.removeprefix(STATE_PREFIX) for each in topics))
    found = await asyncio.gather(*(_link(cluster, each) for each in names))
    return [each for each in found if each is not None]


async def _link(cluster: Cluster, name: str) -> MirrorStatus | None:
    try:
        return await cluster.admin.describe_mirror(name)
    except AuthenticationFailedError:
        raise
    except UnknownTopicError:  # It has been deleted since the topics were listed.
        return None
    except StreamkeepError as error:
        error.message = f"the state of link '{name}' is unknown: {error.message}"
        cluster.lacks(error)
        return None
