"""Runs one process of a mirror link, which copies topics from one cluster to another.

A link's processes share the partitions by forming a consumer group in the destination cluster. The process
that is assigned the link's state topic is the leader, and also does the link-wide jobs in `leader.py`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from streamkeep._cluster.client import Client
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.groups.outbox import CommitErrors
from streamkeep.groups.session import MemberSession
from streamkeep.mirror.config import LinkConfig, LinkFileError
from streamkeep.mirror.copying.copier import Copier
from streamkeep.mirror.copying.destination import Destination
from streamkeep.mirror.copying.leader import Leader
from streamkeep.mirror.planning import check_clusters
from streamkeep.mirror.progress.state import state_name, state_writer
from streamkeep.mirror.sources.cluster import ClusterSource
from streamkeep.mirror.sources.source import Source
from streamkeep.mirror.status import MirrorStatus, link_status
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError, ClusterMismatchError, StreamkeepError
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_together, run_watched
from streamkeep_local.extras import install_command
from streamkeep_proto.v1.groups_pb2 import JoinGroup, Subscription

if TYPE_CHECKING:
    from streamkeep.mirror.sources.kafka.source import KafkaSource

REQUEST_TIMEOUT_MS = 5_000
"""The request timeout of a link's clients. A link retries forever, so a short timeout only makes it report
problems sooner.
"""

REFRESH_S = 0.5
SESSION_TIMEOUT_MS = 10_000

_logger = get_logger(__name__)


async def run_link(config: LinkConfig) -> None:
    """Connect to the source and destination clusters in `config`, and mirror topics until cancelled."""
    async with (
        open_source(config) as source,
        config.destination.client(request_timeout_ms=REQUEST_TIMEOUT_MS) as destination,
    ):
        await Link(config, source, destination).run()


@asynccontextmanager
async def open_source(config: LinkConfig, client: Client | None = None) -> AsyncIterator[Source]:
    """Open the cluster that `config` mirrors from. If it is a Streamkeep cluster, `client` may be an existing
    client of it, which is then used and left open.
    """
    async with AsyncExitStack() as stack:
        source: Source
        if config.source.is_kafka:
            source = open_kafka(config)
        else:
            if client is None:
                client = config.source.client(request_timeout_ms=REQUEST_TIMEOUT_MS)
                await stack.enter_async_context(client)
            source = ClusterSource(client, config)
        stack.push_async_callback(source.aclose)
        yield source


def open_kafka(config: LinkConfig) -> KafkaSource:
    """Open a link's Kafka source, which must be closed. Raises LinkFileError without the extra `kafka`."""
    try:
        from streamkeep.mirror.sources.kafka.source import KafkaSource
        from streamkeep_common.seams.real.clock import RealClock
    except ModuleNotFoundError as error:
        raise LinkFileError(f"copying from Kafka needs an extra: {install_command('kafka')}") from error
    return KafkaSource(config, RealClock())


class Link:
    """One process of a mirror link. It can be run once, and closes neither `source` nor `destination`."""

    def __init__(self, config: LinkConfig, source: Source, destination: Client) -> None:
        self.copied_bytes: Counter[str] = Counter()
        """The bytes of record batches that this process has copied to the destination, by topic."""
        self._config = config
        self._source = source
        self._clock = destination.clock
        self._destination = Destination(destination, config)
        self._destination.on_refresh = self._on_refresh
        self._state_partition = TopicPartition(state_name(config.name), 0)
        self._topics = [self._state_partition.topic]
        request = JoinGroup(
            group=state_name(config.name),
            subscription=Subscription(topics=self._topics),
            session_timeout_ms=SESSION_TIMEOUT_MS,
            client_id="mirror",
        )
        self._session = MemberSession(destination, request, self)
        self._tasks: dict[TopicPartition, asyncio.Task[None]] = {}
        self._copiers: dict[TopicPartition, Copier] = {}
        self._ending: list[asyncio.Task[None]] = []
        self._failure: Exception | None = None
        self._woken = AutoResetEvent()

    def status(self) -> MirrorStatus:
        """Return the link's status as this process last read it. Its `processes` field is always 1, because
        other processes are not counted.
        """
        name, destination = self._config.name, self._destination
        topics = {topic: each for topic, each in destination.topics.items() if each.mirror.link == name}
        return link_status(name, destination.state, topics, processes=1, now_ms=self._clock.now_ms())

    @property
    def is_leader(self) -> bool:
        """Whether this process leads the link."""
        return self._state_partition in self._tasks

    async def run(self) -> None:
        """Mirror topics until cancelled, and wait out any outage of either cluster.

        Raises errors that a retry cannot fix, such as rejected credentials at startup. Raises
        ClusterMismatchError if the existing mirrors were copied from a different cluster.
        """
        async with aclosing(self._destination) as destination:
            await self._until_reached("the destination", destination.read_topics)
            await self._until_reached("the source", self._check_source)
            await self._until_reached("the destination", destination.open)
            self._session.start()
            _logger.info("link %s is copying from %s", self._config.name, self._config.source)
            try:
                await run_together(self._supervise(), self._keep_refreshing())
            finally:
                await cancel_and_wait(*self._tasks.values(), *self._ending)
                self._tasks.clear()
                await self._session.stop()

    async def _check_source(self) -> None:
        source, destination = await self._source.describe(), self._destination
        check_clusters(self._config, source.cluster_id, destination.cluster_id, destination.topics.values())

    async def _until_reached(self, cluster: str, call: Callable[[], Awaitable[None]]) -> None:
        """Repeat a call until it succeeds or fails with an error that is not retriable."""
        has_warned = False
        while True:
            try:
                return await call()
            except StreamkeepError as error:
                if not error.retriable:
                    raise
                if not has_warned:
                    _logger.warning("cannot reach %s, will keep retrying: %s", cluster, error.message)
                has_warned = True
            await self._clock.sleep(REFRESH_S)

    async def _keep_refreshing(self) -> None:
        while True:
            await self._until_reached("the destination", self._destination.refresh)
            await self._clock.sleep(REFRESH_S)

    def _on_refresh(self) -> None:
        topics = [self._state_partition.topic, *self._destination.mirrors]
        if topics != self._topics:
            self._topics = topics
            self._session.subscribe(Subscription(topics=topics))
        for copier in self._copiers.values():
            copier.woken.set()

    async def _supervise(self) -> None:
        """Wait until one of this mirror link's tasks fails, and raise its error. Meanwhile, drop cancelled
        tasks from the list once they have finished.
        """
        while self._failure is None:
            await self._woken.wait()
            self._ending = [each for each in self._ending if not each.done()]
        raise self._failure

    async def _lead(self) -> None:
        client, link = self._destination.client, self._config.name
        while True:
            try:
                async with state_writer(client, link) as writer:
                    await Leader(self._config, self._source, self._destination, writer).run()
            except (ClusterMismatchError, AuthorizationFailedError):
                raise
            except StreamkeepError as error:
                _logger.info(
                    "coordinating mirror link %s failed and will be retried: %s", link, error.message
                )
            await self._clock.sleep(REFRESH_S)

    async def _commit(self, topic_partition: TopicPartition, offset: CommittedOffset) -> None:
        outcome: asyncio.Future[CommitErrors | StreamkeepError] = asyncio.get_running_loop().create_future()

        def on_committed(errors: CommitErrors | StreamkeepError) -> None:
            if not outcome.done():
                outcome.set_result(errors)

        self._session.commit({topic_partition: offset}, on_committed)
        errors = await outcome
        if isinstance(errors, StreamkeepError):
            raise errors
        for error in errors.values():
            raise error

    def _start(self, topic_partition: TopicPartition) -> None:
        if topic_partition == self._state_partition:
            work = self._lead()
        else:
            commit = partial(self._commit, topic_partition)
            copier = Copier(topic_partition, self._source, self._destination, commit, self.copied_bytes)
            self._copiers[topic_partition] = copier
            work = copier.run()
        self._tasks[topic_partition] = run_watched(work, self.on_failure)

    def _stop(self, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            self._copiers.pop(each, None)
            if (task := self._tasks.pop(each, None)) is not None:
                task.cancel()
                self._ending.append(task)
        self._woken.set()

    # --- callbacks of the group session (its `Program` protocol) ---

    def processing_s(self) -> float:
        return 0.0

    def on_assignment(self, leaving: list[TopicPartition], stays: list[TopicPartition]) -> None:
        assert not stays, "revoked partitions are released immediately"
        self._stop(leaving)
        self._session.release(leaving)
        for each in self._session.membership.gain():
            self._start(each)

    def on_session(self) -> None:
        """Do nothing. The link need not track when its group session expires, because the brokers reject
        commits and appends from a process that has lost its partitions.
        """

    def on_lost(self, partitions: list[TopicPartition], error: StreamkeepError) -> None:
        _logger.debug("lost %d partitions: %s", len(partitions), error)
        self._stop(partitions)

    def on_failure(self, error: Exception) -> None:
        self._failure = self._failure or error
        self._woken.set()
