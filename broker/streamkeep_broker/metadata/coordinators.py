"""Finds the active coordinator by trying to register with each one in turn.

Only the active coordinator accepts a registration. The others name the active one if they know it.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from streamkeep_common.coordinators import CoordinatorAddresses, Search, Verdict
from streamkeep_common.errors import (
    BrokerIdInUseError,
    ClusterMismatchError,
    MetadataRolledBackError,
    StaleBrokerEpochError,
    StreamkeepError,
    UnavailableError,
    UnsupportedFeatureError,
    from_proto,
)
from streamkeep_common.methods import DESCRIBE_CLUSTER, SESSION
from streamkeep_common.minimum_level import check_not_outdated
from streamkeep_common.reconnecting import reason_of
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams import Channel, ClientStream, Clock, Network, RpcError, Status
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_proto.v1.coordinator_pb2 import (
    BrokerRegistered,
    DescribeClusterRequest,
    RegisterBroker,
    SessionRequest,
    SessionResponse,
)

RECONNECT = RetryPolicy(first_wait_ms=50, max_wait_ms=500, outage_wait_ms=1_000)
"""The backoff between attempts to connect to one coordinator. The attempts continue without a time limit."""

SEARCH = RetryPolicy(first_wait_ms=50, max_wait_ms=150, outage_wait_ms=500)
"""The backoff after all coordinators have been tried without success.

It is short even in an outage, because a newly active coordinator may fence a broker that has not reconnected
within `session_reopen_ms`, which is 700 ms by default.
"""

# A registration can be slow: the coordinator responds only after committing it, along with a new leader epoch
# for every partition that the broker led.
REGISTER_TIMEOUT_S = 5.0

CONFIGURED_ONLY_S = 3.0
"""How long a starting broker tries only its configured coordinators, which covers an election among them."""

OWN_CLUSTER_S = 10.0
"""How long it tries the remembered coordinators if all configured ones belong to another cluster."""

SessionStream = ClientStream[SessionRequest, SessionResponse]

_logger = logging.getLogger(__name__)


class OlderEpochError(UnavailableError):
    """The coordinator has obsolete metadata, from before an operator replaced a lost quorum by force."""

    advice = "Stop that coordinator and empty its data directory; it can then be added to the quorum again."


@dataclass(frozen=True, slots=True)
class OpenSession:
    """A session stream on which a coordinator has registered this broker."""

    address: str
    channel: Channel
    stream: SessionStream
    registered: BrokerRegistered


class Registrar:
    """Registers this broker with whichever coordinator is active. `registration` builds the request.

    `remembered` returns further addresses from an earlier run, in case the first registration fails.
    """

    def __init__(
        self,
        addresses: CoordinatorAddresses,
        registration: Callable[[], RegisterBroker],
        *,
        network: Network,
        clock: Clock,
        rng: random.Random,
        remembered: Callable[[], list[str]] = list,
    ) -> None:
        self._remembered = remembered
        self._has_registered = False
        self._addresses = addresses
        self._registration = registration
        self._network = network
        self._clock = clock
        self._rng = rng
        self._logged_reasons: dict[str, str | Status] = {}

    async def register(self) -> OpenSession:
        """Register this broker, retrying until a coordinator accepts it, and return the new session.

        Gives up only on errors that trying again would not resolve. These are BrokerIdInUseError,
        MetadataRolledBackError, StaleBrokerEpochError, UnsupportedFeatureError, and ClusterMismatchError if
        all coordinators belong to another cluster.
        """
        remembered = [] if self._has_registered else self._remembered()
        session = await (self._search_with_fallback(remembered) if remembered else self._search())
        self._has_registered = True
        self._logged_reasons.clear()
        return session

    async def _search_with_fallback(self, remembered: list[str]) -> OpenSession:
        try:
            return await self._search(CONFIGURED_ONLY_S)
        except TimeoutError:
            self._fall_back_on(remembered)
        except ClusterMismatchError:
            self._fall_back_on(remembered)
            with suppress(TimeoutError):
                return await self._search(OWN_CLUSTER_S)
            raise
        return await self._search()

    def _fall_back_on(self, remembered: list[str]) -> None:
        _logger.warning(
            "no configured coordinator has registered this broker, so it also tries the members that it "
            "remembers: %s; the setting `coordinators` should lead to all members",
            ", ".join(remembered),
        )
        self._addresses.learn(remembered)

    async def _search(self, timeout_s: float = float("inf")) -> OpenSession:
        search = Search(
            self._addresses,
            self._register_at,
            judge=_judge,
            active_first=True,
            clock=self._clock,
            rng=self._rng,
            pace=SEARCH,
            discard=lambda session: session.channel.close(),
        )
        return await search.run(timeout_s=timeout_s)

    async def _register_at(self, address: str) -> OpenSession:
        channel = self._network.dial(address)
        try:
            stream = channel.open(SESSION)
            try:
                registered = await self._send_registration(stream)
            except UnsupportedFeatureError:
                await _check_cluster_not_outdated(channel, address)
                raise
            self._check_cluster(registered, address)
        except RpcError as error:
            await channel.close()
            self._log_failure(address, error)
            raise UnavailableError(str(error)) from None
        except StreamkeepError as error:
            await channel.close()
            self._log_failure(address, error)
            raise
        except asyncio.CancelledError:
            await channel.close()
            raise
        return OpenSession(address, channel, stream, registered)

    async def _send_registration(self, stream: SessionStream) -> BrokerRegistered:
        await stream.send(SessionRequest(register=self._registration()))
        try:
            async with RunningTimeout(REGISTER_TIMEOUT_S):
                response = await stream.receive()
        except TimeoutError:
            raise UnavailableError(f"the registration timed out after {REGISTER_TIMEOUT_S} s") from None
        match response.WhichOneof("response") if response is not None else None:
            case "registered" if response is not None:
                return response.registered
            case "error" if response is not None:
                raise from_proto(response.error)
        raise UnavailableError("the coordinator sent an unexpected response to the registration")

    def _check_cluster(self, registered: BrokerRegistered, address: str) -> None:
        ours = self._registration()
        if ours.cluster_id not in ("", registered.cluster_id):
            raise ClusterMismatchError(
                f"this broker belongs to cluster {ours.cluster_id}, "
                f"but the coordinator belongs to cluster {registered.cluster_id}"
            )
        if 0 < registered.cluster_epoch < ours.cluster_epoch:
            raise OlderEpochError(
                f"the coordinator at {address} has obsolete metadata from cluster epoch "
                f"{registered.cluster_epoch}: the cluster was recovered by force and is at epoch "
                f"{ours.cluster_epoch}"
            )

    def _log_failure(self, address: str, error: RpcError | StreamkeepError) -> None:
        """Log why registration failed, unless the reason is the same as last time."""
        reason = reason_of(error)
        if self._logged_reasons.get(address) != reason:
            self._logged_reasons[address] = reason
            level = logging.WARNING if isinstance(error, OlderEpochError) else logging.INFO
            _logger.log(level, "could not register with the coordinator at %s: %s", address, error)


async def _check_cluster_not_outdated(channel: Channel, address: str) -> None:
    """Raise an error that names the step to take if the cluster is too old, as its own refusal does not."""
    with suppress(RpcError):  # The refusal is then reported as it is.
        described = await channel.call(
            DESCRIBE_CLUSTER, DescribeClusterRequest(), timeout_s=REGISTER_TIMEOUT_S
        )
        check_not_outdated(described.feature_level, f"the cluster at {address}")


def _judge(error: StreamkeepError) -> Verdict:
    final = (BrokerIdInUseError, MetadataRolledBackError, StaleBrokerEpochError, UnsupportedFeatureError)
    if isinstance(error, final):
        return Verdict.FINAL
    return Verdict.ELSEWHERE if isinstance(error, ClusterMismatchError) else Verdict.LATER
