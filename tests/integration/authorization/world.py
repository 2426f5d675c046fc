"""A simulated cluster with ACLs, in which a caller's principal is the name of its machine."""

import json
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import patch

from streamkeep import Acl, Admin, Consumer, Producer
from streamkeep_common.seams import CallInfo
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

BROKER, COORDINATOR = "broker-1:7201", "coordinator-1:7101"
AUDIT_LOG = Path("/audit.jsonl")
SETTINGS = {
    "authorizer": "acl",
    "super_users": "User:admin",
    "broker_principals": "User:ANONYMOUS",
    "coordinator_principals": "User:ANONYMOUS",
    "audit_log": str(AUDIT_LOG),
}


class World(WholeCluster):
    """It has the topics `orders` and `secret`, each of one partition."""

    async def start(self):
        await super().start()
        await self.sleep(1)  # Until the coordinators have loaded the ACLs.
        self._machines = {}
        self.admin = Admin(self.client_of("admin"))
        self.ids = {}
        for name in ("orders", "secret"):
            self.ids[name] = (await self.admin.create_topic(name, partitions=1)).topic_id

    def machine_of(self, user):
        if user not in self._machines:
            self._machines[user] = self.simulation.machine(user)
        return self._machines[user]

    def client_of(self, user):
        return self.client(self.machine_of(user))

    async def producer(self, user, **options):
        return await self.opened.enter_async_context(Producer(self.client_of(user), **options))

    async def consumer(self, user, **options):
        return await self.opened.enter_async_context(Consumer(self.client_of(user), **options))

    def channel(self, user, address=BROKER):
        return self.machine_of(user).network.dial(address)

    async def call(self, user, method, address=BROKER, **fields):
        return await self.channel(user, address).call(method, method.request_type(**fields), timeout_s=5)

    async def allow(self, user, *rules):
        """Each rule as in `read topic orders`."""
        await self.admin.add_acls([Acl(f"User:{user}", *each.split()) for each in rules])
        await self.sleep(0.1)

    async def revoke(self, user, rule):
        assert await self.admin.remove_acls([Acl(f"User:{user}", *rule.split())])

    async def fill(self, topic, count=1, size=1):
        async with Producer(self.client_of("admin")) as producer:
            for _ in range(count):
                await (await producer.send(topic, bytes(size)))

    async def audited(self, host, kind):
        await self.sleep(1.5)
        events = map(json.loads, host.disk.read_file(AUDIT_LOG).splitlines())
        return [each for each in events if each["kind"] == kind]


def _identify(peer):
    name = peer.removeprefix("sim:").partition("-")[0]
    return CallInfo(
        "10.0.0.1:1",
        principal=f"User:{name}",
        is_broker=name == "broker",
        is_coordinator=name == "coordinator",
    )


async def _serve_without_authentication(network, settings, services, **_):
    return await network.serve(settings.listen, services)


def simulated(*, coordinators=1, brokers=1, **settings):
    """Makes a test of `async def story(world)`."""

    def decorate(story):
        async def run(simulation):
            given = SETTINGS | settings
            world = World(
                simulation,
                coordinators=coordinators,
                brokers=brokers,
                broker_settings=given,
                coordinator_settings=given,
            )
            world.settings = given
            await world.start()
            async with AsyncExitStack() as world.opened:
                await story(world)
            assert world.failures == []

        def test():
            with (
                patch("tests.simulator.network.connection.CallInfo", _identify),
                patch("streamkeep_common.server.listeners._serve_secured", _serve_without_authentication),
            ):
                run_simulation(1, run, max_time_s=300)

        return test

    return decorate
