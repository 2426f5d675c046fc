"""Keeps the client's cached cluster metadata up to date. Refreshes run periodically and on demand. They are
rate-limited, and concurrent callers share one refresh.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable
from contextlib import suppress

from streamkeep._cluster.advice import MISSING_TOPIC
from streamkeep._cluster.cluster_view import ClusterView, TopicView
from streamkeep._cluster.connections import OwnLoop
from streamkeep._cluster.coordinators import Coordinators, Target
from streamkeep._cluster.known_hosts import KnownHosts
from streamkeep._cluster.other_cluster import OTHER_CLUSTER_ADVICE
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    ClosedError,
    NoQuorumError,
    StreamkeepError,
    TimedOutError,
    UnknownTopicError,
)
from streamkeep_common.methods import GET_METADATA
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_common.tasks import start_task
from streamkeep_common.topics import check_topic_name
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest, GetMetadataResponse
from streamkeep_proto.v1.errors_pb2 import LeaderHint

_logger = get_logger("streamkeep.metadata_cache")

TOPICS_AT_A_TIME = 500
"""The most topics in one metadata request. It is below the protocol's limit so that the response is not too
large.
"""

REFRESH_INTERVAL_S = 60.0
"""Topics in use are refreshed this often even without errors, to discover new partitions."""

ROUND_TIMEOUT_S = 10.0
"""A metadata refresh fails after this long if no coordinator responds."""

SILENCE_S = 2.0
"""A warning is logged if a metadata refresh gets no response for this long. The refresh keeps trying."""

RETRY_INTERVAL_S = 1.0
"""The delay before the metadata is refreshed again after a failure or a stale response. The retry is
automatic, because callers that are waiting for a leader might not request one.
"""

_PACE = RetryPolicy(first_wait_ms=10, max_wait_ms=80)
"""The backoff between consecutive metadata refreshes. It is short because a crashed leader is replaced after
about 0.35 s, and the client should notice promptly.
"""

_HASTE_S = 1.0
"""How long repeated metadata refreshes use the fast backoff. After that they use a slower one, because the
problem that causes them is unlikely to end soon.
"""

_PATIENT_PACE = RetryPolicy(first_wait_ms=250, max_wait_ms=250)

_CALM_S = 1.0
"""If no metadata refresh has run for this long, the next one starts without a backoff."""

_LEARN_S = 1.0
"""How long `MetadataCache.learn` waits for a refresh before it gives up and keeps the cached metadata."""

_MISSING_ROUNDS = 3
"""A coordinator may not know a new topic yet, so a missing topic is requested this many times."""


class MetadataCache:
    """Caches the cluster's metadata in `view`, and updates it from coordinators' responses and from brokers'
    hints about new leaders.
    """

    def __init__(self, coordinators: Coordinators, loop: OwnLoop, clock: Clock, rng: random.Random) -> None:
        self.view = ClusterView()
        self.group_hosts, self.transaction_hosts = KnownHosts(), KnownHosts()
        self._coordinators = coordinators
        self._loop = loop
        self._clock = clock
        self._names: dict[str, None] = {}
        self._wanted: dict[str, None] | None = {}
        """The topics that the next refresh asks for, or None for all of `_names`."""
        self._listeners: dict[Callable[[], None], bool] = {}
        self._change_listeners: dict[Callable[[], None], None] = {}
        self._pace = Backoff(_PACE, rng)
        self._patient_pace = Backoff(_PATIENT_PACE, rng)
        self._trouble_since_s = float("-inf")
        self._next_round: asyncio.Future[StreamkeepError | None] | None = None
        self._asking: asyncio.Task[None] | None = None
        self._is_urgent = False
        self._rested = asyncio.Event()
        self._last_round_s = float("-inf")
        self._periodic: asyncio.TimerHandle | None = None
        self._is_silent = False
        self._has_logged_other_cluster = False
        self._is_notifying = False
        self.closed = False

    def watch(self, listener: Callable[[], None], *, new_topics: bool = True) -> None:
        """Call `listener` after every metadata response, whenever a broker's leader hint changes the cached
        metadata, and when the cache is closed.

        Without `new_topics`, it is not called for a lookup that changes nothing that was already cached.
        """
        self._listeners[listener] = new_topics

    def skip_repetitions(self, listener: Callable[[], None]) -> None:
        """Stop calling a listener for responses that change no cached leader, unless a partition has none.

        A client with thousands of listeners would otherwise pay for each of them at every refresh.
        """
        del self._listeners[listener]
        self._change_listeners[listener] = None

    def unwatch(self, listener: Callable[[], None]) -> None:
        del (self._listeners if listener in self._listeners else self._change_listeners)[listener]

    async def topic(self, name: str, *, timeout_s: float) -> TopicView:
        """Return a topic, fetching it if it is not cached. It is then refreshed for as long as it exists.

        Raises InvalidTopicNameError, UnknownTopicError or, after `timeout_s`, the reason why no coordinator
        responded.
        """
        self._loop.check()
        known = self.view.topics.get(name)
        if known is not None:
            return known
        check_topic_name(name)
        try:
            async with asyncio.timeout(timeout_s):
                return await self._look_up(name)
        except TimeoutError:
            raise self._coordinators.last_failure or self._silence(name, timeout_s) from None

    async def topics(
        self, names: Iterable[str], *, timeout_s: float
    ) -> dict[str, TopicView | StreamkeepError]:
        """Like `topic`, but fetches several topics together and returns errors instead of raising them."""
        self._loop.check()
        found: dict[str, TopicView | StreamkeepError | None] = {
            name: self.view.topics.get(name) for name in names
        }
        unknown = [name for name, known in found.items() if known is None]
        results = await asyncio.gather(*(self._topic_or_error(name, timeout_s) for name in unknown))
        answers = dict(zip(unknown, results, strict=True))
        return {name: known or answers[name] for name, known in found.items()}

    async def learn(self, topic_partitions: Iterable[TopicPartition], *, force: bool = False) -> None:
        """Refresh the topics of these partitions now if one is missing from its cached topic, which may
        have gained partitions or been recreated. Other topics are left out, since there may be thousands.

        With `force`, refresh even if none is missing. Topics that are not cached are ignored. If no
        coordinator responds within a second, the cached metadata is kept.
        """
        self._loop.check()
        known = [each for each in topic_partitions if each.topic in self.view.topics]
        if known and (force or not all(self.view.knows(each) for each in known)):
            with suppress(TimeoutError):
                async with asyncio.timeout(_LEARN_S):
                    await self._refresh([each.topic for each in known], at_once=True)

    async def current_topic(self, name: str, *, timeout_s: float) -> TopicView:
        """Like `topic`, but first refreshes a cached topic as `learn` does."""
        await self.learn([TopicPartition(name, 0)], force=True)
        return await self.topic(name, timeout_s=timeout_s)

    async def _topic_or_error(self, name: str, timeout_s: float) -> TopicView | StreamkeepError:
        try:
            return await self.topic(name, timeout_s=timeout_s)
        except StreamkeepError as error:
            return error

    async def _look_up(self, name: str) -> TopicView:
        answers, is_new = 0, name not in self._names
        while answers < _MISSING_ROUNDS:
            self._names[name] = None
            error = await self._refresh([name], at_once=is_new)
            is_new = False
            known = self.view.topics.get(name)
            if known is not None:
                return known
            if error is not None and not error.retriable:
                raise error
            if error is None and not self.view.stale:
                answers += 1
        raise UnknownTopicError(f"topic '{name}' does not exist", advice=MISSING_TOPIC)

    def _silence(self, name: str, timeout_s: float) -> StreamkeepError:
        if self.view.stale:
            return NoQuorumError(
                f"topic '{name}' is not known to the coordinators that can be reached, but their metadata "
                "may be out of date; try again once a majority of the coordinators is reachable"
            )
        return TimedOutError(f"no coordinator returned metadata for topic '{name}' within {timeout_s:g} s")

    def hint(self, topic: str, topic_id: bytes, partition: int, leader: LeaderHint | None) -> bool:
        """Update a partition's cached leader from the hint in a broker's error response. Returns False if the
        hint changes nothing or the topic has been recreated.
        """
        known = self.view.topics.get(topic)
        if leader is None or known is None or known.topic_id != topic_id:
            return False
        if not self.view.apply_hint((topic, partition), leader):
            return False
        if not self._is_notifying:  # a stopping broker sends a hint for each of its partitions
            self._is_notifying = True
            asyncio.get_running_loop().call_soon(self._notify)
        return True

    def refresh_soon(self) -> None:
        """Request a metadata refresh without waiting for it. Refreshes are rate-limited, so this is safe to
        call on every error.
        """
        if not self.closed:
            self._begin_round()

    async def refresh(self, *, at_once: bool = False) -> StreamkeepError | None:
        """Wait for a metadata refresh that starts after this call. If it fails, return the error and keep the
        cached metadata.

        `at_once` skips the backoff. Use it when the metadata is known to have changed.
        """
        return await self._refresh(None, at_once=at_once)

    async def _refresh(self, names: list[str] | None, *, at_once: bool) -> StreamkeepError | None:
        next_round = self._begin_round(names)
        if at_once:
            self._is_urgent = True
            self._rested.set()
        return await asyncio.shield(next_round)

    async def close(self) -> None:
        self.closed = True
        if self._periodic is not None:
            self._periodic.cancel()
        try:
            if self._asking is not None:
                self._asking.cancel()
                await asyncio.wait([self._asking])
            await self.group_hosts.close()
            await self.transaction_hosts.close()
        finally:
            self._end_round(self._next_round, ClosedError("the client was closed"))
            self._notify()  # otherwise tasks that wait for a leader would hang

    def _begin_round(self, names: list[str] | None = None) -> asyncio.Future[StreamkeepError | None]:
        """Request a refresh of these topics, or by default of all topics in use."""
        self._loop.check()
        if self.closed:
            raise ClosedError("the client is closed")
        if names is None:
            self._wanted = None
        elif self._wanted is not None:
            self._wanted.update(dict.fromkeys(names))
        if self._next_round is None:
            self._next_round = asyncio.get_running_loop().create_future()
        if self._asking is None or self._asking.done():  # An ending loop may cancel it before it starts.
            self._asking = start_task(self._ask(), name="streamkeep-metadata")
        return self._next_round

    async def _ask(self) -> None:
        """Refresh the metadata repeatedly, for as long as refreshes are requested."""
        this_round: asyncio.Future[StreamkeepError | None] | None = None
        try:
            while True:
                await self._back_off()
                this_round, self._next_round = self._next_round, None
                if this_round is None:
                    break
                self._end_round(this_round, await self._ask_once())
        finally:
            self._asking = None
            self._end_round(this_round, ClosedError("the client stopped refreshing metadata"))

    async def _back_off(self) -> None:
        """Wait before the next metadata refresh if the last one was recent. The delay grows with each
        consecutive refresh.
        """
        now_s = self._clock.monotonic()
        if now_s - self._last_round_s > _CALM_S:
            self._pace.reset()
            self._trouble_since_s = now_s
        elif self._next_round is not None and not self._is_urgent:
            pace = self._pace if now_s - self._trouble_since_s < _HASTE_S else self._patient_pace
            await self._sleep_unless_urgent(pace.next_wait_s())
        self._is_urgent = False
        self._last_round_s = self._clock.monotonic()

    async def _sleep_unless_urgent(self, wait_s: float) -> None:
        """Sleep for `wait_s`, or until an urgent refresh is requested."""
        self._rested.clear()
        timer = asyncio.get_running_loop().call_later(wait_s, self._rested.set)
        try:
            await self._rested.wait()
        finally:
            timer.cancel()

    async def _ask_once(self) -> StreamkeepError | None:
        wanted, self._wanted = self._wanted, {}
        self._names.update(wanted or {})  # the last refresh may have dropped one as missing
        names, is_stale = list(self._names if wanted is None else wanted), False
        timer = asyncio.get_running_loop().call_later(SILENCE_S, self._log_last_failure)
        try:
            for start in range(0, len(names) or 1, TOPICS_AT_A_TIME):
                response = await self._coordinators.ask(
                    Target.ANY,
                    GET_METADATA,
                    GetMetadataRequest(names=names[start : start + TOPICS_AT_A_TIME]),
                    timeout_s=ROUND_TIMEOUT_S,
                    is_fallback=lambda answer: answer.stale,
                )
                self._take(response, is_lookup=wanted is not None)
                is_stale = is_stale or response.stale
        except StreamkeepError as error:
            self._log_failure(error)
            self._refresh_later(RETRY_INTERVAL_S)
            return error
        finally:
            timer.cancel()
        if self._is_silent:
            self._is_silent = self._has_logged_other_cluster = False
            _logger.info("the coordinators are responding again")
        if is_stale or wanted is None or self._periodic is None:  # lookups must not postpone the refresh
            self._refresh_later(RETRY_INTERVAL_S if is_stale else REFRESH_INTERVAL_S)
        return None

    def _log_last_failure(self) -> None:
        if self._coordinators.last_failure is not None:
            self._log_failure(self._coordinators.last_failure)

    def _log_failure(self, error: StreamkeepError) -> None:
        """Log a failed refresh. Only the first of a series is a warning, to avoid flooding the log.

        So is the first that has met another cluster, because the series usually begins with an outage.
        """
        if error.advice == OTHER_CLUSTER_ADVICE and not self._has_logged_other_cluster:
            self._is_silent, self._has_logged_other_cluster = False, True
        if self._is_silent:
            _logger.debug("metadata could not be refreshed: %s", error)
        else:
            self._is_silent = True
            _logger.warning("metadata could not be refreshed, will keep retrying: %s", error)

    def _take(self, response: GetMetadataResponse, *, is_lookup: bool) -> None:
        view = self.view
        cluster = view.cluster_epoch, dict(view.addresses)
        cached = [each.name for each in response.topics if each.name in view.topics]
        leaders = list(map(view.leaders, cached)) if self._change_listeners else []
        if response.stale and not self.view.stale:
            _logger.warning("the reachable coordinators have no quorum: metadata may be stale")
        elif self.view.stale and not response.stale:
            _logger.info("the coordinators have a quorum again")
        for name in self.view.apply(response):
            if name not in self.view.topics:
                self._names.pop(name, None)
        is_same_cluster = cluster == (view.cluster_epoch, view.addresses)
        self._notify(
            only_new_topics=is_lookup and not cached and is_same_cluster,
            is_repetition=is_same_cluster
            and all(old and old == view.leaders(name) for old, name in zip(leaders, cached, strict=False)),
        )
        if is_lookup and cluster[0] and cluster[0] != view.cluster_epoch:
            self.refresh_soon()  # a forced recovery may have changed every topic

    def _refresh_later(self, wait_s: float) -> None:
        if self._periodic is not None:
            self._periodic.cancel()
        self._periodic = asyncio.get_running_loop().call_later(wait_s, self.refresh_soon)

    def _notify(self, *, only_new_topics: bool = False, is_repetition: bool = False) -> None:
        self._is_notifying = False
        for listener, wants_new_topics in list(self._listeners.items()):
            if wants_new_topics or not only_new_topics:
                listener()
        for listener in [] if is_repetition else list(self._change_listeners):
            listener()

    @staticmethod
    def _end_round(
        waiting: asyncio.Future[StreamkeepError | None] | None, error: StreamkeepError | None
    ) -> None:
        if waiting is not None and not waiting.done():
            waiting.set_result(error)
