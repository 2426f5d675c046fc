"""Applies the acknowledgements in a share session's request, and waits until they are stored."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import SUCCESS, Failure
from streamkeep_broker.kafka.relay.acknowledgements import ShareError, parse_acknowledgements
from streamkeep_broker.kafka.relay.link import RelayLink
from streamkeep_broker.kafka.relay.relay import not_locked
from streamkeep_broker.kafka.relay.sessions import ShareSession
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import (
    AcknowledgementBatch,
    ShareAcknowledgeRequest,
    ShareFetchRequest,
)
from streamkeep_common.authorization.terms import READ, TOPIC
from streamkeep_common.image import TopicImage

STORE_TIMEOUT_S: Final = 10.0
"""Long enough for a silent host to be replaced, and shorter than clients wait for a response."""

UNKNOWN_PARTITION: Final = Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

Outcomes = dict[bytes, dict[int, Failure]]
"""By topic id and partition."""


def readable_topic(broker: BrokerServices, call: Call, topic_id: bytes) -> TopicImage | Failure:
    if (topic := broker.image().topics.get(topic_id)) is None:
        return Failure(ErrorCode.UNKNOWN_TOPIC_ID)
    return Failure(code) if (code := call.check(READ, TOPIC, topic.name)) else topic


def unavailable(problem: str) -> Failure:
    """Clients retry after this code, whereas NOT_COORDINATOR would make their `poll` fail."""
    return Failure(ErrorCode.NOT_LEADER_OR_FOLLOWER, problem)


class _Awaited(NamedTuple):
    """One partition's acknowledgements, which are in the settlement with this number."""

    link: RelayLink
    number: int
    is_renewal: bool

    @property
    def is_confirmed(self) -> bool:
        """A renewal is not stored, but holds only while the host keeps the relay's leases."""
        return self.link.relay.stored >= self.number and (not self.is_renewal or self.link.may_deliver)


class ShareAcknowledge:
    """The acknowledgements of one request."""

    def __init__(self, broker: BrokerServices, call: Call, session: ShareSession) -> None:
        self._broker = broker
        self._call = call
        self._session = session
        self._outcomes: Outcomes = {}
        self._awaited: dict[tuple[bytes, int], _Awaited] = {}

    def apply(self, request: ShareFetchRequest | ShareAcknowledgeRequest) -> None:
        batches: dict[bytes, dict[int, list[AcknowledgementBatch]]] = {}
        for named in request.topics:
            for each in named.partitions:
                self._outcomes.setdefault(named.topic_id, {})[each.partition_index] = SUCCESS
                if each.acknowledgement_batches:
                    of_topic = batches.setdefault(named.topic_id, {})
                    of_topic.setdefault(each.partition_index, []).extend(each.acknowledgement_batches)
        for topic_id, partitions in batches.items():
            self._session.unacknowledged = ()
            topic = readable_topic(self._broker, self._call, topic_id)
            for partition, found in partitions.items():
                self._outcomes[topic_id][partition] = (
                    topic
                    if isinstance(topic, Failure)
                    else self._apply(topic, partition, found, is_renewal=request.is_renew_ack)
                )

    def _apply(
        self, topic: TopicImage, partition: int, batches: Sequence[AcknowledgementBatch], *, is_renewal: bool
    ) -> Failure:
        if not 0 <= partition < len(topic.partitions):
            return UNKNOWN_PARTITION
        try:
            parsed = parse_acknowledgements(batches, is_renewal=is_renewal)
            if (link := self._session.links.get(topic.topic_id)) is None:
                raise not_locked(parsed[0].start, parsed[0].end)
            link.relay.acknowledge(partition, parsed, self._broker.clock.monotonic())
        except ShareError as error:
            return Failure(error.code, error.message)
        link.wake()
        link.used_s = self._broker.clock.monotonic()
        self._awaited[topic.topic_id, partition] = _Awaited(link, link.relay.decided, is_renewal)
        return SUCCESS

    async def confirm(self) -> Outcomes:
        """Return the outcome for each partition that the request names, once the hosts have stored it."""
        await self._session.wait_until(
            lambda: all(each.link.has_ended or each.is_confirmed for each in self._awaited.values()),
            self._broker.clock.monotonic() + STORE_TIMEOUT_S,
        )
        for (topic_id, partition), each in self._awaited.items():
            if not each.is_confirmed:
                problem = each.link.problem or "the group's host has not confirmed this in time"
                self._outcomes[topic_id][partition] = unavailable(problem)
        return self._outcomes
