"""The calls with which tools read and change Kafka's share groups."""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import group_host
from streamkeep_common import methods
from streamkeep_common.share_groups import SHARE_PROTOCOL_TYPE
from streamkeep_proto.v1.groups_pb2 import (
    AlterGroupConfigsRequest,
    DescribeGroupConfigsRequest,
    GroupInfo,
    GroupListing,
)


def is_share_group(group: GroupInfo | GroupListing) -> bool:
    """Return whether this is a share group. A classic group may call itself by the same type."""
    is_classic = group.HasField("classic") if isinstance(group, GroupInfo) else group.is_classic
    return group.protocol_type == SHARE_PROTOCOL_TYPE and not is_classic


async def describe_configs(client: Client, group: str, *, timeout_s: float) -> dict[str, str]:
    """Return the configs that are set for a group, which need not exist."""
    host, request = group_host(client, group), DescribeGroupConfigsRequest(group=group)
    response = await host.call(methods.DESCRIBE_GROUP_CONFIGS, request, timeout_s=timeout_s)
    return dict(response.configs)


async def alter_configs(client: Client, request: AlterGroupConfigsRequest, *, timeout_s: float) -> None:
    await group_host(client, request.group).call(methods.ALTER_GROUP_CONFIGS, request, timeout_s=timeout_s)
