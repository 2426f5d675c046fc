"""Acquires the records of a ShareFetch request, waiting until there are enough or the time is up."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.data_path.fetch import MAX_RESPONSE_BYTES
from streamkeep_broker.kafka.data_path.share_acknowledge import (
    UNKNOWN_PARTITION,
    Outcomes,
    readable_topic,
    unavailable,
)
from streamkeep_broker.kafka.forwarding import Failure
from streamkeep_broker.kafka.relay.arrivals import Delivery, Room
from streamkeep_broker.kafka.relay.link import IDLE_S, RelayLink
from streamkeep_broker.kafka.relay.merge import acquired_records, merge_batches
from streamkeep_broker.kafka.relay.permits import CLAIM_TIMEOUT_S
from streamkeep_broker.kafka.relay.relay import Demand
from streamkeep_broker.kafka.relay.sessions import ShareSession
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import (
    LeaderIdAndEpoch,
    ShareFetchedPartition,
    ShareFetchedTopic,
    ShareFetchRequest,
)
from streamkeep_broker.services.conversions import Conversions
from streamkeep_common.authorization.quotas import FETCH_BYTES
from streamkeep_common.authorization.terms import GROUP, READ
from streamkeep_common.errors import StreamkeepError, UnavailableError
from streamkeep_common.image import TopicImage
from streamkeep_common.limits import KIB

MAX_RECORDS: Final = 10_000
"""The most records in a response. A request could not list an acknowledge type for each of more."""
MIN_TOPIC_BYTES: Final = 128 * KIB
"""A session's topics divide the size of a response among them, but each is asked for this much."""
ROUND_TRIP_S: Final = 0.1
"""How long a host, or a consumer that is about to ask again, is given to do so."""
MAX_WAIT_S: Final = IDLE_S / 2
JAVA_CLIENT: Final = "apache-kafka-java"
"""Its programs cannot poll before they acknowledge. Yet it goes on fetching, into its buffer, if records
arrive just as a poll begins.
"""


class ShareFetch:
    """Serves one ShareFetch request: call `ask`, `acquire` and, whatever happens, `finish`."""

    def __init__(
        self,
        broker: BrokerServices,
        call: Call,
        request: ShareFetchRequest,
        session: ShareSession,
        conversions: Conversions,
    ) -> None:
        self._broker = broker
        self._call = call
        self._session = session
        self._number = session.request_count
        self._conversions = conversions
        self._links: dict[bytes, RelayLink] = {}
        self._unanswered: list[RelayLink] = []
        """The links that were not asking for records before this request. Their queues may have some."""
        self._responses: defaultdict[bytes, dict[int, ShareFetchedPartition]] = defaultdict(dict)
        quota = broker.access.throttling.limit(FETCH_BYTES, call.info)
        self._max_bytes = max(
            1, min(request.max_bytes, MAX_RESPONSE_BYTES, quota.value if quota else request.max_bytes)
        )
        self._min_bytes = max(1, min(request.min_bytes, self._max_bytes))
        self._room = Room(min(request.max_records, MAX_RECORDS), self._max_bytes)
        self._soon_s = broker.clock.monotonic() + ROUND_TRIP_S
        self._wait_s = max(ROUND_TRIP_S, min(request.max_wait_ms / 1_000, MAX_WAIT_S))
        self._deadline_s = broker.clock.monotonic() + self._wait_s

    @property
    def _is_latest(self) -> bool:
        return self._session.request_count == self._number

    @property
    def _is_wanted(self) -> bool:
        session = self._session
        return (
            self._is_latest
            and not (session.is_closed or session.permit.is_refused)
            and self._room.records > 0
        )

    async def ask(self) -> None:
        """Ask the queues for records. One write of a host then covers these and the acknowledgements."""
        session = self._session
        if self._call.connection.client_software == JAVA_CLIENT and session.awaits_acknowledgement:
            self._room.records = 0
            session.permit.buffering()
            await session.wait_until(lambda: not self._is_latest, self._soon_s)
        if not session.is_closed and self._room.records > 0:
            session.is_fetching = True
            session.permit.fetching()
        if not session.partitions:
            # librdkafka may ask a new leader before it adds the partition, and has one fetch at a time.
            self._deadline_s = self._soon_s
        await session.wait_until(
            lambda: session.config or session.config_problem or not self._is_wanted, self._deadline_s
        )
        for topic_id, partitions in session.partitions.items() if self._is_wanted else ():
            topic = readable_topic(self._broker, self._call, topic_id)
            if isinstance(topic, Failure):
                self._fail(topic_id, partitions, topic)
                continue
            known = frozenset(each for each in partitions if 0 <= each < len(topic.partitions))
            self._fail(topic_id, partitions - known, UNKNOWN_PARTITION)
            if known and session.config is not None:
                self._ask_for(topic, known)
            elif session.config_problem:
                self._fail(topic_id, known, unavailable(session.config_problem))

    def _ask_for(self, topic: TopicImage, partitions: frozenset[int]) -> None:
        try:
            link = self._links[topic.topic_id] = self._session.link_for(topic, self._call)
        except UnavailableError as error:
            self._fail(topic.topic_id, partitions, unavailable(error.message))
            return
        share_bytes = max(
            MAX_RESPONSE_BYTES // len(self._session.partitions), MIN_TOPIC_BYTES, self._min_bytes
        )
        link.used_s = self._broker.clock.monotonic()
        if not link.relay.is_asking:
            self._unanswered.append(link)
        link.relay.want(Demand(partitions, self._room.records, min(share_bytes, self._max_bytes)))
        link.wake()

    async def acquire(self) -> None:
        await self._wait_for_records()
        may_deliver = await self._wait_for_permit()
        # ACLs may have changed during the wait.
        if not (self._is_wanted and self._call.may(READ, GROUP, self._session.key.group)):
            return
        for topic_id, link in list(self._links.items()):
            topic = readable_topic(self._broker, self._call, topic_id)
            if isinstance(topic, Failure) or link.problem:
                failure = topic if isinstance(topic, Failure) else unavailable(link.problem)
                self._fail(topic_id, link.relay.demand.partitions, failure)
        deliveries = self._lock() if may_deliver else {}
        self._session.has_backlog = not self._room.records
        self.finish()
        if deliveries:
            self._session.unacknowledged = list(deliveries)
            await self._convert(deliveries)

    async def _wait_for_records(self) -> None:
        session = self._session
        await session.wait_until(lambda: self._has_enough() or session.permit.is_hurried, self._deadline_s)
        if session.permit.is_hurried and not self._has_enough():
            # Leaving before the hosts have answered would let another broker's backlog starve this one's.
            probed = [each for each in self._unanswered if not each.problem]
            for each in probed:
                each.relay.probe()
                each.wake()
            await session.wait_until(
                lambda: self._has_enough() or not any(each.relay.is_probing for each in probed),
                self._deadline_s,
            )
        # Otherwise a slow consumer would only ever get the topic whose host responds first.
        late = [each.relay for each in self._links.values() if each.relay.was_passed_over]
        if len(self._links) > 1:
            await session.wait_until(lambda: all(each.arrivals.record_count for each in late), self._soon_s)

    async def _wait_for_permit(self) -> bool:
        """Return whether there are records, and no other broker may be delivering to the consumer."""
        permit, links = self._session.permit, self._links.values()
        if not (self._is_wanted and any(it.may_deliver and it.relay.arrivals.record_count for it in links)):
            return False
        permit.claim()
        await self._session.wait_until(
            lambda: not (permit.is_claiming and self._is_wanted),
            self._broker.clock.monotonic() + CLAIM_TIMEOUT_S,
        )
        if permit.is_claiming and self._is_wanted:
            permit.time_out()
        return True

    def finish(self) -> None:
        """Stop asking for records, unless the consumer got none and will therefore ask again."""
        session, links, self._links = self._session, self._links, {}
        if not (self._is_latest and session.is_fetching):
            return
        others = len(self._broker.image().brokers) - 1 if session.permit.is_watching else 0
        session.is_fetching, session.rotation_s = False, min(others * self._wait_s, MAX_WAIT_S)
        linger_s = ROUND_TRIP_S + session.rotation_s if self._room.is_empty else 0
        for link in links.values():
            link.relay.want_until(self._broker.clock.monotonic() + linger_s)
            link.wake()
        session.report_state()

    def responses(self, acknowledged: Outcomes) -> list[ShareFetchedTopic]:
        for topic_id, outcomes in acknowledged.items():
            for partition, outcome in outcomes.items():
                response = self._response(topic_id, partition)
                response.acknowledge_error_code, response.acknowledge_error_message = (
                    outcome.code,
                    outcome.message,
                )
        return [
            ShareFetchedTopic(topic_id=topic_id, partitions=list(each.values()))
            for topic_id, each in self._responses.items()
        ]

    def _has_enough(self) -> bool:
        ready = [each.relay.arrivals for each in self._links.values() if each.may_deliver]
        count, size_bytes = (
            sum(each.record_count for each in ready),
            sum(each.decoded_bytes for each in ready),
        )
        if not self._is_wanted or count >= self._room.records or size_bytes >= self._min_bytes:
            return True
        return count > 0 and not self._call.connection.fetch_budget.has_room()  # Others need that memory.

    def _lock(self) -> dict[tuple[bytes, int], list[Delivery]]:
        deliveries, links, now_s = defaultdict(list), self._session.links, self._broker.clock.monotonic()
        for topic_id, link in list(links.items()):
            if (
                topic_id in self._links
                and link.may_deliver
                and (acquired := link.relay.acquire(self._room, now_s))
            ):
                links[topic_id] = links.pop(topic_id)
                for each in acquired:
                    deliveries[topic_id, each.partition].append(each)
        return deliveries

    async def _convert(self, deliveries: dict[tuple[bytes, int], list[Delivery]]) -> None:
        decoded_bytes, sent_bytes = self._max_bytes - self._room.decoded_bytes, 0
        self._call.connection.fetch_budget.charge(decoded_bytes)
        for (topic_id, partition), found in deliveries.items():
            response = self._response(topic_id, partition)
            try:
                response.records = await self._conversions.run(
                    merge_batches(found), attributes=0, size_bytes=decoded_bytes
                )
            except StreamkeepError as error:
                # The locks expire, which logs their offsets, and a lasting fault ends at the delivery limit.
                self._session.warn(
                    f"cannot convert partition {partition} at {found[0].start}: {error.message}"
                )
                response.error_code, response.error_message = ErrorCode.CORRUPT_MESSAGE, error.message
            else:
                response.acquired_records = acquired_records(found)
                sent_bytes += len(response.records)
        self._call.charge(sent_bytes)

    def _fail(self, topic_id: bytes, partitions: Iterable[int], failure: Failure) -> None:
        for partition in sorted(partitions):
            response = self._response(topic_id, partition)
            response.error_code, response.error_message = failure.code, failure.message
            self._deadline_s = self._soon_s
        if failure.message:
            self._session.warn(failure.message)
        if failure is not UNKNOWN_PARTITION and (link := self._session.links.get(topic_id)) is not None:
            link.relay.want(Demand())
            link.wake()

    def _response(self, topic_id: bytes, partition: int) -> ShareFetchedPartition:
        known = self._responses[topic_id]
        if partition not in known:
            known[partition] = ShareFetchedPartition(
                partition_index=partition, current_leader=LeaderIdAndEpoch()
            )
        return known[partition]
