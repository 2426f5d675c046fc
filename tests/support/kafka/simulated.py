"""A simulated cluster with Kafka listeners, for tests that need virtual time."""

from contextlib import AsyncExitStack

from streamkeep import Admin
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster
from tests.support.kafka.raw_client import RawClient

LISTENER = {"listeners.kafka.listen": "localhost:9092", "listeners.kafka.protocol": "kafka"}


class SimulatedClient(RawClient):
    """A `RawClient` on a simulated pipe. Its `writer` is a `ClientEnd`."""

    def __init__(self, fabric, address, *, host="", **options):
        super().__init__(address, **options)
        self.writer = fabric.connect_bytes(address, client=host)
        self.reader = self.writer.reader

    async def close(self):
        self.writer.close()


class KafkaWorld(WholeCluster):
    @property
    def broker(self):
        """The `Broker` with id 1."""
        return self.brokers[1].machine.component

    def connect(self, broker=1, **options):
        return SimulatedClient(self.fabric, f"broker-{broker}:9092", **options)

    def metric(self, name, broker=1):
        """Return the value of a sample, given as `name{label="value"}` without the prefix."""
        lines = self.metrics[broker].render().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(f"streamkeep_{name} "))


def run_kafka_world(story, *, seed=1, broker_settings=None, **options):
    """Run `await story(world)` on a started cluster, which has an `admin`. No server may fail."""

    async def run(simulation):
        world = KafkaWorld(simulation, broker_settings=LISTENER | (broker_settings or {}), **options)
        await world.start()
        async with AsyncExitStack() as world.opened:
            world.admin = await world.opened.enter_async_context(Admin(world.client()))
            result = await story(world)
        assert world.failures == []
        return result

    return run_simulation(seed, run)
