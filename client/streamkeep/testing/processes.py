"""Runs coordinators and brokers as processes, using the same supervisor as `streamctl dev`.

Their data and logs are kept in a temporary directory.
"""

from __future__ import annotations

import asyncio
import random
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from streamkeep.security import Tls
from streamkeep.testing import guardian
from streamkeep.testing.failures import ClusterError
from streamkeep_local.cluster_file import EXITED_STATES, ProcessRecord
from streamkeep_local.ending import kill_process, stop_processes
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.launch import launch, readiness
from streamkeep_local.plan import BROKER, COORDINATOR, ClusterPlan, plan_cluster
from streamkeep_local.processes import state_of
from streamkeep_local.security import secured, tls_files
from streamkeep_local.store import ClusterStore
from streamkeep_local.supervisor import Supervisor


class ProcessServers:
    """Runs each coordinator and broker of a test cluster (`Servers`) in a process of its own."""

    def __init__(
        self,
        coordinators: int,
        brokers: int,
        coordinator_settings: Mapping[str, str],
        broker_settings: Mapping[str, str],
        *,
        secure: bool = False,
        kafka: bool = False,
    ) -> None:
        self.tls: Tls | None = None
        self._is_secure = secure
        self._serves_kafka = kafka
        self._counts = coordinators, brokers
        self._settings = coordinator_settings, broker_settings
        self._store: ClusterStore | None = None
        self._supervisor: Supervisor | None = None
        self._guardian: subprocess.Popen[bytes] | None = None

    @property
    def bootstrap(self) -> str:
        return ",".join(self._supervisor.coordinators) if self._supervisor else ""

    @property
    def kafka_addresses(self) -> list[str]:
        return self._supervisor.kafka_addresses if self._supervisor else []

    @property
    def brokers(self) -> dict[int, bool]:
        known = self._store.read() if self._store else []
        return {each.id: state_of(each) not in EXITED_STATES for each in known if each.role == BROKER}

    async def start(self) -> None:
        self._store = ClusterStore(Path(tempfile.mkdtemp(prefix="streamkeep-testing-")), listed=False)
        self._guardian = _guarded(self._store.data_dir)
        self._supervisor = Supervisor(self._plan(self._store.data_dir), self._store, random.SystemRandom())
        with _as_cluster_error():
            await self._supervisor.start()

    async def stop(self) -> None:
        if self._supervisor is None or self._store is None or self._guardian is None:
            return
        try:
            await self._supervisor.stop()
            shutil.rmtree(self._store.data_dir)
        finally:
            guard, self._guardian = self._guardian, None
            guard.communicate(b"\n")  # the guardian cleans up whatever remains

    def _plan(self, folder: Path) -> ClusterPlan:
        (coordinators, brokers), (coordinator_settings, broker_settings) = self._counts, self._settings
        plan = plan_cluster(folder, coordinators=coordinators, brokers=brokers, port_base=0)
        if self._serves_kafka:
            plan = plan.with_kafka(0)
        if self._is_secure:
            plan, self.tls = secured(plan), Tls(**tls_files(folder))
        return plan.with_settings({COORDINATOR: coordinator_settings, BROKER: broker_settings})

    async def start_broker(self, number: int) -> None:
        store, record = self._known(number)
        launched = launch(record)
        try:
            store.replace(launched.record)
            with _as_cluster_error():
                await readiness(launched)
        except BaseException:
            await stop_processes([launched.record])
            store.replace(launched.record.stopped())
            raise

    async def stop_broker(self, number: int) -> None:
        store, record = self._known(number)
        await stop_processes([record])
        store.replace(record.stopped())

    async def kill_broker(self, number: int) -> None:
        store, record = self._known(number)
        await kill_process(record)
        store.replace(record.stopped())

    def _known(self, number: int) -> tuple[ClusterStore, ProcessRecord]:
        """Return the local cluster's state store, and the record of broker `number` in it."""
        assert self._store is not None, "the cluster was not started"
        (record,) = (each for each in self._store.read() if (each.role, each.id) == (BROKER, number))
        return self._store, record


def _guarded(folder: Path) -> subprocess.Popen[bytes]:
    """Start the `guardian` process, which cleans up the cluster in `folder` if the test process dies. It runs
    in its own session, so that Ctrl-C does not reach it.
    """
    command = [sys.executable, "-P", guardian.__file__, str(folder)]
    return subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)  # noqa: S603 - all ours


def make_loop() -> asyncio.AbstractEventLoop:
    """Create the loop for gRPC calls to this cluster, separate from the loops of the program under test."""
    return asyncio.SelectorEventLoop()


@contextmanager
def _as_cluster_error() -> Iterator[None]:
    """Convert a failure to start the cluster to ClusterError. The message omits the paths of the log files,
    because they are deleted with the cluster.
    """
    try:
        yield
    except LocalClusterError as error:
        raise ClusterError(error.reason) from error
