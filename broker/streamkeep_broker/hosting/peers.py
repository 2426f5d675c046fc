"""Makes the RPCs that group and transaction hosts exchange with other brokers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, TypeVar, cast

from google.protobuf.message import Message

from streamkeep_common.errors import LeaderNotAvailableError, ShuttingDownError, TimedOutError, from_rpc
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams.network import (
    CallInfo,
    Channel,
    ClientStream,
    Network,
    RpcError,
    Status,
    StreamMethod,
    UnaryHandler,
    UnaryMethod,
)

CALL_TIMEOUT_S = 4.0
CALL_LANE = -1
"""Calls have their own connection, so that replacing it ends no stream."""

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


class Peers:
    """Makes RPCs to the brokers of the cluster. A unary call to this broker itself bypasses the network.

    `local_handler` returns this broker's own handler for an RPC method.
    """

    def __init__(
        self, broker_id: int, network: Network, local_handler: Callable[[UnaryMethod[Any, Any]], UnaryHandler]
    ) -> None:
        self.image = ClusterImage()
        self._broker_id = broker_id
        self._network = network
        self._local_handler = local_handler
        self._channels: dict[tuple[int, int], tuple[str, Channel]] = {}
        self.is_closed = False
        self._unreached: set[int] = set()
        self._waiting: dict[asyncio.Timeout, int] = {}
        """The target broker id of each call in flight, keyed by the call's timeout."""

    def image_changed(self, image: ClusterImage) -> None:
        """Store new cluster metadata, and time out the pending calls to brokers that are now fenced.

        Those calls would otherwise keep waiting, because a suspended process keeps its connections open. The
        same goes for a broker that has just been set aside, whose partitions have other leaders now.
        """
        before, self.image = self.image, image
        for timeout, broker_id in self._waiting.items():
            broker, known = image.brokers.get(broker_id), before.brokers.get(broker_id)
            is_gone = (
                broker is None or broker.fenced or (broker.set_aside and not (known and known.set_aside))
            )
            if is_gone and not timeout.expired():
                timeout.reschedule(asyncio.get_running_loop().time())

    async def call(self, broker_id: int, method: UnaryMethod[Q, R], request: Q) -> R:
        """Call a broker once, without retrying. Raises StreamkeepError if the RPC fails or times out.

        Errors inside the response are left to the caller.
        """
        timeout = asyncio.timeout(CALL_TIMEOUT_S)
        try:
            async with timeout:
                self._waiting[timeout] = broker_id
                if broker_id == self._broker_id:
                    return cast("R", await self._local_handler(method)(request, CallInfo(peer="")))
                channel = await self._channel(broker_id, CALL_LANE)
                return await channel.call(method, request, timeout_s=CALL_TIMEOUT_S)
        except TimeoutError:
            self._unreached.add(broker_id)
            raise TimedOutError(f"broker {broker_id} did not respond in time") from None
        except RpcError as error:
            if error.status is not Status.UNIMPLEMENTED:  # An older broker has answered, so the link is good.
                self._unreached.add(broker_id)
            raise from_rpc(error) from None
        finally:
            self._waiting.pop(timeout, None)

    async def reconnect(self, broker_id: int) -> None:
        """Time out the pending calls to a broker, and use a new connection for the next ones."""
        for timeout, called_id in self._waiting.items():
            if called_id == broker_id and not timeout.expired():
                timeout.reschedule(asyncio.get_running_loop().time())
        _, channel = self._channels.pop((broker_id, CALL_LANE), ("", None))
        if channel is not None:
            await asyncio.sleep(0)  # so that the calls end by their timeouts
            await channel.close()

    def take_unreached(self) -> set[int]:
        """Return the brokers to which a call has failed since this was last called."""
        unreached, self._unreached = self._unreached, set()
        return unreached

    async def open(self, broker_id: int, method: StreamMethod[Q, R], *, lane: int = 0) -> ClientStream[Q, R]:
        """Start a stream. It uses the network even if the broker is this one.

        Each `lane` has its own connection, because one carries a limited number of streams.
        """
        return (await self._channel(broker_id, lane)).open(method)

    async def close(self) -> None:
        self.is_closed = True
        channels, self._channels = self._channels, {}
        for _, channel in channels.values():
            await channel.close()

    async def _channel(self, broker_id: int, lane: int) -> Channel:
        if self.is_closed:
            raise ShuttingDownError("this broker is stopping")
        broker = self.image.brokers.get(broker_id)
        if broker is None:
            raise LeaderNotAvailableError("the partition has no leader")
        address, known = self._channels.get((broker_id, lane), ("", None))
        if known is not None and address == broker.address:
            return known
        channel = self._network.dial(broker.address)
        self._channels[broker_id, lane] = (broker.address, channel)
        if known is not None:
            await known.close()
        return channel
