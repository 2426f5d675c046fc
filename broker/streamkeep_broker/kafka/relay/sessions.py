"""A broker's share sessions: their epochs, their partitions, and a relay for each of their topics."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from hashlib import sha256
from itertools import count
from typing import Final, NamedTuple

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.shares.calls import read_configs
from streamkeep_broker.groups.shares.configs import ShareConfig
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.relay.acknowledgements import ShareError
from streamkeep_broker.kafka.relay.link import RETRY_S, RelayLink
from streamkeep_broker.kafka.relay.permits import ArbiterLinks, Permit
from streamkeep_broker.kafka.relay.relay import Demand, Relay
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import (
    CLOSING_EPOCH,
    MAX_EPOCH,
    OPENING_EPOCH,
    ShareFetchRequest,
)
from streamkeep_broker.services.share_arbiter import CONSUMER_BYTES
from streamkeep_common.errors import StreamkeepError, UnavailableError
from streamkeep_common.image import TopicImage
from streamkeep_common.platforms import open_file_limit
from streamkeep_common.tasks import BackgroundTasks

CONFIG_REFRESH_S: Final = 2.0
MAX_SESSION_PARTITIONS: Final = 10_000
MAX_RELAYS: Final = 10_000
"""The most pairs of share session and topic on one broker."""
RELAYS_PER_LANE: Final = 500
"""How many relays share a connection to a host if they must use gRPC, which allows 1,000 streams."""
WARNING_INTERVAL_S: Final = 10.0

_logger = logging.getLogger(__name__)


class SessionKey(NamedTuple):
    """The principal is part of the key, because describing a group reveals its member ids."""

    principal: str
    group: str
    member_id: str

    @property
    def digest(self) -> bytes:
        return sha256(repr(tuple(self)).encode()).digest()[:CONSUMER_BYTES]


class ShareSession:
    """One consumer's session on this broker. It ends with the connection that opened it last."""

    def __init__(self, sessions: ShareSessions, broker: BrokerServices, key: SessionKey) -> None:
        self.key = key
        self.next_epoch = 1
        self.request_count = 0
        """Only the latest request acquires records. An earlier one may still wait, on another connection."""
        self.partitions: dict[bytes, frozenset[int]] = {}
        self.links: dict[bytes, RelayLink] = {}
        """By topic id, beginning with the topic that was served longest ago."""
        self.config: ShareConfig | None = None
        self.config_problem = ""
        self.has_backlog = False
        """Whether the last response was full."""
        self.is_fetching = self.is_closed = False
        self.unacknowledged: Collection[tuple[bytes, int]] = ()
        """The partitions of the last delivery, until the consumer acknowledges anything."""
        self.rotation_s = 0.0
        """How long the consumer may wait at other brokers before it asks here again."""
        self.permit = Permit(sessions.arbiters, key.group, key.digest, self._obey)
        self.warn = partial(sessions.warn, key.group)
        self._sessions = sessions
        self._broker = broker
        self._changed = asyncio.Event()
        self._config_due_s = -float("inf")

    @property
    def has_locks(self) -> bool:
        return any(each.relay.locks.record_count for each in self.links.values())

    @property
    def awaits_acknowledgement(self) -> bool:
        """Whether the last delivery is untouched, and can still be acknowledged here."""
        image = self._broker.image()
        return self.has_locks and any(
            partition in self.partitions.get(topic_id, ())
            and (found := image.partition(topic_id, partition)) is not None
            and found.leader == self._broker.settings.id
            for topic_id, partition in self.unacknowledged
        )

    def notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def want_until(self, time_s: float) -> None:
        for link in self.links.values():
            link.relay.want_until(time_s)
            link.wake()

    def report_state(self) -> None:
        """Between fetches, tell the arbiter if the consumer has finished its records, and if others wait."""
        if self.is_fetching or self.has_locks:
            return
        self.permit.settle()
        if self.permit.is_watching and any(each.relay.arrivals.record_count for each in self.links.values()):
            self.permit.offer()
            for link in self.links.values():  # They go back unless the consumer comes for them.
                link.relay.want_until(self._broker.clock.monotonic())

    def _obey(self) -> None:
        if self.permit.is_refused:
            for link in self.links.values():
                link.relay.want(Demand())
                link.wake()
        self.notify()

    def _link_changed(self) -> None:
        self.report_state()
        self._refresh_config()  # A lock may end long after the request that took it.
        self.notify()

    async def wait_until(self, holds: Callable[[], object], deadline_s: float) -> None:
        """Wait until a condition on the session or its links holds, or the monotonic deadline has passed."""
        if not holds():
            with suppress(TimeoutError):
                async with asyncio.timeout(deadline_s - self._broker.clock.monotonic()):
                    await self._changed.wait()
                    while not holds():
                        await self._changed.wait()

    def update_partitions(self, request: ShareFetchRequest) -> None:
        if request.share_session_epoch == OPENING_EPOCH:
            self.partitions.clear()
        for topic in request.topics:
            if added := frozenset(each.partition_index for each in topic.partitions):
                self.partitions[topic.topic_id] = added.union(self.partitions.get(topic.topic_id, ()))
        for forgotten in request.forgotten_topics_data:
            known = self.partitions.pop(forgotten.topic_id, frozenset())
            if left := known.difference(forgotten.partitions):
                self.partitions[forgotten.topic_id] = left
            for partition in known - left:
                self._unlock_if_moved(forgotten.topic_id, partition)
        for topic_id, link in self.links.items():
            if topic_id not in self.partitions:
                link.relay.want(Demand())
        if sum(map(len, self.partitions.values())) > MAX_SESSION_PARTITIONS:
            self._sessions.close(self, fails_locked=False)
            raise ShareError(
                ErrorCode.INVALID_REQUEST,
                f"a share session can have at most {MAX_SESSION_PARTITIONS} partitions",
            )

    def _unlock_if_moved(self, topic_id: bytes, partition: int) -> None:
        """Clients that have turned to a new leader send no more acknowledgements to the old one."""
        found, link = self._broker.image().partition(topic_id, partition), self.links.get(topic_id)
        if link is not None and found is not None and found.leader != self._broker.settings.id:
            link.relay.unlock(partition)
            link.wake()

    def link_for(self, topic: TopicImage, call: Call) -> RelayLink:
        """Return the topic's link, and start one if needed. The group's configs must be known."""
        if (link := self.links.get(topic.topic_id)) is None or not link.is_open:
            assert self.config is not None
            link = RelayLink(
                self._broker,
                Relay(self.config),
                group=self.key.group,
                topic=topic,
                client_id=call.info.client_id,
                budget=call.connection.shared_fetch_budget,
                on_change=self._link_changed,
            )
            self._sessions.start(link, partial(self._link_ended, topic.topic_id, link))
            self.links[topic.topic_id] = link
        return link

    def _link_ended(self, topic_id: bytes, link: RelayLink) -> None:
        if self.links.get(topic_id) is link:
            del self.links[topic_id]
        # After a truncation, the consumer could otherwise acknowledge new records at its locks' offsets.
        if link.relay.locks.record_count and topic_id in self._broker.image().topics:
            self._sessions.close(self, fails_locked=False)

    def begin_request(self) -> None:
        """End the wait of any earlier request, and start to read the group's configs if that is due."""
        self.request_count += 1
        self.is_fetching = False
        self.want_until(self._broker.clock.monotonic())
        self.notify()
        self._refresh_config()

    def _refresh_config(self) -> None:
        if not self.is_closed and self._broker.clock.monotonic() >= self._config_due_s:
            self._config_due_s, self.config_problem = float("inf"), ""
            self._sessions.tasks.spawn(self._read_config)

    async def _read_config(self) -> None:
        broker = self._broker
        try:
            configs = await read_configs(broker.hosts.peers, self.key.group)
        except StreamkeepError as error:
            self.config_problem = f"cannot read the configs of group {self.key.group}: {error.message}"
        else:
            self.config, self.config_problem = ShareConfig.of(configs, broker.settings), ""
            for link in self.links.values():
                link.relay.config = self.config
        self._config_due_s = broker.clock.monotonic() + (CONFIG_REFRESH_S if self.config else RETRY_S)
        self.notify()


class ShareSessions:
    """Opens, finds and closes share sessions. A connection has at most one."""

    def __init__(self, broker: BrokerServices) -> None:
        self.tasks = BackgroundTasks("a share session", broker.on_failure)
        self.arbiters = ArbiterLinks(broker, self.tasks)
        self._broker = broker
        self._sessions: dict[SessionKey, ShareSession] = {}
        self._owners: dict[ShareSession, _Owner] = {}
        self._lanes: Counter[int] = Counter()
        self._is_stopping = False
        self._max_relays = min(MAX_RELAYS, open_file_limit() // 8)  # Each has a connection, with two ends.
        self._next_warning_s = -float("inf")

    def open(self, key: SessionKey, call: Call) -> ShareSession:
        """Start a session, or restart its epochs. Its locks stay."""
        if self._is_stopping or call.connection.closed.done():
            raise ShareError(ErrorCode.SHARE_SESSION_NOT_FOUND, "the connection is closing")
        session = self._sessions.get(key) or ShareSession(self, self._broker, key)
        owner = call.connection.state(_Owner)
        if owner.session is None:
            call.connection.closed.add_done_callback(lambda _: self._disown(owner))
        elif owner.session is not session:
            self._disown(owner)
        self._sessions[key], self._owners[session], owner.session = session, owner, session
        session.next_epoch, session.unacknowledged = 1, ()
        return session

    def resume(self, key: SessionKey, epoch: int) -> ShareSession:
        """Return the session for a request that continues or closes it. Raises ShareError."""
        if epoch == OPENING_EPOCH:
            raise ShareError(
                ErrorCode.INVALID_SHARE_SESSION_EPOCH, "only ShareFetch can open a share session"
            )
        if (session := self._sessions.get(key)) is None:
            raise ShareError(ErrorCode.SHARE_SESSION_NOT_FOUND, "this broker has no such share session")
        if epoch not in (session.next_epoch, CLOSING_EPOCH):
            raise ShareError(
                ErrorCode.INVALID_SHARE_SESSION_EPOCH, f"expected the epoch {session.next_epoch}, not {epoch}"
            )
        session.next_epoch = session.next_epoch % MAX_EPOCH + 1
        return session

    def close(self, session: ShareSession, *, fails_locked: bool) -> None:
        """End a session. Only an end that the consumer has caused `fails_locked`, which may drop records."""
        if not session.is_closed:
            session.is_closed = True
            del self._sessions[session.key], self._owners[session]
            for link in session.links.values():
                link.close(fails_locked=fails_locked)
            session.permit.close()
            session.notify()

    def warn(self, group: str, problem: str) -> None:
        """Log why a group gets no records, because its clients retry without a word."""
        if (now_s := self._broker.clock.monotonic()) >= self._next_warning_s:
            self._next_warning_s = now_s + WARNING_INTERVAL_S
            _logger.warning("share group %s gets no records: %s", group, problem)

    def stop(self) -> None:
        self._is_stopping = True
        for session in list(self._owners):
            self.close(session, fails_locked=False)

    def _disown(self, owner: _Owner) -> None:
        if owner.session is not None and self._owners.get(owner.session) is owner:
            self.close(owner.session, fails_locked=True)

    def start(self, link: RelayLink, on_end: Callable[[], None]) -> None:
        """Run a link. Raises UnavailableError if the broker has too many."""
        if self._lanes.total() >= self._max_relays:
            raise UnavailableError(
                f"this broker already serves {self._max_relays} pairs of share consumer and topic; the "
                f"limit is {MAX_RELAYS}, or an eighth of its open file limit"
            )
        lane = next(each for each in count(1) if self._lanes[each] < RELAYS_PER_LANE)

        async def run() -> None:
            await link.run(lane)
            self._lanes[lane] -= 1
            on_end()

        self._lanes[lane] += 1
        self.tasks.spawn(run)


class _Owner:
    """The session that a connection opened last."""

    session: ShareSession | None = None

    @property
    def has_locks(self) -> bool:
        return self.session is not None and self.session.has_locks
