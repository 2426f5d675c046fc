"""The connection to a cluster that commands, reports and the web console share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from streamctl.errors import unknown_topic
from streamkeep import Admin, Client
from streamkeep_common.errors import NotInitializedError, StreamkeepError, UnknownTopicError, from_proto
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse


@dataclass(frozen=True, slots=True)
class Cluster:
    """A connection to a cluster: the SDK's `Client` and `Admin`, and a way to show warnings to the user."""

    client: Client
    admin: Admin
    warn: Callable[[str], None]
    """A callback that warns the user that a result is incomplete, as when a leader does not respond."""
    sees_servers: bool = True
    """False if the user is known not to be allowed to describe the cluster. Asking would audit a denial."""
    on_gap: Callable[[StreamkeepError], None] | None = None
    """Set by a caller that shows partial results and says what they lack. Others get all or an error."""

    def lacks(self, error: StreamkeepError) -> None:
        """Report that `error` keeps something out of a result. Raises it, unless the caller takes gaps."""
        if self.on_gap is None:
            raise error
        self.on_gap(error)

    async def topic(self, name: str) -> TopicInfo:
        """Describe a topic. Raises CommandError, suggesting a similar name, if it does not exist."""
        (topic,) = await self.admin.describe_topics([name])
        if topic.HasField("error") and isinstance(from_proto(topic.error), UnknownTopicError):
            raise unknown_topic(name, [topic.name for topic in await self.admin.list_topics()])
        return topic

    async def quorum(self) -> DescribeQuorumResponse:
        """Describe the quorum as the active coordinator sees it, or any coordinator if none is active.

        Raises NotInitializedError if that coordinator does not belong to a cluster yet.
        """
        quorum = await self.admin.describe_quorum()
        if not quorum.cluster_id:
            raise NotInitializedError("the coordinator that responded belongs to no cluster yet")
        return quorum
