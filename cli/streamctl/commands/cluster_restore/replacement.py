"""Finds out what the machines hold that `cluster restore` is to fill, and how far an earlier run has come."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from streamctl.cluster import Cluster
from streamctl.errors import CommandError, ExitCode
from streamkeep import Client
from streamkeep.backup.plans import link_name
from streamkeep.backup.replacements import restored_backup, topics_with_data
from streamkeep.mirror.catalog import describe_topics, offsets_of
from streamkeep.mirror.progress.points import partitions_in
from streamkeep_common.errors import TimedOutError, UnavailableError
from streamkeep_common.methods import DESCRIBE_QUORUM
from streamkeep_common.mirroring import RESTORE_LINK_PREFIX
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumRequest


@dataclass(frozen=True, slots=True)
class Replacement:
    exists: bool
    """Whether the coordinators have formed a cluster."""
    backup: str | None = None
    """The backup that an earlier run has taken."""
    is_restored: bool = False
    """Whether all topics of that backup are complete."""
    used_topics: list[str] = field(default_factory=list)
    """The topics with records that are not from that backup."""
    has_later_uploads: bool = False
    """Whether that run has added what was uploaded after the backup."""


async def survey(cluster: Cluster, *, timeout_s: float) -> Replacement:
    """Describe the machines' cluster. Raises CommandError if a coordinator does not answer in time."""
    client = cluster.client
    if not any([await _has_joined(client, each, timeout_s) for each in client.coordinators.bootstrap]):
        return Replacement(exists=False)
    if (backup := await restored_backup(client)) is None:
        return Replacement(exists=True, used_topics=await topics_with_data(client, None))
    topics = list((await describe_topics(client, lambda each: not each.internal)).values())
    is_restored = not any(map(_is_unfinished, topics))
    used = await (_written_since(cluster, topics) if is_restored else topics_with_data(client, backup))
    has_later_uploads = any(each.mirror.link == link_name(backup, latest=True) for each in topics)
    return Replacement(True, backup, is_restored, used, has_later_uploads)


async def _has_joined(client: Client, address: str, timeout_s: float) -> bool:
    """Ask one coordinator whether it belongs to a cluster. install.sh may only just have started it."""
    ask = partial(
        client.coordinators.ask_one, address, DESCRIBE_QUORUM, DescribeQuorumRequest(), timeout_s=timeout_s
    )
    try:
        return bool((await ProgressDeadline(timeout_s, client.clock).retry(ask, client.rng)).cluster_id)
    except (UnavailableError, TimedOutError) as error:
        raise CommandError(
            f"the coordinator at {address} does not answer, so nothing was changed ({error.message}). First "
            "run each machine's install.sh. `journalctl -u streamkeep-coordinator` there shows its log",
            ExitCode.UNAVAILABLE,
        ) from error


def _is_unfinished(topic: TopicInfo) -> bool:
    return topic.mirror.link.startswith(RESTORE_LINK_PREFIX) and topic.mirror.state != TOPIC_WRITABLE


async def _written_since(cluster: Cluster, topics: list[TopicInfo]) -> list[str]:
    """Return the topics that clients have written to since the restore. The registry writes by itself."""
    topics = [each for each in topics if each.name != SCHEMAS_TOPIC]
    starts = {(topic.name, it.partition): it.offset for topic in topics for it in topic.mirror.promotions}
    ends = await offsets_of(cluster.client, partitions_in(topics), "latest") if topics else {}
    return sorted({each.topic for each, end in ends.items() if end > starts.get(each, 0)})
