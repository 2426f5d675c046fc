"""Accepts followers' replication streams, validates their first messages, and closes them at shutdown."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.pushing import push_stream
from streamkeep_broker.replication.pushing.push_stream import PushStream, ReplicaServerStream
from streamkeep_broker.streaming.stream_service import StreamService
from streamkeep_common.seams import Clock, RpcError, Status
from streamkeep_proto.v1.replication_pb2 import ReplicateRequest


class Observer(push_stream.Observer, Protocol):
    """Receives the replication service's events, to count them in the broker's metrics."""

    def replication_streams(self, count: int) -> None: ...


class ReplicateService(StreamService):
    """Serves the replication streams that followers open to this broker.

    `cluster_id` returns an empty string until the id is known, and followers are rejected until then.
    """

    def __init__(
        self,
        *,
        partitions: Partitions,
        clock: Clock,
        broker_id: int,
        cluster_id: Callable[[], str],
        window_bytes: int,
        catch_up_rate_bytes: int,
        observer: Observer,
    ) -> None:
        super().__init__(observer.replication_streams)
        self._partitions = partitions
        self._clock = clock
        self._window_bytes = window_bytes
        self._catch_up_rate_bytes = catch_up_rate_bytes
        self._observer = observer
        self._broker_id = broker_id
        self._cluster_id = cluster_id

    async def handle(self, stream: ReplicaServerStream) -> None:
        """Serve a follower's stream until the follower closes it or falls silent, or this broker stops."""
        request = await stream.receive()
        if request is not None:
            self._check_hello(request)
            await self.serve(self._push_stream(stream, request))

    def _push_stream(self, stream: ReplicaServerStream, request: ReplicateRequest) -> PushStream:
        return PushStream(
            stream,
            request,
            partitions=self._partitions,
            clock=self._clock,
            window_bytes=self._window_bytes,
            rate_bytes=self._catch_up_rate_bytes if request.hello.catch_up else -1,
            observer=self._observer,
            closing=lambda: self.closing,
        )

    def _check_hello(self, request: ReplicateRequest) -> None:
        hello = request.hello
        if hello.broker_id < 1 or hello.broker_epoch < 1:
            raise RpcError(
                Status.INVALID_ARGUMENT, "the first request must carry the follower's broker id and epoch"
            )
        if hello.leader_id != self._broker_id:
            raise RpcError(
                Status.FAILED_PRECONDITION, f"this is broker {self._broker_id}, not {hello.leader_id}"
            )
        if hello.cluster_id != self._cluster_id():
            raise RpcError(
                Status.FAILED_PRECONDITION,
                f"this broker is in cluster {self._cluster_id() or '(none yet)'}, not {hello.cluster_id}",
            )
