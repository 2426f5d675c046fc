"""The asynchronous interface of a test cluster. The cluster itself runs on its own event loop."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Any

from streamkeep.admin.settings import SettingsArgument
from streamkeep.consumer.records import Record
from streamkeep.queues.hooks import Around
from streamkeep.queues.jobs import Job
from streamkeep.schedules.schedule import Schedule
from streamkeep.schedules.ticks import Tick
from streamkeep.security import Tls
from streamkeep.serializers import BYTES, Serializer
from streamkeep.testing.background import Background
from streamkeep.testing.controls import Controls
from streamkeep.testing.jobs import WaitingJobs, run_jobs_on_loop
from streamkeep.testing.ticks import fire_tick
from streamkeep.topic_partition import TopicPartition

WAIT_S = 10.0
"""The default `timeout_s` of the test cluster's methods that wait for something, such as `wait_for_records`.
"""


class AsyncCluster:
    """The methods of `Cluster` as coroutines. `async with Cluster()` and `Cluster.aio` return one.

    One cluster may be shared by tests that each have their own event loop, even at the same time.
    """

    def __init__(self, controls: Controls, running: Callable[[], Background]) -> None:
        self._controls = controls
        self._running = running

    @property
    def bootstrap(self) -> str:
        """The coordinators' comma-separated addresses, to pass to a client."""
        return self._controls.bootstrap

    @property
    def kafka_bootstrap(self) -> str:
        """The value of `bootstrap.servers` for Kafka's clients; see `Cluster.kafka_bootstrap`."""
        return self._controls.kafka_bootstrap

    @property
    def registry_url(self) -> str:
        """The URL of the schema registry; see `Cluster.registry_url`."""
        return self._controls.registry_url

    @property
    def gateway_url(self) -> str:
        """The URL of the gateway's HTTP API; see `Cluster.gateway_url`."""
        return self._controls.gateway.url

    @property
    def gateway_grpc(self) -> str:
        """The host and port of the gateway's gRPC API; see `Cluster.gateway_grpc`."""
        return self._controls.gateway.grpc

    @property
    def tls(self) -> Tls | None:
        """The TLS options of the super user `admin`, or None unless the cluster is secured."""
        return self._controls.tls

    @property
    def brokers(self) -> list[int]:
        """The ids of the running brokers. Brokers are numbered from 1."""
        return self._controls.brokers

    @property
    def has_stopped_brokers(self) -> bool:
        """Whether any broker was stopped or killed and has not been restarted."""
        return self._controls.has_stopped_brokers

    async def create_topic(
        self,
        name: str,
        *,
        partitions: int = 1,
        replication_factor: int = 0,
        settings: SettingsArgument | None = None,
    ) -> str:
        """Create a topic and return its name once it is ready; see `Cluster.create_topic`."""
        return await self._running().answer(
            self._controls.create_topic,
            name,
            partitions=partitions,
            replication_factor=replication_factor,
            settings=settings,
        )

    async def topic(
        self,
        prefix: str = "topic",
        *,
        partitions: int = 1,
        replication_factor: int = 0,
        settings: SettingsArgument | None = None,
    ) -> str:
        """Create a topic with a unique name and return that name; see `Cluster.topic`."""
        return await self._running().answer(
            self._controls.topic,
            prefix,
            partitions=partitions,
            replication_factor=replication_factor,
            settings=settings,
        )

    async def records(self, topic: str) -> list[Record]:
        """Return all currently readable records of a topic; see `Cluster.records`."""
        return await self._running().answer(self._controls.records, topic)

    async def wait_for_records(self, topic: str, count: int, *, timeout_s: float = WAIT_S) -> list[Record]:
        """Wait for `count` records of a topic and return them; see `Cluster.wait_for_records`."""
        return await self._running().answer(
            self._controls.wait_for_records, topic, count, timeout_s=timeout_s
        )

    async def leader(self, topic: str, partition: int = 0) -> int:
        """Return the broker id of a partition's leader; see `Cluster.leader`."""
        return await self._running().answer(self._controls.leader, topic, partition)

    async def kill_leader(self, topic: str, partition: int = 0, *, timeout_s: float = WAIT_S) -> int:
        """Kill a partition's leader and wait for a new one; see `Cluster.kill_leader`."""
        return await self._running().answer(self._controls.kill_leader, topic, partition, timeout_s=timeout_s)

    async def kill_broker(self, broker_id: int) -> None:
        """Kill a broker without warning, as SIGKILL does; see `Cluster.kill_broker`."""
        await self._running().answer(self._controls.kill_broker, broker_id)

    async def stop_broker(self, broker_id: int) -> None:
        """Stop a broker gracefully, as SIGTERM does; see `Cluster.stop_broker`."""
        await self._running().answer(self._controls.stop_broker, broker_id)

    async def start_broker(self, broker_id: int, *, timeout_s: float = WAIT_S) -> None:
        """Restart a stopped or killed broker with its data; see `Cluster.start_broker`."""
        await self._running().answer(self._controls.start_broker, broker_id, timeout_s=timeout_s)

    async def wait_until_in_sync(self, *, timeout_s: float = WAIT_S) -> None:
        """Wait until every partition has a leader and all its replicas are in sync."""
        await self._running().answer(self._controls.wait_until_in_sync, timeout_s=timeout_s)

    async def rebalance(self, group: str, *, timeout_s: float = WAIT_S) -> list[TopicPartition]:
        """Force a rebalance of a consumer group; see `Cluster.rebalance`."""
        return await self._running().answer(self._controls.rebalance, group, timeout_s=timeout_s)

    async def fire_tick(
        self,
        topic: str,
        schedule: Schedule,
        *,
        at: datetime | None = None,
        key_serializer: Serializer[Any] = BYTES,
        value_serializer: Serializer[Any] = BYTES,
    ) -> Tick:
        """Enqueue the job of one tick; see `Cluster.fire_tick`."""
        self._running()
        return await fire_tick(self._controls, topic, schedule, at, (key_serializer, value_serializer))

    async def run_jobs(
        self,
        topic: str,
        handler: Callable[[Job[Any, Any]], object],
        *,
        queue: str,
        around: Around[Job[Any, Any]] | None = None,
        timeout_s: float = WAIT_S,
        **options: Any,
    ) -> list[Job[Any, Any]]:
        """Run a queue's unfinished jobs on this event loop, and return them; see `Cluster.run_jobs`. The
        handler may be a coroutine function.
        """
        self._running()
        waiting = WaitingJobs(self._controls, topic, queue, timeout_s, options)
        return await run_jobs_on_loop(waiting, handler, around)

    async def restore(self, *, timeout_s: float = WAIT_S) -> None:
        """Restart all stopped brokers, and wait until all replicas are in sync."""
        await self._running().answer(self._controls.restore, timeout_s=timeout_s)
