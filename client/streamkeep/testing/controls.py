"""The operations of a test cluster, which run on its own event loop.

`Cluster` documents them for users.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Protocol

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.settings import SettingsArgument
from streamkeep.admin.tier import TierAdmin
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import Record
from streamkeep.security import Tls
from streamkeep.testing.failures import ClusterError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, TopicExistsError
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, TopicInfo
from streamkeep_proto.v1.groups_pb2 import GROUP_STABLE

if TYPE_CHECKING:
    from streamkeep_services.gateway.server import Addresses

_GATEWAY_STOP_TIMEOUT_MS = 500
"""A test that leaves records unacknowledged must not wait long for its cluster to stop."""
_POLL_S = 0.005


class Servers(Protocol):
    """The coordinators and brokers of one cluster, each numbered from 1. Use it from a single event loop."""

    @property
    def bootstrap(self) -> str:
        """The coordinators' addresses, once they have started."""
        ...

    @property
    def kafka_addresses(self) -> list[str]:
        """The addresses of the brokers' Kafka listeners, once they have started. Empty if they have none."""
        ...

    @property
    def tls(self) -> Tls | None:
        """The super user's TLS options, if the cluster is secured."""
        ...

    @property
    def brokers(self) -> dict[int, bool]:
        """Whether each broker is running, by id."""
        ...

    async def start(self) -> None:
        """Start all servers and wait until they are ready. Raises ClusterError on failure."""
        ...

    async def stop(self) -> None:
        """Stop all servers and delete their data. It may be called after a failed or cancelled `start`."""
        ...

    async def start_broker(self, number: int) -> None:
        """Restart a stopped broker with its existing data."""
        ...

    async def stop_broker(self, number: int) -> None:
        """Stop a broker gracefully, as SIGTERM does. Does nothing if it is not running."""
        ...

    async def kill_broker(self, number: int) -> None:
        """Kill a broker, as SIGKILL does."""
        ...


class Controls:
    """Implements the operations of a test cluster, such as creating a topic or killing a broker. It starts
    and stops the `Servers`, and uses its own client for everything else.
    """

    def __init__(
        self, servers: Servers, *, registry: bool = False, gateway: bool = False, tier: bool = False
    ) -> None:
        self._servers = servers
        self._has_registry = registry
        self._has_gateway = gateway
        self._has_tier = tier
        self._registry_url = ""
        self._gateway: Addresses | None = None
        self._exits = AsyncExitStack()
        self._folders = ExitStack()
        self._client: Client | None = None
        self._topics = 0
        self._starting: asyncio.Task[None] | None = None

    @property
    def bootstrap(self) -> str:
        return self._servers.bootstrap

    @property
    def kafka_bootstrap(self) -> str:
        if not self._servers.kafka_addresses:
            raise ClusterError("the cluster has no Kafka address: start it with Cluster(kafka=True)")
        return ",".join(self._servers.kafka_addresses)

    @property
    def registry_url(self) -> str:
        if not self._registry_url:
            raise ClusterError("the cluster has no schema registry: start it with Cluster(registry=True)")
        return self._registry_url

    @property
    def gateway(self) -> Addresses:
        if self._gateway is None:
            raise ClusterError("the cluster has no gateway: start it with Cluster(gateway=True)")
        return self._gateway

    @property
    def tls(self) -> Tls | None:
        return self._servers.tls

    @property
    def brokers(self) -> list[int]:
        return [number for number, runs in self._servers.brokers.items() if runs]

    @property
    def has_stopped_brokers(self) -> bool:
        return not all(self._servers.brokers.values())

    async def start(self) -> None:
        self._starting = asyncio.create_task(self._start())
        await self._starting

    async def _start(self) -> None:
        await self._servers.start()
        self._client = Client(self.bootstrap, tls=self.tls)
        self._exits.push_async_callback(self._client.close)
        if self._has_tier:
            folder = self._folders.enter_context(TemporaryDirectory(prefix="streamkeep-testing-bucket-"))
            await TierAdmin(self._client).enable_tier(Path(folder).as_uri())
        if self._has_registry:
            from streamkeep_services.registry.options import RegistryOptions
            from streamkeep_services.registry.server import serving

            registry = serving(self._client, RegistryOptions(port=0))
            self._registry_url = await self._exits.enter_async_context(registry)
        if self._has_gateway:
            await self._start_gateway()

    async def _start_gateway(self) -> None:
        from streamkeep_services.gateway.options import GatewayOptions
        from streamkeep_services.gateway.server import serving

        options = GatewayOptions(
            port=0,
            grpc_port=0,
            login=self.tls is not None,
            tls=self.tls,
            schema_registry=self._registry_url or None,
            stop_timeout_ms=_GATEWAY_STOP_TIMEOUT_MS,
        )
        self._gateway = await self._exits.enter_async_context(serving(self.bootstrap, options))

    async def stop(self) -> None:
        if self._starting is not None:  # a cancelled start may still be cleaning up
            await asyncio.wait([self._starting])
        self._client = None
        try:
            await self._exits.aclose()
        finally:
            with self._folders:  # Brokers write to the bucket until they have stopped.
                await self._servers.stop()

    # --- topics ---

    async def create_topic(
        self, name: str, *, partitions: int, replication_factor: int, settings: SettingsArgument | None
    ) -> str:
        await self._admin().create_topic(
            name, partitions=partitions, replication_factor=replication_factor, settings=settings
        )
        return name

    async def topic(
        self, prefix: str, *, partitions: int, replication_factor: int, settings: SettingsArgument | None
    ) -> str:
        while True:
            self._topics += 1
            with suppress(TopicExistsError):  # the test or its program already uses that name
                return await self.create_topic(
                    f"{prefix}-{self._topics}",
                    partitions=partitions,
                    replication_factor=replication_factor,
                    settings=settings,
                )

    async def records(self, topic: str) -> list[Record]:
        async with self._reading(topic) as consumer:
            ends = await consumer.end_offsets(consumer.assignment())
            found = [record async for record in consumer.records(until=ends)]
        return sorted(found, key=_record_order)

    async def wait_for_records(self, topic: str, count: int, *, timeout_s: float) -> list[Record]:
        found: list[Record] = []
        async with self._reading(topic) as consumer:
            try:
                async with asyncio.timeout(timeout_s):
                    while len(found) < count:
                        found.append(await anext(consumer))
            except TimeoutError:
                raise TimeoutError(
                    f"topic '{topic}' has {len(found)} records after {timeout_s:g} s, not {count}"
                ) from None
        return sorted(found, key=_record_order)

    @asynccontextmanager
    async def _reading(self, topic: str) -> AsyncIterator[Consumer]:
        async with self._new_client() as client, Consumer(client) as consumer:
            await consumer.assign(await consumer.partitions_for(topic), start="earliest")
            yield consumer

    # --- brokers ---

    async def leader(self, topic: str, partition: int) -> int:
        info = await self._partition(topic, partition)
        if info.leader not in self.brokers:
            raise ClusterError(f"{TopicPartition(topic, partition)} has no running leader")
        return info.leader

    async def kill_leader(self, topic: str, partition: int, *, timeout_s: float) -> int:
        leader = await self.leader(topic, partition)
        in_sync = set((await self._partition(topic, partition)).isr)
        await self.kill_broker(leader)
        if in_sync & set(self.brokers):
            await self._until_led(TopicPartition(topic, partition), timeout_s)
        return leader

    async def stop_broker(self, number: int) -> None:
        self._check_running(number)
        await self._servers.stop_broker(number)

    async def kill_broker(self, number: int) -> None:
        self._check_running(number)
        await self._servers.kill_broker(number)

    async def start_broker(self, number: int, *, timeout_s: float) -> None:
        self._check_known(number)
        if number in self.brokers:
            raise ClusterError(f"broker {number} is already running")
        try:
            async with asyncio.timeout(timeout_s):
                await self._servers.start_broker(number)
        except TimeoutError:
            raise TimeoutError(f"broker {number} has not started within {timeout_s:g} s") from None

    async def restore(self, *, timeout_s: float) -> None:
        stopped = [number for number, runs in self._servers.brokers.items() if not runs]
        await asyncio.gather(*(self.start_broker(number, timeout_s=timeout_s) for number in stopped))
        await self.wait_until_in_sync(timeout_s=timeout_s)

    async def wait_until_in_sync(self, *, timeout_s: float) -> None:
        clock = self._running_client().clock
        deadline_s = clock.monotonic() + timeout_s
        while behind := _behind(await self._admin().describe_topics()):
            if clock.monotonic() > deadline_s:
                raise TimeoutError(f"timed out after {timeout_s:g} s waiting for {behind}")
            await clock.sleep(_POLL_S)

    # --- groups ---

    async def rebalance(self, group: str, *, timeout_s: float) -> list[TopicPartition]:
        try:
            async with asyncio.timeout(timeout_s):
                topics = {topic for topic, _ in await self._stable_assignment(group)}
                async with self._new_client() as client, Consumer(client, group=group) as visitor:
                    await visitor.subscribe(sorted(topics))
                    while not (taken := visitor.assignment()):
                        await client.clock.sleep(_POLL_S)
                while not set(taken) <= await self._stable_assignment(group):
                    await self._running_client().clock.sleep(_POLL_S)
        except TimeoutError:
            raise TimeoutError(
                f"could not rebalance group '{group}' within {timeout_s:g} s: check that the group has "
                "more partitions than members, and that its members keep reading"
            ) from None
        return taken

    async def _stable_assignment(self, group: str) -> set[tuple[str, int]]:
        """Wait until the group is stable and has assigned partitions, and return those partitions."""
        while True:
            info = (await self._admin().describe_groups([group])).values_or_raise()[group]
            if not info.members:
                raise ClusterError(f"group '{group}' has no members: there is nothing to rebalance")
            assigned = [topic for member in info.members for topic in member.assigned]
            if info.state == GROUP_STABLE and assigned:
                return {(topic.topic, number) for topic in assigned for number in topic.partitions}
            await self._running_client().clock.sleep(_POLL_S)

    # --- internals ---

    async def _partition(self, topic: str, partition: int) -> PartitionInfo:
        """Describe a partition. Raises UnknownTopicError, or ClusterError if the topic lacks the
        partition."""
        partitions = (await self._admin().describe_topic(topic)).partitions
        if not 0 <= partition < len(partitions):
            raise ClusterError(f"topic '{topic}' has partitions 0 to {len(partitions) - 1}, not {partition}")
        return partitions[partition]

    async def _until_led(self, topic_partition: TopicPartition, timeout_s: float) -> None:
        """Wait until the partition's leader responds. Raises TimeoutError with the last error."""
        admin = ClusterAdmin(self._running_client(), request_timeout_ms=int(timeout_s * 1_000))
        answer = (await admin.list_offsets({topic_partition: "latest"}))[topic_partition]
        if isinstance(answer, StreamkeepError):
            raise TimeoutError(f"{topic_partition} has no leader after {timeout_s:g} s: {answer}") from answer

    def _check_running(self, number: int) -> None:
        self._check_known(number)
        if number not in self.brokers:
            raise ClusterError(f"broker {number} is not running")

    def _check_known(self, number: int) -> None:
        if number not in self._servers.brokers:
            known = ", ".join(map(str, self._servers.brokers))
            raise ClusterError(f"there is no broker {number}: the cluster has {known}")

    def _admin(self) -> ClusterAdmin:
        return ClusterAdmin(self._running_client())

    def _new_client(self) -> Client:
        """Return a new client, whose cache cannot hold a topic that has since been deleted or recreated."""
        self._running_client()
        return Client(self.bootstrap, tls=self.tls)

    def _running_client(self) -> Client:
        if self._client is None:
            raise ClusterError("the cluster is not running: use it inside its `with` block")
        return self._client


def _record_order(record: Record) -> tuple[int, int]:
    return record.partition, record.offset


def _behind(topics: list[TopicInfo]) -> str:
    """Describe the first partition that has no leader or a lagging replica, or return "" if there is none."""
    for topic in topics:
        for partition in topic.partitions:
            missing = sorted(set(partition.replicas) - set(partition.isr))
            if missing or partition.leader not in partition.isr:
                name = TopicPartition(topic.name, partition.partition)
                return f"{name}, led by {partition.leader}, not in sync: {missing}"
    return ""
