"""The Fetch streams over which a group host reads partitions for its work queues.

A stream carries the subscriptions of any number of queues to one leader. Each subscription has its own
credit and its own errors, so only the stream's failure affects them all.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from streamkeep_broker.groups.store import GroupEnvironment
from streamkeep_common import methods
from streamkeep_common.broker_streams import exchange
from streamkeep_common.errors import StreamkeepError, UnavailableError, from_rpc
from streamkeep_common.fetch_stream import FetchStream
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import RpcError
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_proto.v1.broker_pb2 import FetchedPartition, FetchResponse, FetchStart

DEAD_S = 3.0
"""A leader sends a heartbeat twice a second, so a stream that is silent for this long is broken."""
MAX_SUBSCRIPTIONS = 2_500
"""The most subscriptions of one stream. A leader allows 10,000, and counts those that are being stopped."""


class Subscription(NamedTuple):
    link: LeaderStream
    id: int


class Subscriber(NamedTuple):
    on_fetched: Callable[[Subscription, FetchedPartition], None]
    on_broken: Callable[[LeaderStream, StreamkeepError], None]


class LeaderStream(FetchStream[Subscriber]):
    """A Fetch stream to one broker. It ends at the first heartbeat that finds it without subscriptions."""

    def __init__(self, owner: LeaderStreams, broker_id: int, clock: Clock) -> None:
        super().__init__(broker_id, clock, lambda: None, dead_s=DEAD_S)  # New leaders appear in the image.
        self.owner = owner
        self.broker_id = broker_id

    def on_fetched(self, subscriber: Subscriber, fetched: FetchedPartition) -> None:
        subscriber.on_fetched(Subscription(self, fetched.subscription), fetched)

    def on_answered(self, response: FetchResponse, /) -> None:
        if not self.subscriptions and not response.partitions:
            raise UnavailableError("the stream is no longer needed")


class LeaderStreams:
    """Opens as few streams to each leader as its subscriptions need. They run in `tasks`."""

    def __init__(self, environment: GroupEnvironment, tasks: BackgroundTasks) -> None:
        self._environment = environment
        self._tasks = tasks
        self._streams: dict[int, list[LeaderStream]] = {}

    def subscribe(self, broker_id: int, start: FetchStart, subscriber: Subscriber) -> Subscription:
        """Start a subscription, whose number this fills in."""
        streams = self._streams.setdefault(broker_id, [])
        stream = next((each for each in streams if len(each.subscriptions) < MAX_SUBSCRIPTIONS), None)
        if stream is None:
            streams.append(stream := LeaderStream(self, broker_id, self._environment.clock))
            self._tasks.spawn(partial(self._run, stream))
        start.subscription = stream.add(subscriber)
        stream.request().start.append(start)
        return Subscription(stream, start.subscription)

    async def _run(self, stream: LeaderStream) -> None:
        try:
            error = await exchange(
                await self._environment.peers.open(stream.broker_id, methods.FETCH), stream
            )
        except RpcError as failure:
            error = from_rpc(failure)
        except StreamkeepError as failure:
            error = failure
        self._streams[stream.broker_id].remove(stream)
        for subscriber in list(stream.subscriptions.values()):
            subscriber.on_broken(stream, error)
