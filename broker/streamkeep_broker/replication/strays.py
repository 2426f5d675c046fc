"""Removes stray logs: those that the cluster metadata does not assign to this broker.

A stray is deleted only if the cluster must have deleted or moved it, because its history includes all that
the log's directory has seen. After a forced recovery, the entry that put the log here may simply be lost, and
the log may be the only copy. Such a log is *orphaned*: its files are kept, under another name.
"""

from __future__ import annotations

import logging

from streamkeep_broker.log.directories.partition_name import ORPHANED_SUFFIX
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key
from streamkeep_common.image import ClusterImage
from streamkeep_common.limits import TOPIC_ID_PREFIX_BYTES
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

_logger = logging.getLogger(__name__)


def remove_strays(logs: LogManager, image: ClusterImage, broker_id: int) -> None:
    """Delete or orphan the stray logs. The coordinator must have checked `image` against the directories."""
    for log in list(logs):
        partition = image.partition(*log.key)
        if partition is not None and broker_id in partition.replicas:
            continue
        why = "the cluster has no such partition"
        if partition is not None:
            why = f"its replicas are on brokers {list(partition.replicas)}"
        if not was_known_to_cluster(log.key, logs.position_of(log), image):
            _logger.warning(
                "setting %s aside as *%s: %s, but the entries that put it here may be lost, as after a "
                "forced recovery. It may be the only copy of its records, which `streamctl log restore` "
                "can copy to a topic",
                log.path,
                ORPHANED_SUFFIX,
                why,
            )
            logs.set_aside(*log.key, ORPHANED_SUFFIX)
        elif partition is None or partition.leader:
            _logger.warning(
                "removing %s, topic id %s: %s at metadata index %d",
                log.name,
                log.topic_id.hex(),
                why,
                image.index,
            )
            logs.delete(*log.key)


def was_known_to_cluster(key: Key, seen: MetadataPosition, image: ClusterImage) -> bool:
    """Return whether the history of `image` is known to include a log whose directory has `seen` this far."""
    topic_id, partition = key
    if seen.cluster_epoch != image.cluster_epoch:
        return False
    # The directory's position is stored in the background, so it may be from just before the log was created.
    if topic_id in image.topics:
        return image.partition(topic_id, partition) is not None  # a topic never loses partitions
    created_index = int.from_bytes(topic_id[TOPIC_ID_PREFIX_BYTES:])
    return created_index <= seen.index
