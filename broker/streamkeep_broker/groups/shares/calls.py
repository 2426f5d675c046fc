"""Calls the host of a share group, or of one of its queues, from any broker."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_broker.hosting.peers import Peers
from streamkeep_common import methods
from streamkeep_common.errors import LeaderNotAvailableError, raise_if_error
from streamkeep_common.image import ClusterImage
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.groups_pb2 import DescribeGroupConfigsRequest


def host_of(image: ClusterImage, name: str) -> int:
    """Return the id of the broker that hosts a group or queue, or raise LeaderNotAvailableError."""
    topic = image.topic(OFFSETS_TOPIC)
    partition = None if topic is None else image.partition(topic.topic_id, partition_of_group(name))
    if partition is None or not partition.leader:
        raise LeaderNotAvailableError(f"group {name} has no host")
    return partition.leader


async def read_configs(peers: Peers, group: str) -> Mapping[str, str]:
    """Ask a group's host once for the configs that are set. Raises StreamkeepError."""
    request = DescribeGroupConfigsRequest(group=group)
    response = await peers.call(host_of(peers.image, group), methods.DESCRIBE_GROUP_CONFIGS, request)
    raise_if_error(response.error)
    return response.configs
