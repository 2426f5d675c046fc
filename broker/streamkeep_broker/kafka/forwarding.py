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
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.wire.errors import ErrorCode, Overrides, error_code
from streamkeep_common import methods
from streamkeep_common.authorization.terms import CLUSTER
from streamkeep_common.errors import (
    AuthorizationFailedError,
    NoQuorumError,
    StreamkeepError,
    UnavailableError,
    raise_if_error,
    to_proto,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_common.seams import CallInfo, UnaryMethod
from streamkeep_common.seams.network import Q, R
from streamkeep_common.security.server_calls import forwarding_headers
from streamkeep_proto.v1 import errors_pb2 as ours
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterRequest, TopicOutcome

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
    ours.ELECTION_NOT_NEEDED: ErrorCode.ELECTION_NOT_NEEDED,
    ours.NO_REASSIGNMENT_IN_PROGRESS: ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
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

    @classmethod
    def of_cluster(cls, error: StreamkeepError) -> Failure:
        """Convert the error of a call that needs a permission on the cluster."""
        if isinstance(error, AuthorizationFailedError):
            return cls(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, error.message)
        return cls.of(error)


SUCCESS: Final = Failure(ErrorCode.NONE)


def cluster_denial(call: Call, operation: str) -> Failure | None:
    """Return the authorization failure for an operation on the cluster, or None if it is allowed."""
    code = call.check(operation, CLUSTER)
    action = operation.replace("-configs", " the configs of")
    return Failure(code, f"this request needs the permission to {action} the cluster") if code else None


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

    async def call_each(
        self, method: UnaryMethod[Q, Any], requests: Sequence[Q | Failure], client: CallInfo
    ) -> list[Failure]:
        """Forward changes that need a permission on the cluster one by one, and return their outcomes.

        Items that have already failed are not forwarded, nor is any once no coordinator can be reached.
        """
        outcomes, unreachable = [], None
        for each in requests:
            outcome = each if isinstance(each, Failure) else unreachable or SUCCESS
            if not isinstance(each, Failure) and unreachable is None:
                try:
                    await self.call(method, each, client)
                except StreamkeepError as error:
                    outcome = Failure.of_cluster(error)
                    unreachable = outcome if outcome.code == ErrorCode.REQUEST_TIMED_OUT else None
            outcomes.append(outcome)
        if SUCCESS in outcomes:
            await self.catch_up(client)
        return outcomes

    async def current_image(self, client: CallInfo) -> ClusterImage:
        """Return the broker's metadata once it has every change that was acknowledged before this call.

        Raises StreamkeepError if the quorum cannot confirm that.
        """
        cluster = await self.call(methods.DESCRIBE_CLUSTER, DescribeClusterRequest(), client)
        if cluster.stale:
            raise NoQuorumError("the coordinators have no quorum")
        try:
            async with asyncio.timeout(DEFAULT_TIMEOUT_MS / 1_000):
                await self._broker.wait_for_image(cluster.metadata_index)
        except TimeoutError:
            raise UnavailableError("this broker's metadata is behind the coordinators'") from None
        return self._broker.image()

    async def image_for(self, call: Call, operation: str) -> ClusterImage | Failure:
        """Return `current_image` for a request that needs a permission on the cluster, or why it fails."""
        try:
            return cluster_denial(call, operation) or await self.current_image(call.info)
        except StreamkeepError as error:
            return Failure.of_cluster(error)

    async def catch_up(self, client: CallInfo) -> None:
        """Try to wait until the broker's metadata has the client's changes, for its next request to see."""
        with suppress(StreamkeepError):  # The changes are committed, even if this broker is behind.
            await self.current_image(client)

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
