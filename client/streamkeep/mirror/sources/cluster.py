"""A Streamkeep cluster as the source of a mirror link."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence, Set

from streamkeep._cluster.broker_choice import preferred_brokers
from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import Asked, ask_leaders
from streamkeep.admin.access import stored_acls
from streamkeep.admin.settings import chosen_settings
from streamkeep.admin.users import ExportedUsers, password_ids
from streamkeep.mirror.catalog import Catalog, admin_of, groups_with_members
from streamkeep.mirror.companions import Selection
from streamkeep.mirror.config import MAX_PATTERNS, STATE_PREFIX, LinkConfig
from streamkeep.mirror.durability import durability_of
from streamkeep.mirror.logs.fetching import FrameFetcher
from streamkeep.mirror.selections import Selections
from streamkeep.mirror.sources.packed import PointTaker
from streamkeep.mirror.sources.source import Reader, SourceCluster, SourcePartition, SourceTopic
from streamkeep_common.errors import StreamkeepError, UnavailableError, raise_if_error
from streamkeep_common.holds import hold_of
from streamkeep_common.image.access import Acl, wide_stars_in
from streamkeep_common.image.apply import LOST_EPOCHS
from streamkeep_common.limits import KIB
from streamkeep_common.methods import LIST_OFFSETS, TAKE_RESTORE_POINT
from streamkeep_common.offset_gaps import history_for_copy
from streamkeep_common.packed_queues import MAX_QUEUE_BYTES
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_proto.v1.broker_pb2 import (
    BY_TIMESTAMP,
    COMPACTED_END,
    EARLIEST,
    EPOCH_END,
    READ_UNCOMMITTED,
    ListedOffset,
    ListOffsetsRequest,
    OffsetPosition,
)
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TakeRestorePointRequest
from streamkeep_proto.v1.settings_pb2 import FROM_TOPIC

POINT_TIMEOUT_S = 10.0
LOOKUP_TIMEOUT_S = 5.0
QUEUE_STATE_BYTES = 16 * KIB
"""The largest state of a work queue that is copied in the plain form, which a link does every second."""
WHOLE_QUEUE_BYTES = MAX_QUEUE_BYTES
"""The largest state that is copied at all. It is packed if it is too large for the plain form."""


class ClusterSource:
    """Implements `Source` with a client of a Streamkeep cluster. Closing it leaves the client open.

    A restore point has the whole state of each work queue that needs at most `queue_bytes`. The state is
    packed if it needs more than QUEUE_STATE_BYTES.
    """

    def __init__(self, client: Client, config: LinkConfig, *, queue_bytes: int = WHOLE_QUEUE_BYTES) -> None:
        self._queue_bytes = queue_bytes
        self._points = PointTaker(self._ask_for_point)
        self._client = client
        self._admin = admin_of(client)
        self._config = config
        self._catalog = Catalog(client, lambda each: config.selects_topic(each.name))
        self._fetcher = FrameFetcher(client)
        self._selections = Selections(client)
        self._point_broker = ""

    async def describe(self) -> SourceCluster:
        cluster_id, topics = await self._catalog.read()
        selected = {name: source_topic(each) for name, each in topics.items()}
        return SourceCluster(cluster_id, selected, self._catalog.hides_schemas)

    async def take_point(self, topics: Collection[SourceTopic]) -> RestorePoint:
        request = TakeRestorePointRequest(
            topic_ids=[each.topic_id for each in topics],
            groups=self._config.groups,
            exclude_groups=[f"{STATE_PREFIX}*", *self._config.exclude_groups][:MAX_PATTERNS],
            queue_state_bytes=min(QUEUE_STATE_BYTES, self._queue_bytes),
            packed_queue_bytes=self._queue_bytes,
            knows_share_groups=True,
        )
        return await self._points.take(request)

    async def _ask_for_point(self, request: TakeRestorePointRequest) -> RestorePoint:
        address, self._point_broker = self._point_broker or await self._any_broker(), ""
        response = await self._client.call_broker(
            address, TAKE_RESTORE_POINT, request, timeout_s=POINT_TIMEOUT_S
        )
        raise_if_error(response.error)
        self._point_broker = address
        return response.point

    async def selection(self, topics: Set[str], staying: Set[str], groups: Collection[str]) -> Selection:
        return await self._selections.read(topics, (staying | self._catalog.unselected) - topics, groups)

    async def active_groups(self, groups: Collection[str]) -> list[str]:
        return await groups_with_members(self._client, groups)

    async def list_acls(self) -> list[Acl]:
        return await self._admin.list_acls()

    async def wide_stars(self) -> frozenset[Acl]:
        return wide_stars_in(await stored_acls(self._client))

    async def password_ids(self) -> dict[str, bytes]:
        return await password_ids(self._client)

    async def export_users(self) -> ExportedUsers:
        return await self._admin.export_users()

    async def read(
        self, partition: SourcePartition, offset: int, *, last_epoch: int, wake: Callable[[], None]
    ) -> Reader:
        return await self._fetcher.read(
            partition.topic_partition, partition.topic_id, offset, last_epoch=last_epoch, wake=wake
        )

    async def log_start(self, partition: SourcePartition) -> int:
        _, listed = await self._look_up(partition, EARLIEST)
        return listed.offset

    async def offset_at(self, partition: SourcePartition, time_ms: int) -> int | None:
        _, listed = await self._look_up(partition, BY_TIMESTAMP, timestamp_ms=time_ms)
        return None if listed.offset < 0 else listed.offset

    async def epoch_end(self, partition: SourcePartition, epoch: int) -> tuple[int, int]:
        _, listed = await self._look_up(partition, EPOCH_END, epoch)
        return listed.leader_epoch, listed.offset

    async def compacted_end(self, partition: SourcePartition) -> tuple[int, int]:
        leader_epoch, listed = await self._look_up(partition, COMPACTED_END)
        return leader_epoch, listed.offset

    async def aclose(self) -> None:
        await self._fetcher.aclose()

    async def _any_broker(self) -> str:
        brokers = (await self._admin.describe_cluster()).brokers
        if not (live := [each.address for each in preferred_brokers(brokers)]):
            raise UnavailableError("the source cluster has no live broker")
        return self._client.rng.choice(live)

    async def _look_up(
        self,
        partition: SourcePartition,
        position: OffsetPosition.ValueType,
        epoch: int = 0,
        *,
        timestamp_ms: int = 0,
    ) -> tuple[int, ListedOffset]:
        """Ask the partition's leader for an offset. Returns that leader's epoch and its answer."""
        request = ListOffsetsRequest(isolation=READ_UNCOMMITTED)
        item = request.partitions.add(
            topic_id=partition.topic_id,
            partition=partition.topic_partition.partition,
            position=position,
            epoch=epoch,
            timestamp_ms=timestamp_ms,
        )

        async def ask(address: str, asked: list[Asked[None]], call_s: float) -> Sequence[ListedOffset]:
            item.leader_epoch = asked[0].leader_epoch
            return (await self._client.call_broker(address, LIST_OFFSETS, request, timeout_s=call_s)).offsets

        questions = {partition.topic_partition: None}
        (listed,) = (await ask_leaders(self._client, questions, ask, timeout_s=LOOKUP_TIMEOUT_S)).values()
        if isinstance(listed, StreamkeepError):
            raise listed
        return item.leader_epoch, listed


def source_topic(topic: TopicInfo) -> SourceTopic:
    """Return the description of a Streamkeep topic as a link's source."""
    mirror = topic.mirror
    own = {each.name: each.value for each in topic.settings if each.source == FROM_TOPIC}
    tier = own.pop("tier", None)
    return SourceTopic(
        topic.name,
        topic.topic_id,
        mirror.origin_id or topic.topic_id,
        len(topic.partitions),
        chosen_settings(topic),
        is_writable=mirror.state == TOPIC_WRITABLE,
        mirror_of=mirror.peer_cluster_id if mirror.state in (TOPIC_MIRROR, TOPIC_PROMOTING) else "",
        generation=mirror.generation,
        durability=durability_of(topic),
        hold=hold_of(topic),
        gaps=history_for_copy(mirror, len(topic.partitions)),
        refuses_uploads=tier == "off",
        is_rebuilt=own == KEEP_EVERYTHING and any(it.leader_epoch >= LOST_EPOCHS for it in topic.partitions),
    )
