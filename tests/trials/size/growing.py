"""The part that grows a cluster of many topics from one machine to three."""

from tests.support.processes.growing import hold_back_machines
from tests.trials.size.data import Data
from tests.trials.size.servers import default_cluster

PARTITIONS = 6
"""The default."""


async def grow(trial):
    """500 topics hold 2 GiB, half of it in one topic. They are read back without the first broker."""
    large = trial.data("large", 2**20 // PARTITIONS, 1024, partitions=PARTITIONS)
    names = [f"topic-{number}" for number in range(1, round(500 * trial.scale))]
    topics = [large, *(Data(name, large.first_ms, 351, 1024, PARTITIONS) for name in names)]
    cluster = default_cluster(trial.folder / "cluster", coordinators=3, brokers=3)
    start_machines = hold_back_machines(cluster)
    async with trial.serving(cluster) as admin:
        for data in topics:
            await admin.create_topic(data.topic)
            await data.write(cluster.bootstrap)
        members = await start_machines()
        async with trial.operation("grow", f"{len(topics)} topics"):
            await trial.streamctl(cluster, "cluster", "grow", *members, "--yes")
        assert {len(each.replicas) for it in await admin.describe_topics() for each in it.partitions} == {3}
        await cluster.brokers[1].stop()
        for data in topics:
            await data.check(cluster.bootstrap)
