"""Runs coordinators and brokers inside this process, on an in-memory network and disks."""

from __future__ import annotations

import asyncio
import errno
import itertools
import logging
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from streamkeep.security import Tls
from streamkeep.testing.clock import TickingClock
from streamkeep.testing.failures import ClusterError
from streamkeep.testing.life import Life
from streamkeep_broker.broker import Broker
from streamkeep_common.seams.buckets.opening import open_bucket
from streamkeep_common.seams.memory.addresses import DOMAIN
from streamkeep_common.seams.memory.disk import MemoryDisk
from streamkeep_common.server.metrics import Metrics
from streamkeep_common.server.process import Component, OnFailure
from streamkeep_common.settings import BrokerSettings, CoordinatorSettings
from streamkeep_coordinator.coordinator import Coordinator
from streamkeep_local.plan import KAFKA_LISTEN, KAFKA_SETTINGS
from streamkeep_local.ports import PORT_ATTEMPTS, draw

# No grace period is needed, because an in-memory connection breaks only when a server is killed. The long
# election timeout does not delay startup, because the first election does not wait for it.
COORDINATOR_SETTINGS: Final = {
    "session_grace_ms": "0",
    "session_timeout_ms": "10000",
    "election_timeout_ms": "3000",
}
"""The coordinator settings of an in-process cluster, with long timeouts to tolerate a busy machine."""

BROKER_SETTINGS: Final = {"min_free_bytes": "0", "journal_bytes": "0"}

_DATA: Final = "/data"
_STOP_S: Final = 5.0
"""How long a graceful stop may take before the server is killed."""

_numbers = itertools.count(1)
_logger = logging.getLogger(__name__)

# Server logs follow the logging configuration of the program under test, and are dropped if it has none.
for _package in ("streamkeep_broker", "streamkeep_coordinator", "streamkeep_common"):
    logging.getLogger(_package).addHandler(logging.NullHandler())

Make = Callable[[Life, MemoryDisk, OnFailure], Component]


class InProcessServers:
    """Runs a test cluster's coordinators and brokers (`Servers`) in this process. It must run on a loop from
    `life.make_loop`.
    """

    def __init__(
        self,
        coordinators: int,
        brokers: int,
        coordinator_settings: Mapping[str, str],
        broker_settings: Mapping[str, str],
        *,
        kafka: bool = False,
    ) -> None:
        domain = f"cluster-{next(_numbers)}{DOMAIN}"
        members = {n: f"coordinator-{n}.{domain}:7101" for n in range(1, coordinators + 1)}
        self.bootstrap = ",".join(members.values())
        self._coordinators = {
            number: _coordinator(number, members, coordinator_settings) for number in members
        }
        self._domain = domain
        self._broker_settings = broker_settings
        self._serves_kafka = kafka
        self._kafka_addresses: dict[int, str] = {}
        self._drawn_ports: set[int] = set()
        self._brokers = {number: self._new_broker(number) for number in range(1, brokers + 1)}

    @property
    def kafka_addresses(self) -> list[str]:
        return list(self._kafka_addresses.values())

    @property
    def tls(self) -> Tls | None:
        return None

    @property
    def brokers(self) -> dict[int, bool]:
        return {number: server.is_running for number, server in self._brokers.items()}

    async def start(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for coordinator in self._coordinators.values():
                    group.create_task(coordinator.start())
                for number in self._brokers:
                    group.create_task(self._start_new_broker(number))
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None

    def _new_broker(self, number: int) -> _Server:
        """Create a broker with an empty disk. It keeps its Kafka port, if any, when it is restarted."""
        settings = self._broker_settings
        if self._serves_kafka:
            address = f"127.0.0.1:{draw(self._drawn_ports, random.SystemRandom())}"
            self._kafka_addresses[number] = address
            settings = {**KAFKA_SETTINGS, **settings, KAFKA_LISTEN: address}
        return _broker(number, f"broker-{number}.{self._domain}:7201", self.bootstrap, settings)

    async def _start_new_broker(self, number: int) -> None:
        """Start a new broker. If another program has taken the port chosen for its Kafka listener, try again
        with a different port.
        """
        for attempts_left in reversed(range(PORT_ATTEMPTS)):
            try:
                await self._brokers[number].start()
                return
            except OSError as error:
                if error.errno != errno.EADDRINUSE or not attempts_left:
                    raise
                self._brokers[number] = self._new_broker(number)

    async def stop(self) -> None:
        # Kill all servers together, so that none logs errors about the others. Their data is in memory,
        # so a graceful shutdown would preserve nothing.
        servers = (*self._brokers.values(), *self._coordinators.values())
        await asyncio.gather(*(server.kill() for server in servers))

    async def start_broker(self, number: int) -> None:
        await self._brokers[number].start()

    async def stop_broker(self, number: int) -> None:
        await self._brokers[number].stop()

    async def kill_broker(self, number: int) -> None:
        await self._brokers[number].kill()


class _Server:
    """One in-process coordinator or broker. Its in-memory disk survives restarts."""

    def __init__(self, name: str, make: Make) -> None:
        self._name = name
        self._make = make
        self._disk = MemoryDisk(TickingClock(), random.Random())  # noqa: S311 - no secrets here
        self._life: Life | None = None
        self._component: Component | None = None

    @property
    def is_running(self) -> bool:
        return self._life is not None and not self._life.is_over

    async def start(self) -> None:
        """Start the server and wait until it is ready. Raises ClusterError if it fails to start."""
        await self.kill()  # finish a kill that was cancelled
        life = self._life = Life(self._disk)
        failed: asyncio.Future[Exception] = asyncio.get_running_loop().create_future()
        try:
            component = self._component = life.call(lambda: self._make(life, self._disk, _first(failed)))
            starting = life.spawn(component.start())
            await asyncio.wait((starting, failed), return_when=asyncio.FIRST_COMPLETED)
            if failed.done():
                raise ClusterError(f"{self._name} did not start: {failed.result()}") from failed.result()
            await starting
        except BaseException:
            await self.kill()
            raise
        failed.add_done_callback(self._failed)

    async def stop(self) -> None:
        """Stop gracefully, as on SIGTERM: hand over leadership and flush the data."""
        life, component = self._life, self._component
        if life is None or component is None:
            return
        try:
            async with asyncio.timeout(_STOP_S):
                await life.spawn(component.stop())
        except TimeoutError:
            _logger.warning("%s did not stop within %g s, and was killed", self._name, _STOP_S)
        finally:
            await self.kill()

    async def kill(self) -> None:
        """Stop abruptly, as on SIGKILL."""
        if self._life is not None:
            await self._life.end()

    def _failed(self, failed: asyncio.Future[Exception]) -> None:
        """Kill the server after a fatal error, which would have ended a real process."""
        _logger.error("%s is stopping after a fatal error: %s", self._name, failed.result())
        asyncio.ensure_future(self.kill()).add_done_callback(_raise_if_failed)


def _first(failed: asyncio.Future[Exception]) -> OnFailure:
    def tell(error: Exception) -> None:
        if not failed.done():
            failed.set_result(error)

    return tell


def _raise_if_failed(done: asyncio.Future[None]) -> None:
    if not done.cancelled():
        done.result()


def _coordinator(number: int, members: Mapping[int, str], settings: Mapping[str, str]) -> _Server:
    own = {
        "id": str(number),
        "listen": members[number],
        "data_dir": _DATA,
        "initial_members": ",".join(f"{each}@{address}" for each, address in members.items()),
    }
    typed = CoordinatorSettings.of({**COORDINATOR_SETTINGS, **settings, **own})
    return _Server(f"coordinator {number}", lambda *place: Coordinator(typed, **_surroundings(*place)))


def _broker(number: int, address: str, bootstrap: str, settings: Mapping[str, str]) -> _Server:
    own = {"id": str(number), "listen": address, "coordinators": bootstrap, "data_dirs": _DATA}
    typed = BrokerSettings.of({**BROKER_SETTINGS, **settings, **own})

    def make(life: Life, disk: MemoryDisk, on_failure: OnFailure) -> Broker:
        # The bucket's threads must end with the broker, also if it is killed.
        opener = partial(
            open_bucket, options=typed.tier_options, credentials=typed.tier_credentials, workers=life.workers
        )
        return Broker(typed, open_bucket=opener, **_surroundings(life, disk, on_failure))

    return _Server(f"broker {number}", make)


def _surroundings(life: Life, disk: MemoryDisk, on_failure: OnFailure) -> dict[str, Any]:
    return {
        "clock": TickingClock(),
        "rng": random.Random(),  # noqa: S311 - for ids and jitter, not for secrets
        "disk": disk,
        "network": life.network,
        "workers": life.workers,
        "metrics": Metrics(),
        "on_failure": on_failure,
    }
