"""Finds the brokers whose links to this one matter.

This module performs no I/O.
"""

from __future__ import annotations

from streamkeep_common.image import ClusterImage
from streamkeep_common.topics import INTERNAL_TOPICS


def partners(image: ClusterImage, broker_id: int) -> set[int]:
    """Return the brokers with which this one replicates or exchanges calls, or would after an election.

    The hosts of groups and transactions call every leader. The relation is symmetric, and depends only on
    where the replicas are.
    """
    if broker_id not in image.hosted:
        return set()
    internal = [image.topic_ids[name] for name in INTERNAL_TOPICS if name in image.topic_ids]
    found = {each for each, topics in image.hosted.items() if any(topic in topics for topic in internal)}
    if broker_id in found:
        return image.hosted.keys() - {broker_id}
    for topic in image.topics_of(broker_id):
        for partition in topic.partitions:
            if broker_id in partition.replicas:
                found.update(partition.replicas)
        if len(found) == len(image.hosted):
            break
    return found - {broker_id}
