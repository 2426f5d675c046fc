"""Three real brokers and a coordinator in this process, with their own TCP framing, journal and files."""

import asyncio
import os
import random
import sys
import traceback

from streamkeep import Admin, Client
from streamkeep_broker.broker import Broker
from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams.memory.network import MemoryNetwork
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.tcp import addresses
from streamkeep_common.server.metrics import Metrics
from streamkeep_common.settings import BrokerSettings, CoordinatorSettings
from streamkeep_coordinator.coordinator import Coordinator
from tests.bench.instructions.machine import Clock, ListeningSocket, Workers, spawn

FLUSH_S = {1: 0.0005, 2: 0.0007, 3: 0.0009}
"""They differ, so that the leader learns of each flush separately, as it usually does."""
BOOTSTRAP = "127.0.0.1:7101"
KAFKA_PORT = 9090
"""A broker's Kafka listener has this port plus its id."""


def fail(error):
    traceback.print_exception(error)
    sys.stderr.flush()
    os._exit(1)


def seams(name):
    clock = Clock(asyncio.get_running_loop())
    return {"clock": clock, "rng": random.Random(name), "network": RecordNetwork(MemoryNetwork())}


def client(name):
    return Client(BOOTSTRAP, **seams(name))


async def _start_server(kind, settings, name, flush_s):
    workers = Workers(asyncio.get_running_loop(), flush_s)
    server = kind(
        settings, disk=RealDisk(), workers=workers, metrics=Metrics(), on_failure=fail, **seams(name)
    )
    await server.start()
    return server


class Cluster:
    async def start(self, folder):
        addresses.bound_sockets = lambda _host, port: [ListeningSocket(port)]
        own = {"id": "1", "listen": BOOTSTRAP, "data_dir": f"{folder}/c", "initial_members": f"1@{BOOTSTRAP}"}
        settings = CoordinatorSettings.of(own)
        await spawn("coordinator", _start_server(Coordinator, settings, "coordinator", FLUSH_S[1]))
        starting = []
        for number, flush_s in FLUSH_S.items():
            name = f"broker-{number}"
            own = {"id": str(number), "listen": f"127.0.0.1:720{number}", "coordinators": BOOTSTRAP}
            own |= {"data_dirs": f"{folder}/{name}", "min_free_bytes": "0", "journal_bytes": "8MiB"}
            own |= {"checkpoint_ms": "600000", "listeners.kafka.protocol": "kafka"}
            own |= {"listeners.kafka.listen": f"127.0.0.1:{KAFKA_PORT + number}"}
            starting.append(spawn(name, _start_server(Broker, BrokerSettings.of(own), name, flush_s)))
        self._brokers = await asyncio.gather(*starting)
        self._admin = Admin(client("admin"))

    async def create_topic(self, name, partitions, replicas=3, **settings):
        """Return the partitions that broker 1 leads, once every broker has its journal."""
        admin = self._admin
        await admin.create_topic(name, partitions=partitions, replication_factor=replicas, settings=settings)
        await admin.wait_until_in_sync(name)
        while not all(each.journal for broker in self._brokers for each in broker.logs.open_directories):
            await asyncio.sleep(0.1)
        return [each.partition for each in (await admin.describe_topic(name)).partitions if each.leader == 1]
