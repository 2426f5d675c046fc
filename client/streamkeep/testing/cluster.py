"""The test cluster: `with Cluster() as cluster`, or `async with`."""

from __future__ import annotations

import asyncio
import threading
import warnings
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial
from types import TracebackType
from typing import Any, Self

from streamkeep.admin.settings import SettingsArgument
from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.queue_consumer import Job
from streamkeep.consumer.records import Record
from streamkeep.queues.hooks import Around
from streamkeep.schedules.schedule import Schedule
from streamkeep.schedules.ticks import Tick
from streamkeep.security import Tls
from streamkeep.serializers import BYTES, Serializer
from streamkeep.testing.async_cluster import WAIT_S, AsyncCluster
from streamkeep.testing.background import THREAD_NAME, Background
from streamkeep.testing.controls import Controls, Servers
from streamkeep.testing.failures import require_gateway, require_registry, require_servers
from streamkeep.testing.jobs import WaitingJobs, run_jobs
from streamkeep.testing.ticks import fire_tick
from streamkeep.topic_partition import TopicPartition


class Cluster:
    """A real cluster that runs the production coordinator and broker code.

    coordinators          The number of coordinators, from 1 (default) to 7.
    brokers               The number of brokers, from 1 (default) to 99. Use 3 to test failover.
    processes             False (default) runs the servers in this process, on an in-memory network and
                          disks. Only this process can reach them, from any thread or event loop. True
                          runs separate processes on free ports of 127.0.0.1, with data in a temporary
                          directory. They start more slowly, but other processes can connect.
    secure                Enables TLS, authentication and ACLs, like `streamctl dev --secure`; see `tls`.
                          Implies `processes`.
    kafka                 Also serves Kafka's clients, on free ports of 127.0.0.1; see `kafka_bootstrap`.
                          They create topics on first use, as with Kafka's defaults.
    registry              Also serves a schema registry, on a free port of 127.0.0.1; see `registry_url`.
                          It needs the extra `registry-server`, and asks nobody to log in.
    gateway               Also serves a gateway, on free ports of 127.0.0.1; see `gateway_url` and
                          `gateway_grpc`. It needs the extra `gateway`. With `secure`, its callers log in
                          with a password, without TLS.
    tier                  Enables tiered storage, with a temporary folder as the bucket. Topics use it
                          unless they are set to `tier=off`.
    coordinator_settings  Coordinator settings to override, as strings by name.
    broker_settings       Broker settings to override, as strings by name.

    Use it with `with` for blocking calls, or with `async with`, which returns an `AsyncCluster`. However the
    block ends, all threads, processes and data are removed. A cluster can be used only once, from any thread.

    Raises MissingExtraError if the `server` extra is not installed, ClusterError if the cluster fails to
    start, and UnknownSettingError or InvalidSettingError for invalid settings.
    """

    def __init__(
        self,
        *,
        coordinators: int = 1,
        brokers: int = 1,
        processes: bool = False,
        secure: bool = False,
        kafka: bool = False,
        registry: bool = False,
        gateway: bool = False,
        tier: bool = False,
        coordinator_settings: Mapping[str, str] | None = None,
        broker_settings: Mapping[str, str] | None = None,
    ) -> None:
        self._background: Background | None = None
        if not 1 <= coordinators <= 7 or not 1 <= brokers <= 99:
            raise ValueError(
                f"a cluster must have 1 to 7 coordinators and 1 to 99 brokers, not {coordinators} and "
                f"{brokers}"
            )
        make_servers, make_loop = _kind(in_processes=processes or secure, secure=secure, kafka=kafka)
        servers = make_servers(coordinators, brokers, coordinator_settings or {}, broker_settings or {})
        if registry:
            require_registry()
        if gateway:
            require_gateway()
        self._controls = Controls(servers, registry=registry, gateway=gateway, tier=tier)
        self._make_loop = make_loop
        self._was_started = False

    def __repr__(self) -> str:
        return f"<streamkeep.testing.Cluster, running brokers: {self.brokers}>"

    # --- lifecycle ---

    def __enter__(self) -> Self:
        background = self._begin()
        try:
            background.call(self._controls.start)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    async def __aenter__(self) -> AsyncCluster:
        background = self._begin()
        try:
            await background.answer(self._controls.start)
        except BaseException:
            await self._close()
            raise
        return self.aio

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._close()

    def __del__(self) -> None:
        if self._background is None or not self._background.is_here:
            return
        warning = f"{self!r} was not closed"
        if self._background.is_current:  # garbage collection can run on any thread
            threading.Thread(target=self.close, name=THREAD_NAME, daemon=True).start()
        else:
            self.close()
        warnings.warn(warning, ResourceWarning, stacklevel=2, source=self)

    def close(self) -> None:
        """Stop the cluster and delete its data. Does nothing if it is already closed, or in a forked
        child."""
        background, self._background = self._background, None
        if background is not None and background.is_here:
            try:
                background.call(self._controls.stop)
            finally:
                background.end()

    async def _close(self) -> None:
        background, self._background = self._background, None
        if background is not None:
            try:
                await background.answer(self._controls.stop)
            finally:
                background.end()

    def _begin(self) -> Background:
        if self._was_started:
            raise RuntimeError("a cluster can be used only once: create a new one")
        self._was_started = True
        background = self._background = Background(self._make_loop)
        background.start()
        return background

    # --- the cluster ---

    @property
    def bootstrap(self) -> str:
        """The coordinators' comma-separated addresses, to pass to `Producer`, `Consumer`, `Admin` or
        `Client`."""
        return self._controls.bootstrap

    @property
    def kafka_bootstrap(self) -> str:
        """The value of `bootstrap.servers` for Kafka's clients, in this process or any other. Raises
        ClusterError if the cluster was created without the `kafka` option.
        """
        return self._controls.kafka_bootstrap

    @property
    def registry_url(self) -> str:
        """The URL of the schema registry, for this process or any other. Raises ClusterError if the cluster
        was created without the `registry` option.
        """
        return self._controls.registry_url

    @property
    def gateway_url(self) -> str:
        """The URL of the gateway's HTTP API, for this process or any other. Raises ClusterError if the
        cluster was created without the `gateway` option.
        """
        return self._controls.gateway.url

    @property
    def gateway_grpc(self) -> str:
        """Like `gateway_url`, the host and port of the gateway's gRPC API."""
        return self._controls.gateway.grpc

    @property
    def tls(self) -> Tls | None:
        """The TLS options of the super user `admin`, or None without `secure`. Other users need only
        `Tls(ca_file=cluster.tls.ca_file)` and a password."""
        return self._controls.tls

    @property
    def brokers(self) -> list[int]:
        """The ids of the running brokers. Brokers are numbered from 1."""
        return self._controls.brokers

    @property
    def has_stopped_brokers(self) -> bool:
        """Whether any broker was stopped or killed and has not been restarted."""
        return self._controls.has_stopped_brokers

    @property
    def aio(self) -> AsyncCluster:
        """The same cluster with asynchronous methods."""
        return AsyncCluster(self._controls, self._running)

    # --- topics ---

    def create_topic(
        self,
        name: str,
        *,
        partitions: int = 1,
        replication_factor: int = 0,
        settings: SettingsArgument | None = None,
    ) -> str:
        """Create a topic, wait until it is ready, and return its name.

        A `replication_factor` of 0 selects the cluster's default: 3, or the number of brokers if that is
        less. Raises TopicExistsError and the other errors of `Admin.create_topic`.
        """
        return self._running().call(
            self._controls.create_topic,
            name,
            partitions=partitions,
            replication_factor=replication_factor,
            settings=settings,
        )

    def topic(
        self,
        prefix: str = "topic",
        *,
        partitions: int = 1,
        replication_factor: int = 0,
        settings: SettingsArgument | None = None,
    ) -> str:
        """Like `create_topic`, with a unique name made of `prefix` and a number."""
        return self._running().call(
            self._controls.topic,
            prefix,
            partitions=partitions,
            replication_factor=replication_factor,
            settings=settings,
        )

    def records(self, topic: str) -> list[Record]:
        """Return all currently readable records of a topic, sorted by partition and offset.

        They include every acknowledged record. Raises UnknownTopicError.
        """
        return self._running().call(self._controls.records, topic)

    def wait_for_records(self, topic: str, count: int, *, timeout_s: float = WAIT_S) -> list[Record]:
        """Wait until a topic has at least `count` records, and return the first `count` that were read,
        sorted by partition and offset.

        After `timeout_s`, raises TimeoutError with the number of records that were found.
        """
        return self._running().call(self._controls.wait_for_records, topic, count, timeout_s=timeout_s)

    # --- brokers ---

    def leader(self, topic: str, partition: int = 0) -> int:
        """Return the broker id of a partition's leader. Raises ClusterError if the partition has no running
        leader.
        """
        return self._running().call(self._controls.leader, topic, partition)

    def kill_leader(self, topic: str, partition: int = 0, *, timeout_s: float = WAIT_S) -> int:
        """Kill a partition's leader, wait for a new leader, and return the id of the killed broker.

        It does not wait if no other in-sync replica is running. Raises TimeoutError if no leader is elected
        in time.
        """
        return self._running().call(self._controls.kill_leader, topic, partition, timeout_s=timeout_s)

    def kill_broker(self, broker_id: int) -> None:
        """Kill a broker without warning, as SIGKILL does. Its data is kept.

        Raises ClusterError if it is not running.
        """
        self._running().call(self._controls.kill_broker, broker_id)

    def stop_broker(self, broker_id: int) -> None:
        """Stop a broker gracefully, as SIGTERM does: it hands over leadership first. Its data is kept.

        Raises ClusterError if it is not running.
        """
        self._running().call(self._controls.stop_broker, broker_id)

    def start_broker(self, broker_id: int, *, timeout_s: float = WAIT_S) -> None:
        """Restart a stopped or killed broker with its data, and wait until it has rejoined the cluster.

        It may still have to catch up: see `wait_until_in_sync`. Raises ClusterError if it is already running.
        """
        self._running().call(self._controls.start_broker, broker_id, timeout_s=timeout_s)

    def wait_until_in_sync(self, *, timeout_s: float = WAIT_S) -> None:
        """Wait until every partition has a leader and all its replicas are in sync.

        After `timeout_s`, raises a TimeoutError that names a partition that is still not in sync.
        """
        self._running().call(self._controls.wait_until_in_sync, timeout_s=timeout_s)

    def restore(self, *, timeout_s: float = WAIT_S) -> None:
        """Restart all stopped brokers, and wait until all replicas are in sync."""
        self._running().call(self._controls.restore, timeout_s=timeout_s)

    # --- groups ---

    def rebalance(self, group: str, *, timeout_s: float = WAIT_S) -> list[TopicPartition]:
        """Force a rebalance: a temporary member joins the group, takes some partitions and leaves again.
        Returns those partitions once the other members have them back.

        The program under test must keep reading from its consumer, and the group must have more partitions
        than members. Call this only after the program has received its first record or its `on_assigned`
        call. Before that, the program's `on_revoked` is not called.

        Raises UnknownGroupError if the group does not exist, ClusterError if it has no members, and
        TimeoutError after `timeout_s`.
        """
        return self._running().call(self._controls.rebalance, group, timeout_s=timeout_s)

    # --- queues ---

    def fire_tick(
        self,
        topic: str,
        schedule: Schedule,
        *,
        at: datetime | None = None,
        key_serializer: Serializer[Any] = BYTES,
        value_serializer: Serializer[Any] = BYTES,
    ) -> Tick:
        """Enqueue the job that a worker with these serializers would for a tick at the time `at` (default:
        now), and return that tick. `run_jobs` then runs it.
        """
        self._running()
        serializers = key_serializer, value_serializer
        return PORTAL.call(partial(fire_tick, self._controls, topic, schedule, at, serializers))

    def run_jobs(
        self,
        topic: str,
        handler: Callable[[Job[Any, Any]], object],
        *,
        queue: str,
        around: Around[Job[Any, Any]] | None = None,
        timeout_s: float = WAIT_S,
        **options: Any,
    ) -> list[Job[Any, Any]]:
        """Call `handler` once for each unfinished job of a queue, in this thread, and return those jobs.

        It waits for no due time, delay or backoff: jobs that are due later run last. Jobs that the handler
        sends, retries or postpones are left for the next call. `Reject`, `Retry` and `Postpone` work as
        usual. Any other exception counts as the job's failure, and this call raises it.

        `around` is that of `QueueConsumer.run`, and `options` are those of `QueueConsumer`, such as
        `value_serializer`. Raises ClusterError if the queue has a worker or is paused, and TimeoutError if it
        takes `timeout_s` to hand out jobs.
        """
        self._running()
        return run_jobs(WaitingJobs(self._controls, topic, queue, timeout_s, options), handler, around)

    def _running(self) -> Background:
        if self._background is None:
            raise RuntimeError("the cluster is not running: use it inside its `with` block")
        return self._background


MakeServers = Callable[[int, int, Mapping[str, str], Mapping[str, str]], Servers]


def _kind(
    *, in_processes: bool, secure: bool, kafka: bool
) -> tuple[MakeServers, Callable[[], asyncio.AbstractEventLoop]]:
    """Return the factories for a test cluster's servers and for its event loop. The servers run either in
    separate processes or in this one.

    The server code is imported only here, because it is optional and slow to load.
    """
    require_servers()
    if in_processes:
        from streamkeep.testing.processes import ProcessServers
        from streamkeep.testing.processes import make_loop as make_plain_loop

        return partial(ProcessServers, secure=secure, kafka=kafka), make_plain_loop
    from streamkeep.testing.in_process import InProcessServers
    from streamkeep.testing.life import make_loop

    return partial(InProcessServers, kafka=kafka), make_loop
