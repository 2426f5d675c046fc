"""Starts, monitors and stops the processes of a development cluster.

This module must not depend on the command line or a terminal: it takes a `ClusterPlan`, and reports through
callbacks and exceptions.
"""

from __future__ import annotations

import asyncio
import random
import signal
from collections.abc import Callable, Sequence
from contextlib import nullcontext

from streamkeep_local import processes
from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.ending import stop_processes
from streamkeep_local.failures import ClusterBusyError, LocalClusterError
from streamkeep_local.launch import Launched, launch
from streamkeep_local.plan import ClusterPlan, ServerPlan
from streamkeep_local.ports import PORT_ATTEMPTS, is_port_taken, is_taken, settled, without_taken_kafka_ports
from streamkeep_local.requirements import missing_server_extra
from streamkeep_local.security import issue_certificates
from streamkeep_local.starting import OnWaiting, ignore_waiting, until_ready
from streamkeep_local.store import ClusterStore

Report = Callable[[ProcessRecord, int | None], None]

BUSY_WAIT_S = 5.0

_WATCH_POLL_S = 0.1


class Supervisor:
    """Starts, monitors and stops the processes of one development cluster.

    Each process is saved in the cluster's state file as soon as it is launched, before it is ready.
    """

    def __init__(self, plan: ClusterPlan, store: ClusterStore, rng: random.Random) -> None:
        self._plan = plan
        self._wanted_kafka_ports = plan.kafka_ports
        self._store = store
        self._rng = rng
        self._records: dict[str, ProcessRecord] = {}
        self._restarts: list[ProcessRecord] = []
        self._start_id = ""

    @property
    def records(self) -> list[ProcessRecord]:
        """The records of the launched processes: coordinators first, then brokers, each in order of id."""
        return list(self._records.values())

    @property
    def coordinators(self) -> list[str]:
        """The coordinators' addresses, once the cluster has started."""
        return [coordinator.address for coordinator in self._plan.coordinators]

    @property
    def kafka_addresses(self) -> list[str]:
        """The addresses of the brokers' Kafka listeners, once the cluster has started."""
        return [record.kafka_address for record in self.records if record.kafka_address]

    @property
    def taken_kafka_port(self) -> int | None:
        """The port that was in use and so prevented the Kafka listeners from starting, or None."""
        return None if self.kafka_addresses else self._wanted_kafka_ports[0]

    async def start(self, on_waiting: OnWaiting = ignore_waiting) -> None:
        """Start all processes and wait until they are ready. On failure, stop those that were started and
        raise.

        If another program binds a randomly picked port first, the start is retried with a new port.
        """
        if (problem := missing_server_extra()) is not None:
            raise LocalClusterError(problem)
        drawn = {server.name for server in self._plan.servers if not server.port}
        _refuse_taken_ports([server for server in self._plan.servers if server.port])
        if self._plan.needs_certificates:
            issue_certificates(self._plan.data_dir)
        self._start_id = self._store.begin_start()
        for attempts_left in reversed(range(PORT_ATTEMPTS)):
            wanted = self._plan.with_kafka_ports(self._wanted_kafka_ports)
            self._plan = settled(without_taken_kafka_ports(wanted), self._rng)
            self._store.write_ports(self._plan.ports)
            try:
                await self._start_all(on_waiting)
                return
            except LocalClusterError:
                lost = [server for server in self._plan.servers if server.name in drawn and is_taken(server)]
                has_lost_kafka_port = any(port and is_port_taken(port) for port in self._plan.kafka_ports)
                if not (lost or has_lost_kafka_port) or not attempts_left:
                    raise
                self._plan = self._plan.with_ports(dict.fromkeys((server.name for server in lost), 0))

    async def _start_all(self, on_waiting: OnWaiting) -> None:
        try:
            await until_ready([self._launch(server) for server in self._plan.servers], on_waiting)
        except BaseException:
            await self.stop()
            raise

    def _launch(self, server: ServerPlan) -> Launched:
        return self._launch_record(
            ProcessRecord(
                role=server.role,
                id=server.id,
                pid=0,
                start_ticks=0,
                boot_id="",
                address=server.address,
                data_dir=str(server.data_dir),
                log=str(server.log),
                arguments=server.arguments(self._plan.coordinators),
            )
        )

    def _launch_record(self, record: ProcessRecord) -> Launched:
        launched = launch(record)
        self._records[record.name] = launched.record
        self._store.write(self.records)
        return launched

    async def add(self, record: ProcessRecord, on_waiting: OnWaiting = ignore_waiting) -> None:
        """Start one more process in the running cluster, and wait until it is ready.

        Raises LocalClusterError if it fails, and then the cluster runs on without it.
        """
        launched = self._launch_record(record)
        try:
            await until_ready([launched], on_waiting)
        except LocalClusterError:
            await stop_processes([self._records.pop(record.name)])
            self._store.write(self.records)
            raise

    async def watch(self, report: Report) -> None:
        """Call `report` for each process that exits, with its exit status if known. Return when all have
        exited.

        Processes that are restarted individually during this call are watched too.
        """
        watched = self.records
        while watched:
            await asyncio.sleep(_WATCH_POLL_S)
            ended = [record for record in watched if not processes.is_alive(record)]
            watched = [record for record in watched if record not in ended]
            for record in ended:
                report(record, processes.reap(record.pid))
            watched += self._adopt_restarts()

    def _adopt_restarts(self) -> list[ProcessRecord]:
        """Remember and return the processes that other commands have started since the last call."""
        known = {(record.pid, record.start_ticks) for record in (*self.records, *self._restarts)}
        new = [each for each in self._listed() if each.pid and (each.pid, each.start_ticks) not in known]
        self._restarts += new
        return new

    def _listed(self) -> list[ProcessRecord]:
        """This cluster's processes in the state file. A damaged file adds none to those in memory."""
        try:
            listed = self._store.read()
        except LocalClusterError:
            return []
        return [] if self._is_replaced else listed

    @property
    def _is_replaced(self) -> bool:
        """Whether another cluster has been started in the directory since this one."""
        return self._store.has_started_since(self._start_id)

    def kill(self, role: str, number: int) -> None:
        """Crash one process with SIGKILL, so that it flushes nothing and notifies no one."""
        record = self._records[f"{role} {number}"]
        assert processes.is_alive(record), f"{record.name} has ended already"
        processes.send_signal(record, signal.SIGKILL)

    async def stop(self) -> list[ProcessRecord]:
        """Stop the running processes and remove their records. Return those that had to be killed."""
        killed = await self._stop_all()
        self._store.forget()
        return killed

    async def shut_down(self) -> list[ProcessRecord]:
        """Like `stop`, for a cluster in which another command may be starting a process.

        If that command does not finish soon, the records are left for it to update.
        """
        killed = await self._stop_all()
        for _ in range(round(BUSY_WAIT_S / _WATCH_POLL_S)):
            if self.forget_if_ended():
                break
            await asyncio.sleep(_WATCH_POLL_S)
            killed += await self._stop_all()
        return killed

    def forget_if_ended(self) -> bool:
        """Remove the records and return True, unless a process runs or another command may start one."""
        try:
            with self._store.locked() if self._store.has_list and self._listed() else nullcontext():
                if any(map(processes.is_alive, self._listed())):
                    return False
                if not self._is_replaced:
                    self._store.forget()
        except ClusterBusyError:
            return False
        return True

    async def _stop_all(self) -> list[ProcessRecord]:
        self._adopt_restarts()
        latest = {record.name: record for record in (*self.records, *self._restarts)}
        return await stop_processes(latest.values())


def _refuse_taken_ports(servers: Sequence[ServerPlan]) -> None:
    """Raise LocalClusterError if a server's port is in use. This is clearer than the server's own failure."""
    for server in servers:
        if is_taken(server):
            raise LocalClusterError(
                f"port {server.port}, for {server.name}, is in use by another program: stop it, or start a "
                "new cluster elsewhere with --port-base and --data-dir"
            )
