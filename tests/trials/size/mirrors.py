"""The parts with two clusters: a large topic and a compacted one are copied and compared."""

from streamkeep import Admin, TopicPartition
from tests.trials.size.replicas import verify
from tests.trials.size.servers import default_cluster, scrape
from tests.trials.size.trial import SMALL, poll

MAX_LAG_S = 10
MAX_PASSES = 5


class Link:
    def __init__(self, trial, source, destination, *topics):
        self._trial, self._destination, self._topics = trial, destination, topics
        self._file = trial.folder / "link.toml"
        self._file.write_text(
            f"name = 'dr'\nsource = '{source.bootstrap}'\ndestination = '{destination.bootstrap}'\n"
            f"topics = {list(topics)}\n"
        )

    def running(self):
        return self._trial.service(self._destination, "mirror", "run", self._file)

    async def command(self, verb, *words):
        await self._trial.streamctl(self._destination, "mirror", verb, self._file, *words)

    async def catch_up(self):
        """Wait until every topic is protected. Return the small topic's greatest lag in the meantime."""
        small_lags_s = [0]

        async def is_protected():
            lags_s = {each.topic: each.lag_s for link in await admin.list_mirrors() for each in link.topics}
            small_lags_s.append(lags_s.get(SMALL) or 0)
            return all(lags_s.get(each) is not None and lags_s[each] < MAX_LAG_S for each in self._topics)

        async with Admin(self._destination.bootstrap) as admin:
            await poll(is_protected)
        return max(small_lags_s)


async def mirror(trial):
    """A large topic is added to a link that already protects the small one."""
    data = trial.data("large", 3 * 2**20, 1024)
    east, west = default_cluster(trial.folder / "east"), default_cluster(trial.folder / "west")
    async with trial.serving(east) as admin, west:
        await admin.create_topic(data.topic, partitions=1)
        await data.write(east.bootstrap)
        link = Link(trial, east, west, SMALL)
        async with link.running():
            await link.catch_up()
        link = Link(trial, east, west, SMALL, data.topic)
        async with link.running():
            async with trial.operation("mirror's first copy", data) as usage:
                usage.remark = f"the small topic lagged by at most {await link.catch_up():.0f} s"
            async with trial.operation("drill", data):
                await link.command("drill")
            async with trial.operation("switchover", data):
                await link.command("switchover", "--topic", data.topic, "--yes")
        await data.check(west.bootstrap)


async def compacted(trial):
    """One replica is compacted while the other and the link are stopped, so that their bytes differ."""
    data = trial.data("table", 8_400_000, 100, keys=8_000_000)
    east, west = default_cluster(trial.folder / "east", brokers=3), default_cluster(trial.folder / "west")
    async with trial.serving(east) as admin, west:
        await admin.create_topic(data.topic, partitions=1, replication_factor=2)
        await data.write(east.bootstrap)
        link = Link(trial, east, west, data.topic)
        async with link.running():
            await link.catch_up()
        await admin.wait_until_in_sync()
        leader, follower = (await admin.describe_topic(data.topic)).partitions[0].replicas
        await east.brokers[follower].stop()

        async def is_compacted():
            replicas = await admin.replica_sizes([leader])
            end = replicas[TopicPartition(data.topic, 0)][leader].compacted_end
            return end == data.records and not (await scrape(east.brokers[leader]))["streamkeep_compacting"]

        async with trial.operation("compaction", data) as usage:
            await admin.alter_topic_settings(data.topic, set={"cleanup_policy": "compact"})
            await poll(is_compacted)
            passes = (await scrape(east.brokers[leader]))["streamkeep_compaction_passes_total"]
            usage.remark = f"passes: {passes:.0f}{': MISSED' if passes > MAX_PASSES else ''}"
        await data.check(east.bootstrap, start=data.records - data.keys)
        await east.brokers[follower].start()
        await admin.wait_until_in_sync()
        async with trial.operation("verify, compacted", data):
            await verify(trial, east, data)
        async with link.running():
            await link.catch_up()
            async with trial.operation("drill, compacted", data):
                await link.command("drill")
