"""Sends requests to coordinators: reads to any of them, changes to the active one.

The first coordinator that responds determines the client's cluster, and coordinators of other clusters are
rejected from then on. Before the client uses an address that the cluster has not listed, it sends a metadata
request there to check the cluster id and to discover the other coordinators.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple, TypeVar

from google.protobuf.message import Message

from streamkeep._cluster.connections import Connections, Purpose
from streamkeep._cluster.other_cluster import OTHER_CLUSTER_ADVICE, OtherClusterError, other_cluster_among
from streamkeep._cluster.silence import SilenceWatch
from streamkeep_common.client_log import get_logger
from streamkeep_common.coordinators import CoordinatorAddresses, Search, Verdict
from streamkeep_common.errors import (
    ClusterMismatchError,
    NoQuorumError,
    NotACoordinatorError,
    NotActiveError,
    NotInitializedError,
    RemovedError,
    ShuttingDownError,
    StreamkeepError,
    TimedOutError,
    UnavailableError,
    from_rpc,
)
from streamkeep_common.methods import DESCRIBE_CLUSTER, DESCRIBE_FEATURES, GET_METADATA, UPGRADE_FEATURES
from streamkeep_common.minimum_level import check_not_outdated, is_outdated
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.failures import NO_LOOKUP, NO_SUCH_NAME, SERVER_EXPIRED
from streamkeep_common.seams.network import RpcError, Status, UnaryMethod
from streamkeep_proto.v1.coordinator_pb2 import (
    DescribeClusterRequest,
    GetMetadataRequest,
    GetMetadataResponse,
)

_logger = get_logger("streamkeep.coordinators")

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)
E = TypeVar("E", bound=StreamkeepError)

PACE = RetryPolicy(first_wait_ms=50, max_wait_ms=200)
"""The backoff after every coordinator has been tried without success. It is short so that a new active
coordinator is found quickly.
"""

_LATER = (
    NoQuorumError,
    NotInitializedError,
    NotActiveError,
    ShuttingDownError,
    UnavailableError,
    TimedOutError,
)
"""Errors after which another coordinator, or the same one later, may succeed. If the coordinators fail with
different errors, the user is shown the one that comes first here.
"""
_NO_LISTENER = {"Connection refused": "connection refused", NO_SUCH_NAME: "no such host"}
"""The text to show users for each network error that means that no server is listening."""
_UNANSWERED = (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED)
_SILENT = "before receiving SETTINGS"
_NOT_GRPC = "Failed parsing HTTP/2"
"""The text in gRPC's error for a peer that accepts the connection but does not speak gRPC."""
_CLOSED = ("Socket closed", "Connection reset by peer")
"""The texts in gRPC's error for a peer that hangs up, as a Kafka listener does on seeing HTTP/2."""
_WRONG_PORT = (
    "If that is the port for Kafka's clients, give a coordinator's address instead, such as localhost:7101"
)
_ELSEWHERE = (RemovedError, ClusterMismatchError, NotACoordinatorError)
"""Errors that concern only the process that was asked, so another coordinator may still succeed. An
insufficient feature level is not among them, because it applies to the whole cluster.
"""
_AT_ANY_LEVEL = (DESCRIBE_FEATURES.path, UPGRADE_FEATURES.path)
"""The calls that an outdated cluster is allowed to serve, because they show and raise its level."""


class Target(Enum):
    """Which coordinators may serve a request: any of them, or only the active one."""

    ANY = auto()
    """Any coordinator, starting with the one that responded last."""
    ACTIVE = auto()
    """The active coordinator; the others redirect to it. If it fails or goes silent, the request is
    retried on its successor, so it may be executed twice."""
    ANY_OR_UNJOINED = auto()
    """Any coordinator, starting with the active one, including those that have not joined a cluster yet."""


class Version(NamedTuple):
    """Says how recent a metadata response is. Versions compare by cluster epoch first, because a forced
    recovery of the quorum raises that epoch and may move the metadata log index backwards.
    """

    cluster_epoch: int
    metadata_index: int


class Coordinators:
    """Sends requests to the coordinators of one cluster. `cluster_id` is empty until one of them has
    responded.

    `no_listener_timeout_s` is how long to keep trying while nothing listens at any of the addresses, counted
    from the first request. It is unlimited by default, because a program may start before its cluster. It no
    longer applies once a coordinator has responded.

    With `warns_of_silence`, a warning is logged if nothing responds to the first requests.

    `on_servers` gets the cluster id and the servers' addresses from each metadata response.
    """

    def __init__(
        self,
        bootstrap: Sequence[str],
        connections: Connections,
        clock: Clock,
        rng: random.Random,
        on_servers: Callable[[str, Sequence[str]], None] | None = None,
    ) -> None:
        self._on_servers = on_servers
        self.bootstrap = tuple(bootstrap)
        self.cluster_id = ""
        self.no_listener_timeout_s = float("inf")
        self.warns_of_silence = False
        self._silence = SilenceWatch(self.bootstrap, self._describe_silence)
        self._first_asked_s: float | None = None
        self._addresses = CoordinatorAddresses(bootstrap)
        self._newest = Version(0, 0)
        self._feature_level = 0
        self._trusted: frozenset[str] = frozenset()
        self._connections = connections
        self._clock = clock
        self._rng = rng
        self._failures: Mapping[str, StreamkeepError] = {}
        self._failures_with_stranger: Mapping[str, StreamkeepError] = {}
        """The failures of the latest request that met another cluster, or that failed. Unlike `_failures`,
        they outlast the requests that such a cluster serves unnoticed at a familiar address.
        """

    @property
    def last_failure(self) -> StreamkeepError | None:
        """A summary of the failed attempts of the latest request to the coordinators. None if that request
        has succeeded, or if none of its attempts has failed so far.
        """
        return self._summarize(self._failures) if self._failures else None

    @property
    def other_cluster(self) -> str:
        """Describes the other cluster if only it has answered lately, and is empty otherwise."""
        return other_cluster_among(self._failures_with_stranger.values())

    def explained(self, error: E) -> E:
        """Return the error of a call that has failed. If only another cluster answers, its advice says so."""
        if (other := self.other_cluster) and error.advice != OTHER_CLUSTER_ADVICE:
            error.advice = f"The likely cause is that {other}. {OTHER_CLUSTER_ADVICE}"
        return error

    def close(self) -> None:
        self.warns_of_silence = False
        self._silence.end()

    async def ask(
        self,
        target: Target,
        method: UnaryMethod[Q, R],
        request: Q,
        *,
        timeout_s: float,
        check: Callable[[R], None] = lambda _: None,
        is_fallback: Callable[[R], bool] = lambda _: False,
    ) -> R:
        """Try the coordinators in turn for up to `timeout_s`, and return the first usable response.

        `check` may reject a response by raising. A response for which `is_fallback` is true is returned only
        if there is no better one. An error that every coordinator would return is raised immediately. On
        timeout, the call raises an error that sums up the failed attempts and names the addresses, usually
        NoQuorumError, UnavailableError or TimedOutError.
        """

        async def ask(address: str) -> R:
            try:
                is_metadata = method.path == GET_METADATA.path
                if target is not Target.ANY_OR_UNJOINED and not is_metadata:
                    await self._introduce(address, timeout_s)
                    if method.path not in _AT_ANY_LEVEL:
                        await self._check_level(address, timeout_s)
                response = await self.ask_one(address, method, request, timeout_s=timeout_s, check=check)
                if is_metadata:  # The response has introduced the coordinator.
                    await self._check_level(address, timeout_s)
                return response
            except OtherClusterError:
                self._failures_with_stranger = search.failures
                raise

        if self._first_asked_s is None:
            self._connections.loop.check()  # This loads gRPC, which must not use up the timeout.
            self._first_asked_s = self._clock.monotonic()
            if self.warns_of_silence and not self.cluster_id:
                self._silence.begin()
        search: Search[R] = Search(
            self._addresses,
            ask,
            judge=self._judge,
            active_first=target is not Target.ANY,
            clock=self._clock,
            rng=self._rng,
            pace=PACE,
            is_fallback=is_fallback,
        )
        return await self._run(search, timeout_s)

    async def _run(self, search: Search[R], timeout_s: float) -> R:
        """Run a search for a coordinator that answers, and keep its failures for `last_failure`."""
        self._failures = search.failures
        try:
            answer = await search.run(timeout_s=timeout_s)
        except (TimeoutError, UnavailableError):
            self._failures_with_stranger = search.failures
            raise self._summarize(search.failures) from None
        except OtherClusterError as error:
            raise ClusterMismatchError(error.message, advice=error.advice) from None
        if self._failures_with_stranger is search.failures:
            self._failures_with_stranger = {}
        self._failures = {}
        return answer

    async def ask_one(
        self,
        address: str,
        method: UnaryMethod[Q, R],
        request: Q,
        *,
        timeout_s: float,
        check: Callable[[R], None] = lambda _: None,
    ) -> R:
        """Send the request to one coordinator, without retries."""
        channel = self._connections.channel(address, Purpose.CONTROL)
        try:
            response = await channel.call(method, request, timeout_s=timeout_s)
        except RpcError as error:
            if error.status not in _UNANSWERED:
                self._silence.end()
            if error.status is Status.UNIMPLEMENTED:
                raise NotACoordinatorError(
                    f"{address} is not a coordinator, or runs an older release"
                ) from None
            _logger.debug("%s: %s", address, error)
            raise from_rpc(error) from None
        self._silence.end()
        if isinstance(response, GetMetadataResponse):
            self._learn_members(address, response)
        check(response)
        return response

    # --- classifying failures ---

    def _judge(self, error: StreamkeepError) -> Verdict:
        if isinstance(error, _LATER):
            return Verdict.ELSEWHERE if _no_listener(error) and self._waited_long_enough() else Verdict.LATER
        concerns_one = isinstance(error, _ELSEWHERE) or SERVER_EXPIRED in error.message
        return Verdict.ELSEWHERE if concerns_one else Verdict.FINAL

    def _waited_long_enough(self) -> bool:
        """Return whether `no_listener_timeout_s` has passed without any response from the cluster."""
        began_s = self._first_asked_s
        assert began_s is not None
        return not self.cluster_id and self._clock.monotonic() - began_s >= self.no_listener_timeout_s

    def _summarize(self, failures: Mapping[str, StreamkeepError]) -> StreamkeepError:
        """Summarize the failures of all coordinators as the one error that is most useful to the user."""
        error = self._gravest(failures)
        if not (other := other_cluster_among(failures.values())):
            return error
        if isinstance(error, ClusterMismatchError):
            return ClusterMismatchError(other, advice=OTHER_CLUSTER_ADVICE)
        return type(error)(f"{error.message}; {other}", advice=OTHER_CLUSTER_ADVICE)

    def _gravest(self, failures: Mapping[str, StreamkeepError]) -> StreamkeepError:
        if failures and all(map(_no_listener, failures.values())):
            # gRPC reports only its last failure, which for `localhost` may be that of the IPv6 address.
            hint = f". {_WRONG_PORT}" if any(each.endswith(":9092") for each in failures) else ""
            return UnavailableError(f"no coordinator answers at {self._describe_unreachable(failures)}{hint}")
        tried = ", ".join(failures or self._addresses.known)
        answers_first = sorted(failures.values(), key=lambda error: bool(_no_listener(error)))
        for kind in (*_LATER, *_ELSEWHERE):
            of_kind = (error for error in answers_first if isinstance(error, kind))
            chosen = next((error for error in of_kind if _SILENT not in error.message), None)
            if isinstance(chosen, NotActiveError):
                return _none_active(failures)
            if chosen is not None and not self.cluster_id and any(each in chosen.message for each in _CLOSED):
                return type(chosen)(
                    f"no coordinator at {tried} could answer: {chosen.message}. {_WRONG_PORT}"
                )
            if chosen is not None and not isinstance(chosen, TimedOutError):
                return type(chosen)(f"no coordinator at {tried} could answer: {_short_reason(chosen)}")
        return TimedOutError(f"no coordinator at {tried} answered in time")

    def _describe_silence(self) -> str:
        failure = self.last_failure
        if failure is None or isinstance(failure, TimedOutError):
            return f"no coordinator answers at {', '.join(self.bootstrap)}"
        return failure.message

    def _describe_unreachable(self, failures: Mapping[str, StreamkeepError]) -> str:
        """Format the addresses where nothing listens, grouped by reason: `a:1, b:2 (connection refused)`."""
        by_reason: dict[str, list[str]] = {}
        for address in (each for each in dict.fromkeys((*self.bootstrap, *failures)) if each in failures):
            by_reason.setdefault(_no_listener(failures[address]), []).append(address)
        return ", ".join(f"{', '.join(addresses)} ({reason})" for reason, addresses in by_reason.items())

    # --- cluster identity ---

    async def _introduce(self, address: str, timeout_s: float) -> None:
        """Verify that an unfamiliar address belongs to this cluster before making another call there, by
        requesting its metadata. Addresses that the cluster has listed are not checked.
        """
        if address not in self._trusted:
            await self.ask_one(address, GET_METADATA, GetMetadataRequest(), timeout_s=timeout_s)

    async def _check_level(self, address: str, timeout_s: float) -> None:
        """Raise UnsupportedFeatureError if the cluster is too old for this client.

        An older server would silently ignore the parts of a request that it does not know.
        """
        level = self._feature_level
        if not level:  # Coordinators of 0.8.0 leave it out of their metadata responses.
            cluster = await self.ask_one(
                address, DESCRIBE_CLUSTER, DescribeClusterRequest(), timeout_s=timeout_s
            )
            level = cluster.feature_level
            if cluster.stale and is_outdated(level):  # It may not have replayed its log yet.
                raise NoQuorumError(
                    f"the coordinator at {address} cannot confirm the cluster's feature level"
                )
        check_not_outdated(level, f"the cluster at {address}")
        self._feature_level = level

    def _learn_members(self, address: str, response: GetMetadataResponse) -> None:
        """Learn the coordinators' addresses from a metadata response.

        Raises NotInitializedError if the sender has not joined a cluster, and ClusterMismatchError if it
        belongs to another cluster or has an outdated cluster epoch.
        """
        if not response.cluster_id:
            raise NotInitializedError(f"the coordinator at {address} belongs to no cluster yet")
        if self.cluster_id not in ("", response.cluster_id):
            raise OtherClusterError(
                f"another cluster answers at {address}: that coordinator belongs to cluster "
                f"{response.cluster_id}, and this client to {self.cluster_id}"
            )
        self._failures_with_stranger = {}
        version = Version(response.cluster_epoch or self._newest.cluster_epoch, response.metadata_index)
        if version.cluster_epoch < self._newest.cluster_epoch:
            raise ClusterMismatchError(
                f"the coordinator at {address} is out of date: it is at cluster epoch "
                f"{version.cluster_epoch}, but the cluster was recovered by force and is at epoch "
                f"{self._newest.cluster_epoch}; stop using that coordinator"
            )
        self.cluster_id = response.cluster_id
        self._feature_level = max(self._feature_level, response.feature_level)
        members = [coordinator.address for coordinator in response.coordinators]
        self._trusted |= {address, *members}
        if self._on_servers is not None:
            self._on_servers(
                self.cluster_id, [address, *members, *(each.address for each in response.brokers)]
            )
        if version >= self._newest:
            self._newest = version
            self._addresses.learn(members)
            active = [coordinator.address for coordinator in response.coordinators if coordinator.active]
            if active and not response.stale:
                self._addresses.active = active[0]


def _none_active(failures: Mapping[str, StreamkeepError]) -> NoQuorumError:
    """Say that only standbys have answered, and why the active coordinator may be out of reach."""
    message = f"none of the coordinators at {', '.join(failures)} is active"
    doubt = f"{message}, unless it is one that cannot be asked"
    named_active = {each.active_address for each in failures.values()}
    for address, error in failures.items():
        if SERVER_EXPIRED in error.message:
            return NoQuorumError(f"{doubt}: {error.message}")
        if address in named_active and NO_LOOKUP in error.message:
            advice = "Check DNS, and restart no server until names resolve again."
            return NoQuorumError(f"{doubt}: {error.message}", advice=advice)
    return NoQuorumError(message)


def _no_listener(error: StreamkeepError) -> str:
    """If the error means that nothing listens at the address, return the reason, such as "connection
    refused". Otherwise return "".
    """
    return next((ours for theirs, ours in _NO_LISTENER.items() if theirs in error.message), "")


def _short_reason(error: StreamkeepError) -> str:
    if _NOT_GRPC in error.message:
        return "the server there does not speak gRPC"
    return _no_listener(error) or error.message
