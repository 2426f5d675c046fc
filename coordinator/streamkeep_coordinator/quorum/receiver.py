"""Receives Raft messages from other coordinators. The `admission` module decides which are accepted."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from streamkeep_common.errors import InvalidRequestError, RemovedError, StreamkeepError
from streamkeep_common.methods import EXCHANGE, INSTALL_SNAPSHOT, PROBE, RAFT_SERVICE
from streamkeep_common.minimum_level import check_not_outdated, is_outdated
from streamkeep_common.seams import CallInfo, RpcError, ServerStream, Service, Status, StreamMethod
from streamkeep_common.seams.network import StreamHandler
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_coordinator.quorum.admission import Admission, admit, check_hello, check_message, refusal
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_proto.v1.metadata_pb2 import QuorumRecord
from streamkeep_proto.v1.raft_pb2 import (
    ProbeRequest,
    ProbeResponse,
    RaftEnvelope,
    RaftHello,
    RaftMessage,
    RaftRefusal,
    SnapshotChunk,
    SnapshotInstalled,
)

FIRST_MESSAGE_TIMEOUT_S = 3.0
"""How long to wait for a peer's first message, which identifies it, before closing the stream."""

InstallHandler = Callable[[ServerStream[SnapshotChunk, SnapshotInstalled]], Awaitable[None]]


class PeerHandler(Protocol):
    """Handles the Raft messages from other coordinators that `RaftReceiver` has accepted."""

    def committed_quorum(self) -> tuple[QuorumRecord | None, int]:
        """Return the latest quorum known to be committed, and the index of its entry."""
        ...

    async def join(self, cluster_id: str, cluster_epoch: int) -> None:
        """Durably assign the data directory to this cluster."""
        ...

    def on_hello(self, hello: RaftHello) -> None:
        """Record the identity and address of an admitted coordinator."""
        ...

    def step(self, message: RaftMessage) -> None:
        """Handle a message from an admitted coordinator."""
        ...


class RaftReceiver:
    """Serves RaftService, through which other coordinators send Raft messages and snapshots.

    `probe` returns this coordinator's identity and state. `install` handles an incoming snapshot stream.
    `on_older_server` receives the name of a coordinator that is refused for running an older release.
    """

    def __init__(
        self,
        local: LocalCoordinator,
        handler: PeerHandler,
        *,
        probe: Callable[[], ProbeResponse],
        install: InstallHandler,
        on_older_server: Callable[[str], None],
    ) -> None:
        self._local = local
        self._handler = handler
        self._probe = probe
        self._install = install
        self._on_older_server = on_older_server
        self._open: dict[asyncio.Timeout, None] = {}

    def service(self) -> Service:
        streams: dict[StreamMethod[Any, Any], StreamHandler] = {
            EXCHANGE: self.exchange,
            INSTALL_SNAPSHOT: self._install,
        }
        return Service(RAFT_SERVICE, {PROBE: self.probe}, streams)

    async def probe(self, _request: ProbeRequest, _info: CallInfo) -> ProbeResponse:
        return self._probe()

    async def exchange(self, stream: ServerStream[RaftEnvelope, RaftRefusal]) -> None:
        """Serve a peer's stream: first the message that identifies the peer, and then its Raft messages.

        This returns when the stream ends or a message is invalid.
        """
        try:
            async with RunningTimeout(FIRST_MESSAGE_TIMEOUT_S):
                envelope = await stream.receive()
        except TimeoutError:
            raise RpcError(
                Status.DEADLINE_EXCEEDED, "timed out waiting for the first message on the stream"
            ) from None
        if envelope is None:
            return
        try:
            await self.accept_hello(envelope.hello)
            await self._listen_until_hung_up(stream, envelope.hello)
        except StreamkeepError as error:
            await stream.send(refusal(error, self._local.identity))

    def hang_up(self) -> None:
        """Close all incoming message streams, which the peers would otherwise keep open."""
        for stream in self._open:
            stream.reschedule(asyncio.get_running_loop().time())

    async def accept_hello(self, hello: RaftHello) -> None:
        """Accept the coordinator that identified itself with `hello`, or raise the reason for rejecting it.

        If this coordinator belongs to no cluster yet, it joins the sender's cluster.
        """
        if self._check(hello) is Admission.JOIN:
            await self._handler.join(hello.cluster_id, hello.cluster_epoch)
        self._handler.on_hello(hello)

    def _check(self, hello: RaftHello) -> Admission:
        check_hello(hello)
        outcome = admit(hello, self._local.identity, *self._handler.committed_quorum())
        if isinstance(outcome, StreamkeepError):
            raise outcome
        # Only the highest level tells the release: 0.8.0 also supports levels below this one's minimum.
        sender = f"coordinator {hello.coordinator_id}"
        if is_outdated(hello.max_feature_level):
            self._on_older_server(sender)
        check_not_outdated(hello.max_feature_level, sender)
        return outcome

    async def _listen_until_hung_up(
        self, stream: ServerStream[RaftEnvelope, RaftRefusal], hello: RaftHello
    ) -> None:
        try:
            async with asyncio.timeout(None) as end:
                self._open[end] = None
                try:
                    await self._listen(stream, hello)
                finally:
                    del self._open[end]
        except TimeoutError:
            return

    async def _listen(self, stream: ServerStream[RaftEnvelope, RaftRefusal], hello: RaftHello) -> None:
        peer = (hello.coordinator_id, hello.directory_id)
        _, quorum_index = self._handler.committed_quorum()
        while (envelope := await stream.receive()) is not None:
            if self._handler.committed_quorum()[1] != quorum_index:
                _, quorum_index = self._handler.committed_quorum()
                if not self._is_still_in(hello):
                    return
            message = envelope.message
            check_message(message)
            if (message.sender, message.sender_directory_id) != peer:
                raise InvalidRequestError(
                    "the Raft message's sender is not the coordinator that opened the stream"
                )
            self._handler.step(message)

    def _is_still_in(self, hello: RaftHello) -> bool:
        """Return False if the peer that sent `hello` has since been removed from the quorum."""
        try:
            self._check(hello)
        except RemovedError:
            # The peer will reconnect, and is accepted if it knows of a later quorum that includes it.
            return False
        return True
