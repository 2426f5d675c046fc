"""Asks the arbiter on a group's host whether a share session may deliver; see `groups/shares/arbiter.py`.

A session whose arbiter cannot be reached delivers without asking, so the arbiter's failure stops nothing.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.shares.calls import host_of
from streamkeep_common import methods
from streamkeep_common.broker_streams import run_stream
from streamkeep_common.errors import LeaderNotAvailableError, TimedOutError, UnavailableError
from streamkeep_common.seams.network import ClientStream
from streamkeep_common.tasks import AutoResetEvent, BackgroundTasks
from streamkeep_proto.v1.share_groups_pb2 import (
    ORDER_DELIVER,
    ORDER_HURRY,
    ORDER_REST,
    ORDER_WATCH,
    SESSION_BUFFERING,
    SESSION_CLAIMING,
    SESSION_CLOSED,
    SESSION_FETCHING,
    SESSION_OFFERING,
    SESSION_SETTLED,
    SessionEvent,
    SessionOrder,
    SessionOrders,
    SessionReports,
)

CLAIM_TIMEOUT_S: Final = 2.0
RECONNECT_S: Final = 0.5

_logger = logging.getLogger(__name__)


class Permit:
    """One session's standing with its arbiter. `on_change` is called after each order."""

    def __init__(
        self, links: ArbiterLinks, group: str, consumer: bytes, on_change: Callable[[], None]
    ) -> None:
        self.is_watching = False
        """Whether the consumer has sessions on other brokers."""
        self.is_claiming = self.is_refused = self.is_hurried = False
        """The state of the latest request."""
        self._links = links
        self._group = group
        self._consumer = consumer
        self._on_change = on_change
        self._link: _Link | None = None
        self._has_delivered = self._has_offered = False

    def fetching(self) -> None:
        self.is_claiming = self.is_refused = self.is_hurried = False
        self._has_delivered = self._has_offered = False
        if (link := self._links.find(self._group)) is not self._link:
            self.close()
            self._link = link
            if link is not None:
                link.permits[self._consumer] = self
        self._report(SESSION_FETCHING)

    def buffering(self) -> None:
        self._report(SESSION_BUFFERING)

    def claim(self) -> None:
        """Ask to deliver. The session may once it `is_claiming` no longer, unless it `is_refused`."""
        self.is_claiming = self._link is not None
        self._report(SESSION_CLAIMING)

    def time_out(self) -> None:
        """Give up on an arbiter that has not answered the claim."""
        if self._link is not None:
            self._link.time_out()

    def settle(self) -> None:
        if self._has_delivered:
            self._has_delivered = False
            self._report(SESSION_SETTLED)

    def offer(self) -> None:
        if not self._has_offered:
            self._has_offered = True
            self._report(SESSION_OFFERING)

    def close(self) -> None:
        if self._link is not None:
            self._report(SESSION_CLOSED)
            del self._link.permits[self._consumer]
        self._link, self.is_watching, self.is_claiming = None, False, False

    def obey(self, order: SessionOrder.ValueType) -> None:
        if order == ORDER_DELIVER:
            self.is_claiming, self._has_delivered = False, True
        elif order == ORDER_REST:
            self.is_claiming, self.is_refused = False, True
        self.is_hurried |= order == ORDER_HURRY
        self.is_watching |= order == ORDER_WATCH
        self._on_change()

    def disconnected(self) -> None:
        self.close()
        self._on_change()

    def _report(self, event: SessionEvent.ValueType) -> None:
        if self._link is not None:
            self._link.report(self._consumer, event)


class _Link:
    """The stream to one host, for all sessions of its groups."""

    def __init__(self) -> None:
        self.permits: dict[bytes, Permit] = {}
        self.has_timed_out = False
        self._reports = SessionReports()
        self._woken = AutoResetEvent()

    def report(self, consumer: bytes, event: SessionEvent.ValueType) -> None:
        self._reports.consumers.append(consumer)
        self._reports.events.append(event)
        self._woken.set()

    def time_out(self) -> None:
        self.has_timed_out = True
        self.drop_permits()

    def drop_permits(self) -> None:
        for each in list(self.permits.values()):
            each.disconnected()

    # --- StreamHandler ---

    async def send_loop(self, stream: ClientStream[SessionReports, SessionOrders]) -> None:
        while await self._woken.wait() and not self.has_timed_out:
            reports, self._reports = self._reports, SessionReports()
            await stream.send(reports)

    def on_message(self, message: SessionOrders) -> None:
        for consumer, order in zip(message.consumers, message.orders, strict=True):
            if (permit := self.permits.get(consumer)) is not None:
                permit.obey(order)

    def on_silence(self) -> None:
        if self.has_timed_out:
            raise TimedOutError("it does not respond")
        if not self.permits:
            raise UnavailableError("the stream is no longer needed")


class ArbiterLinks:
    """A broker's streams to the arbiters."""

    def __init__(self, broker: BrokerServices, tasks: BackgroundTasks) -> None:
        self._broker = broker
        self._tasks = tasks
        self._links: dict[int, _Link] = {}
        self._retry_s: dict[int, float] = {}

    def find(self, group: str) -> _Link | None:
        """Return the link to the group's arbiter, or None if none is needed or available."""
        image, host = self._broker.image(), 0
        if len(image.brokers) > 1:
            with suppress(LeaderNotAvailableError):
                host = host_of(image, group)
        if not host or self._broker.clock.monotonic() < self._retry_s.get(host, -math.inf):
            return None
        if (link := self._links.get(host)) is None:
            link = self._links[host] = _Link()
            self._tasks.spawn(lambda: self._run(host))
        return None if link.has_timed_out else link

    async def _run(self, host: int) -> None:
        link, peers = self._links[host], self._broker.hosts.peers
        error = await run_stream("a stream to an arbiter", lambda: peers.open(host, methods.ARBITRATE), link)
        del self._links[host]
        if link.permits or link.has_timed_out:
            _logger.debug("share sessions deliver without their arbiter, broker %d: %s", host, error)
            pause_s = CLAIM_TIMEOUT_S if link.has_timed_out else RECONNECT_S
            self._retry_s[host] = self._broker.clock.monotonic() + pause_s
            link.drop_permits()
