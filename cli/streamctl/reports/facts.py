"""Reads the facts on which the console's dialogs and streamctl's prompts rest. See `streamctl.previews`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from streamctl.previews import Facts
from streamctl.reports.group_resets import committed_offsets
from streamctl.reports.share_groups import queues_of
from streamkeep.admin.queues import dead_letter_end
from streamkeep.admin.share_groups import is_share_group
from streamkeep.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_common.errors import UnknownGroupError
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
    from streamkeep_proto.v1.queues_pb2 import QueueInfo


def identity_of(topic: TopicInfo) -> Facts:
    """A topic that is deleted and created again has another id. One that does not exist has an empty id."""
    return {f"topic '{topic.name}'": topic.topic_id}


def configuration_of(topic: TopicInfo) -> Facts:
    """What a change to a topic would lose depends on its present settings and partitions."""
    settings = sorted((each.name, each.value) for each in topic.settings)
    return {**identity_of(topic), f"the settings of '{topic.name}'": (settings, len(topic.partitions))}


async def topic_facts(cluster: Cluster, names: Iterable[str]) -> Facts:
    return _merged(map(identity_of, await _described(cluster, names)))


async def configuration_facts(cluster: Cluster, names: Iterable[str]) -> Facts:
    return _merged(map(configuration_of, await _described(cluster, names)))


async def default_facts(cluster: Cluster) -> Facts:
    """A change of the defaults reaches every topic that does not override them."""
    return _merged(map(configuration_of, await cluster.admin.describe_topics()))


async def replica_facts(cluster: Cluster, partitions: Collection[tuple[str, int]]) -> Facts:
    """Return the brokers from which a plan moves these partitions."""
    wanted, topics = set(partitions), await _described(cluster, (topic for topic, _ in partitions))
    replicas = {
        f"the replicas of {topic.name}:{number}": sorted(each.replicas)
        for topic in topics
        for number, each in enumerate(topic.partitions)
        if (topic.name, number) in wanted
    }
    return {**_merged(map(identity_of, topics)), **replicas}


async def group_facts(cluster: Cluster, groups: Iterable[str], topics: Collection[str] = ()) -> Facts:
    """Return the commits of groups, and the ids of `topics` and of the topics in which they have commits."""
    facts: dict[str, object] = {}
    read = set(topics)
    for group in groups:
        try:
            found, finished = await committed_offsets(cluster, group), await _finished_jobs(cluster, group)
            if isinstance(found, StreamkeepError):
                raise found
        except (UnknownGroupError, AuthorizationFailedError):  # The preview shows no commits either.
            found, finished = {}, []
        facts[f"the commits of group '{group}'"] = sorted((*it, found[it].offset) for it in found), finished
        read.update(each.topic for each in found)
    return {**await topic_facts(cluster, read), **facts}


async def _finished_jobs(cluster: Cluster, group: str) -> list[int]:
    """A queue's offset stays at its oldest unfinished job, however many later ones finish."""
    described = (await cluster.admin.describe_groups([group])).values_or_raise()[group]
    if described.protocol_type == QUEUE_PROTOCOL_TYPE:
        return [(await cluster.admin.describe_queue(group)).acknowledged]
    return (
        [each.acknowledged for each in await queues_of(cluster, group)] if is_share_group(described) else []
    )


async def queue_facts(cluster: Cluster, queue: str) -> Facts:
    return await letter_facts(cluster, await cluster.admin.describe_queue(queue))


async def letters_end(cluster: Cluster, queue: str) -> int:
    """Return the offset after a queue's last dead letter."""
    end = await dead_letter_end(cluster.client, queue, None)
    return 0 if end is None else end.offset


async def letter_facts(cluster: Cluster, info: QueueInfo) -> Facts:
    """Return what gives the offset of a dead letter its meaning: the queue's topics."""
    return await topic_facts(cluster, filter(None, (info.definition.topic, info.definition.dead_letters)))


async def access_facts(cluster: Cluster) -> Facts:
    """What the removal of a rule does depends on all the others."""
    return {"the access rules": sorted(await cluster.admin.list_acls())}


async def _described(cluster: Cluster, names: Iterable[str]) -> Sequence[TopicInfo]:
    wanted = sorted(set(names))
    return await cluster.admin.describe_topics(wanted) if wanted else ()


def _merged(parts: Iterable[Facts]) -> Facts:
    return {name: value for each in parts for name, value in each.items()}
