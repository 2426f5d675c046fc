"""A simulated cluster that starts on one machine, beside two more that have not joined its quorum."""

from contextlib import asynccontextmanager
from unittest.mock import patch

from streamctl.cluster import Cluster
from streamctl.commands.grow import running
from streamctl.commands.grow.running import grow_cluster, judge, propose_growth
from streamctl.commands.partition.pace import Pace
from streamkeep import Admin
from tests.simulator.whole_cluster import WholeCluster

FIRST = "coordinator-1:7101"
NEW = {2: "coordinator-2:7101", 3: "coordinator-3:7101"}


class Growing(WholeCluster):
    """Changes to `of_brokers` and `of_coordinators` apply to the servers that start afterwards."""

    def __init__(self, simulation):
        self.of_brokers, self.of_coordinators = {"coordinators": FIRST}, {"initial_members": ""}
        settings = {"broker_settings": self.of_brokers, "coordinator_settings": self.of_coordinators}
        super().__init__(simulation, coordinators=3, brokers=3, **settings)

    @asynccontextmanager
    async def on_one_machine(self):
        await self.start_coordinator(1)
        async with self.client() as client, Admin(client) as admin:
            await admin.initialize_cluster([(1, FIRST)])
            await self.start_broker(1)
            yield Cluster(client, admin, warn=print)

    async def start_machines(self, numbers=(2, 3)):
        for number in numbers:
            await self.start_coordinator(number)
            await self.start_broker(number)

    def lose_machine(self, number):
        self.coordinators[number].cut_power()
        self.brokers[number].cut_power()


async def grow(cluster, *, left_out=(), rate_bytes=0, waits_for_clients=False):
    growth = await propose_growth(cluster, NEW, left_out)
    with patch.object(running, "CLIENTS_LEARN_S", running.CLIENTS_LEARN_S if waits_for_clients else 0):
        await grow_cluster(cluster, growth, Pace(4, rate_bytes), stall_timeout_s=30)
    return await judge(cluster, left_out, timeout_s=10)
