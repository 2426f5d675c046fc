"""Forwards a Kafka client's administrative requests to the active coordinator (Kafka's controller).

As in KIP-590, the coordinator runs each call under the client's principal, so ACLs, quotas and auditing apply
as usual.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final, TypeVar

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.wire.errors import ErrorCode, Overrides, error_code
from streamkeep_common.errors import StreamkeepError, raise_if_error, to_proto
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_common.seams import CallInfo, UnaryMethod
from streamkeep_common.seams.network import Q, R
from streamkeep_common.security.server_calls import forwarding_headers
from streamkeep_proto.v1 import errors_pb2 as ours
from streamkeep_proto.v1.coordinator_pb2 import TopicOutcome

T = TypeVar("T")

DEFAULT_TIMEOUT_MS: Final = 5_000
"""The default timeout of a request that the broker forwards to the cluster's active coordinator.

It is long enough for a new coordinator to be elected and for the broker to connect to it.
"""
MAX_TIMEOUT_MS: Final = 60_000
TOPICS_PER_CALL: Final = 1_000
"""The most topics that the coordinator accepts in one request."""
MIN_ATTEMPT_S: Final = 0.5

_CODES: Final[Overrides] = {
    ours.UNAVAILABLE: ErrorCode.REQUEST_TIMED_OUT,
    ours.SHUTTING_DOWN: ErrorCode.REQUEST_TIMED_OUT,
    ours.NOT_ACTIVE: ErrorCode.REQUEST_TIMED_OUT,
    ours.ELIGIBLE_LEADERS_NOT_AVAILABLE: ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
}


@dataclass(frozen=True, slots=True)
class Failure:
    """Why one item of an administrative request failed, in Kafka's terms."""

    code: ErrorCode
    message: str | None = None

    @classmethod
    def of(cls, error: StreamkeepError | ours.Error) -> Failure:
        """Convert a Streamkeep error. An unreachable coordinator gives REQUEST_TIMED_OUT, as in Kafka."""
        return cls(error_code(error, _CODES), error.message)


def bounded_timeout_ms(requested_ms: int) -> int:
    """Return how long to wait for an admin request, given the timeout that the client requested.

    The timeout is kept within limits, because some clients send 0 and still expect a result.
    """
    return min(max(requested_ms, DEFAULT_TIMEOUT_MS), MAX_TIMEOUT_MS)


class Forwarder:
    """Calls the active coordinator on behalf of clients. Only idempotent calls may be forwarded."""

    def __init__(self, broker: BrokerServices) -> None:
        self._broker = broker

    async def call(
        self, method: UnaryMethod[Q, R], request: Q, client: CallInfo, *, timeout_ms: int = DEFAULT_TIMEOUT_MS
    ) -> R:
        """Make a call, retrying until the timeout while no coordinator is active.

        Raises StreamkeepError if the call fails or the response has a top-level error.
        """
        broker = self._broker
        forwarded = replace(method, headers=forwarding_headers(client))
        deadline_s = broker.clock.monotonic() + timeout_ms / 1_000

        async def attempt() -> R:
            timeout_s = max(deadline_s - broker.clock.monotonic(), MIN_ATTEMPT_S)
            response = await broker.session.call(forwarded, request, timeout_s=timeout_s)
            raise_if_error(getattr(response, "error", ours.Error()))
            return response

        policy = RetryPolicy(max_wait_ms=200, budget_ms=timeout_ms)
        return await call_with_retries(attempt, clock=broker.clock, rng=broker.rng, policy=policy)

    async def change_topics(
        self,
        method: UnaryMethod[Q, Any],
        request: Callable[[list[T]], Q],
        items: Sequence[T | Failure],
        client: CallInfo,
        *,
        timeout_ms: int = DEFAULT_TIMEOUT_MS,
    ) -> list[TopicOutcome | Failure]:
        """Forward topic changes to the active coordinator, and return one result per item, in order.

        Items that have already failed are not forwarded. `request` builds the request for the other items.
        Before returning, this waits up to the timeout for the broker's own metadata to include the changes,
        so that the client's next request sees them.
        """
        clock = self._broker.clock
        deadline_s = clock.monotonic() + timeout_ms / 1_000
        valid = [item for item in items if not isinstance(item, Failure)]
        outcomes: list[TopicOutcome] = []
        try:
            while some := valid[len(outcomes) : len(outcomes) + TOPICS_PER_CALL]:
                left_ms = max(int((deadline_s - clock.monotonic()) * 1_000), 0)
                response = await self.call(method, request(some), client, timeout_ms=left_ms)
                assert len(response.outcomes) == len(some), "the coordinator answers every item"
                outcomes += response.outcomes
        except StreamkeepError as error:
            outcomes += [TopicOutcome(error=to_proto(error))] * (len(valid) - len(outcomes))
        with suppress(TimeoutError):  # The changes are committed, even if this broker is behind.
            async with asyncio.timeout(max(deadline_s - clock.monotonic(), MIN_ATTEMPT_S)):
                await self._broker.wait_for_image(max((each.metadata_index for each in outcomes), default=0))
        results = (Failure.of(each.error) if each.HasField("error") else each for each in outcomes)
        return [item if isinstance(item, Failure) else next(results) for item in items]
