"""MetadataService, with which any coordinator serves topics, leaders, addresses and the metadata log."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from streamkeep_common.errors import ClusterMismatchError, ShuttingDownError, StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.history import check_history
from streamkeep_common.methods import GET_METADATA, METADATA_SERVICE, WATCH
from streamkeep_common.seams import CallInfo, ServerStream, Service
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.images import Images
from streamkeep_coordinator.services.describe import (
    Describer,
    broker_infos,
    collect,
    identified_topic_info,
    named_topic_info,
    topic_info,
    topics_by_name,
)
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.requests import check_cluster_epoch, check_topics, first_message
from streamkeep_coordinator.snapshotter import snapshot_chunks
from streamkeep_proto.v1.coordinator_pb2 import (
    GetMetadataRequest,
    GetMetadataResponse,
    TopicInfo,
    WatchRequest,
    WatchResponse,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

WATCH_HEARTBEAT_S = 0.4
"""How often an idle metadata stream sends a heartbeat. Its reader expects a message at least every 500 ms,
and the margin allows for a late timer.
"""

FROM_NOTHING = -1
"""A log index before any entry. Streaming from it starts with a snapshot, which replaces obsolete metadata.
"""


class MetadataService:
    """Serves the committed cluster metadata to clients and brokers, on request and as a stream."""

    def __init__(
        self, images: Images, controller: Controller, consensus: Consensus, describer: Describer
    ) -> None:
        self._images = images
        self._controller = controller
        self._consensus = consensus
        self._describer = describer
        self._reads = Reads(controller, consensus)

    def service(self) -> Service:
        return Service(METADATA_SERVICE, {GET_METADATA: self.get_metadata}, {WATCH: self.watch})

    async def get_metadata(self, request: GetMetadataRequest, _info: CallInfo) -> GetMetadataResponse:
        check_topics([*request.names, *request.topic_ids])
        image, stale = await self._reads.fresh_or_stale()
        topics = await collect(_wanted(image, request), lambda topic: len(topic.partitions))
        return GetMetadataResponse(
            cluster_id=image.cluster_id,
            cluster_epoch=self._consensus.cluster_epoch,
            metadata_index=image.index,
            stale=stale,
            coordinators=self._describer.coordinators(image),
            brokers=broker_infos(image),
            topics=topics,
            feature_level=image.feature_level,
        )

    async def watch(self, stream: ServerStream[WatchRequest, WatchResponse]) -> None:
        """Stream the metadata log entries after the index that the caller has reached.

        If those entries are no longer buffered, a snapshot is sent first. Nothing is queued per caller, so a
        slow caller uses no extra memory. A caller that is ahead of this coordinator waits for it to catch up.
        """
        request = await first_message(stream)
        if request is None:
            return
        try:
            cursor = self._first_cursor(request)
            await self._follow(stream, cursor, request.seen)
        except StreamkeepError as error:
            await stream.send(WatchResponse(error=to_proto(error)))

    def _first_cursor(self, request: WatchRequest) -> int:
        """Return the log index after which to start streaming.

        Raises ClusterMismatchError if the caller belongs to another cluster, or has seen a newer cluster
        epoch.
        """
        self._check_may_serve()
        cluster_id = self._images.committed.cluster_id
        if cluster_id and request.cluster_id and request.cluster_id != cluster_id:
            raise ClusterMismatchError(f"this coordinator belongs to another cluster: {cluster_id}")
        epoch = self._consensus.cluster_epoch
        check_cluster_epoch(request.cluster_epoch, epoch)
        is_older = 0 < request.cluster_epoch < epoch
        return FROM_NOTHING if is_older else request.after_index

    def _check_may_serve(self) -> None:
        if self._images.feed.closed:
            raise ShuttingDownError
        if (error := self._controller.exclusion()) is not None:
            raise error

    async def _follow(
        self, stream: ServerStream[WatchRequest, WatchResponse], cursor: int, seen: MetadataPosition | None
    ) -> None:
        """Send the log entries after the index `cursor`, as they are committed, until the stream breaks.

        Raises StreamkeepError if this coordinator is stopping or is removed from the quorum, or if its log
        turns out to have another entry at the position that the caller has `seen`.
        """
        feed = self._images.feed
        while True:
            self._check_may_serve()
            if seen is not None and self._images.committed.index >= seen.index:
                check_history(self._images.committed, seen)
                seen = None
            entries = feed.after(cursor)
            if entries is None:
                cursor = await self._send_snapshot(stream)
                continue
            await _send(stream, WatchResponse(entries=entries, committed_index=feed.committed_index))
            if entries:
                cursor = entries[-1].index
            await feed.wait_past(cursor, WATCH_HEARTBEAT_S)

    async def _send_snapshot(self, stream: ServerStream[WatchRequest, WatchResponse]) -> int:
        image = self._images.committed
        last = None
        for chunk in snapshot_chunks(image, self._images.committed_term):
            if last is not None:
                await _send(stream, last)
            last = WatchResponse(snapshot=chunk, committed_index=image.index)
        assert last is not None, "a snapshot has at least one chunk"
        last.snapshot_complete = True
        await _send(stream, last)
        return image.index


async def _send(stream: ServerStream[WatchRequest, WatchResponse], response: WatchResponse) -> None:
    """Send metadata on a stream, leaving out user records unless the caller is an authenticated broker.

    User records hold password verifiers, so they are withheld even on a listener that does not require
    authentication.
    """
    if not stream.info.is_broker:
        for record in chain(response.snapshot.records, *(entry.records for entry in response.entries)):
            if record.HasField("user"):
                record.no_op.SetInParent()
    await stream.send(response)


def _wanted(image: ClusterImage, request: GetMetadataRequest) -> Iterator[TopicInfo]:
    if request.all_topics:
        yield from (topic_info(image, topic) for topic in topics_by_name(image))
        return
    yield from (named_topic_info(image, name) for name in request.names)
    yield from (identified_topic_info(image, topic_id) for topic_id in request.topic_ids)
