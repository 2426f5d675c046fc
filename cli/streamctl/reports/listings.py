"""Lists groups and queues for the reports that are of use even if some of them cannot be read.

Code that decides something from a listing calls `Admin.list_groups` instead, which is whole or raises.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import TYPE_CHECKING

from streamkeep_common.errors import AuthorizationFailedError, IncompleteListingError
from streamkeep_common.queues import PROTOCOL_TYPE

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.groups_pb2 import GroupListing

_WAITING_SHARE = 0.25
"""How much of the request timeout to wait for missing groups. The rest of the report needs time as well."""


async def readable_groups(cluster: Cluster) -> list[GroupListing]:
    """List the groups and queues, and tell `cluster.lacks` if some may be missing."""
    if cluster.on_gap is None:
        return await cluster.admin.list_groups()
    timeout_ms = round(cluster.client.request_timeout_s * 1_000 * _WAITING_SHARE)
    try:
        return await cluster.admin.list_groups(timeout_ms=timeout_ms)
    except IncompleteListingError as error:
        cluster.lacks(error)
        return list(error.groups)


async def warn_if_none_visible(cluster: Cluster, found: Sized, what: str) -> None:
    """Keep an empty list of groups, queues or transactions from saying that there are none, if ACLs may hide
    them. Whoever may describe the cluster can list them all.
    """
    if not found and not await _may_describe_cluster(cluster):
        cluster.warn(f"{what} are left out if ACLs hide them from you.")


async def _may_describe_cluster(cluster: Cluster) -> bool:
    if not cluster.sees_servers:
        return False
    try:
        await cluster.admin.describe_quorum()
    except AuthorizationFailedError:
        return False
    return True


async def readable_queues(cluster: Cluster) -> list[str]:
    """Like `readable_groups`, for the names of the queues."""
    return [each.group for each in await readable_groups(cluster) if each.protocol_type == PROTOCOL_TYPE]


async def groups_at_hand(cluster: Cluster) -> list[GroupListing]:
    """List the groups that can be read at once, for suggestions. That one is absent means nothing."""
    try:
        return await cluster.admin.list_groups(timeout_ms=0)
    except IncompleteListingError as error:
        return list(error.groups)
