"""Outages of what all machines depend on: names, coordinators and certificates.

Each is a context manager that takes the machines, the cluster and the machine of the active coordinator.
Open connections would hide most of them, so each also makes servers or clients connect again.
"""

import asyncio
import signal
from collections.abc import Callable
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial
from typing import NamedTuple

from tests.trials.network.faults import others, sent_by
from tests.trials.network.machines import CLIENTS, KAFKA_PORT, NUMBERS
from tests.trials.network.name_server import ANSWERS, DENIES, SILENT
from tests.trials.network.servers import PORTS

STEP_S = 15
"""The time between the events of one outage, so that their pauses do not add up."""
FREEZE_S = 4


class Outage(NamedTuple):
    lasting: Callable
    description: str
    has_quorum: bool = True
    has_victim: bool = False
    """Whether the broker on the active coordinator's machine may be blamed."""
    health_says: str = ""
    begins_after_s: float = 0


@asynccontextmanager
async def without_names(mode, machines, cluster, active):
    machines.name_server.mode = mode
    await asyncio.sleep(STEP_S)
    machines.generation += 1
    of_the_sdk = f"{sent_by(CLIENTS)} tcp dport != {KAFKA_PORT} ct mark != {machines.generation}"
    for number in NUMBERS:
        machines.filter(number, f"{of_the_sdk} reject with tcp reset")
    await asyncio.sleep(STEP_S)
    cluster.kill("coordinator", active)
    yield
    machines.name_server.mode = ANSWERS
    cluster.start_server("coordinator", active)


@asynccontextmanager
async def at_a_new_address(machines, cluster, active):
    for role in PORTS:
        cluster.kill(role, active)
    with machines.moving(active):
        await asyncio.sleep(STEP_S)
    for role in PORTS:
        cluster.start_server(role, active)
    await cluster.settle()
    yield


@asynccontextmanager
async def without_coordinators(count, _machines, cluster, active):
    with cluster.without_coordinators([active, *others(active)][:count]):
        for wait_s, number in ((STEP_S, signal.SIGSTOP), (FREEZE_S, signal.SIGCONT)):
            await asyncio.sleep(wait_s)
            for each in NUMBERS:
                cluster.processes["broker", each].send_signal(number)
        yield


@asynccontextmanager
async def with_an_expired_certificate(machines, _cluster, active):
    machines.certify(active, lifetime=timedelta(seconds=STEP_S))
    await asyncio.sleep(STEP_S)
    yield
    machines.certify(active)


OUTAGES = {
    "dns-silent": Outage(
        partial(without_names, SILENT),
        "no lookup is answered; then the SDK loses its connections, and the active coordinator dies",
        health_says="resolve",
    ),
    "dns-denies": Outage(
        partial(without_names, DENIES), 'the same with "no such name"', health_says="resolve"
    ),
    "new-address": Outage(
        at_a_new_address, "a machine dies, and returns at another address", has_victim=True
    ),
    "no-quorum": Outage(
        partial(without_coordinators, 2),
        f"two coordinators die; then all brokers freeze for {FREEZE_S} s",
        has_quorum=False,
    ),
    "no-coordinator": Outage(partial(without_coordinators, 3), "the same with all three", has_quorum=False),
    "late-certificate": Outage(
        with_an_expired_certificate,
        "a machine's certificate expires, and is renewed without a restart",
        has_victim=True,
        health_says="certificate",
        begins_after_s=STEP_S,
    ),
}
