"""Runs the demo: starts a cluster, kills a leader while records flow, and checks that none is lost."""

from __future__ import annotations

import random
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from streamctl.commands.demo.flights import Tally, load_departures
from streamctl.commands.demo.workload import BrokerKill, Readers, stream
from streamctl.commands.dev.waiting import show_waiting
from streamctl.ui.output import note
from streamkeep import Admin, Client
from streamkeep_common.seams import Clock
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import BROKER, plan_cluster
from streamkeep_local.store import ClusterStore
from streamkeep_local.supervisor import Supervisor

TOPIC = "flights"
PARTITIONS = 6
COORDINATORS = 3
BROKERS = 3


@dataclass(frozen=True, slots=True)
class Outcome:
    """The demo's result: the values sent and read, and the effects of the broker kill and the rebalance."""

    sent: Sequence[bytes]
    read: Sequence[bytes | None]
    broker_kill: BrokerKill
    joined_s: float | None
    """How long a consumer that joined the demo's running group waited for its first record."""
    read_again: int = 0
    """The number of records delivered twice, because a consumer lost a partition before committing."""

    @property
    def missing(self) -> int:
        """The number of records that the demo sent but did not read back."""
        return (Counter[bytes | None](self.sent) - Counter[bytes | None](self.read)).total()

    @property
    def surplus(self) -> int:
        """The number of duplicates among the records that the demo read."""
        return (Counter[bytes | None](self.read) - Counter[bytes | None](self.sent)).total()

    @property
    def is_complete(self) -> bool:
        """Whether every record that the demo sent was read exactly once, unchanged."""
        return not self.missing and not self.surplus

    @property
    def tally(self) -> Tally:
        """The totals by carrier of the records read."""
        tally = Tally()
        tally.add(self.read)
        return tally


async def run_demo() -> Outcome:
    """Run the demo. The cluster is stopped and removed before any error is raised."""
    departures = load_departures()
    clock = RealClock()
    async with temporary_cluster(clock) as supervisor, Client(supervisor.coordinators) as client:
        admin = Admin(client)
        await admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=BROKERS)
        total = len(departures.values)
        readers = Readers(client, TOPIC, clock=clock)
        async with readers.reading(another_after=total // 4):
            broker_kill = await stream(
                client, TOPIC, departures, kill=lambda broker: supervisor.kill(BROKER, broker), clock=clock
            )
            await readers.wait_for(total)
    return Outcome(
        departures.values,
        list(readers.values.values()),
        broker_kill,
        readers.first_record_s,
        readers.read_again,
    )


@asynccontextmanager
async def temporary_cluster(clock: Clock) -> AsyncIterator[Supervisor]:
    """Run a cluster on free ports in a temporary directory, and remove both on exit."""
    with tempfile.TemporaryDirectory(prefix="streamkeep-demo-") as directory:
        path = Path(directory)
        plan = plan_cluster(path, coordinators=COORDINATORS, brokers=BROKERS, port_base=0)
        supervisor = Supervisor(plan, ClusterStore(path, listed=False), random.SystemRandom())
        began_s = clock.monotonic()
        await _start(supervisor)
        try:
            took_s = clock.monotonic() - began_s
            servers = f"{COORDINATORS} coordinators and {BROKERS} brokers"
            note(f"{servers} are ready after {took_s:.1f} s, in plaintext on loopback.")
            yield supervisor
        finally:
            await supervisor.stop()


async def _start(supervisor: Supervisor) -> None:
    try:
        with show_waiting() as on_waiting:
            await supervisor.start(on_waiting)
    except LocalClusterError as error:  # the logs that it names are deleted with the directory
        raise type(error)(error.reason) from error
