"""A cluster with a bucket and a calendar. Only the intervals of its checks differ from the defaults."""

import asyncio
from contextlib import asynccontextmanager

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamkeep import Admin, Producer
from streamkeep.errors import StreamkeepError
from streamkeep_common.errors import raise_if_error
from streamkeep_common.methods import ENABLE_TIER
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from tests.simulator.bucket import SimBucket
from tests.simulator.disk import SimDisk
from tests.simulator.months.calendar import Calendar
from tests.simulator.months.judge import (
    ARCHIVE,
    AUDIT,
    EXPLICIT_MS,
    NOT_REFUSED,
    ORDERS,
    PARTITIONS,
    TABLE,
    Judge,
    Written,
)
from tests.simulator.violation import InvariantError, require
from tests.simulator.whole_cluster import WholeCluster
from tests.support.kafka.simulated import LISTENER

CHECK_S = 0.4
PATIENCE_S = 30
TIERED = {"tier": "on", "local_retention_bytes": "0"}


class MonthsWorld:
    def __init__(self, simulation):
        self.simulation, self.note, self.rng = simulation, simulation.note, simulation.rng("months")
        self.calendar = Calendar(simulation)
        self.judge = Judge(self.calendar, self.note)
        settings = dict.fromkeys(("retention_check_ms", "compaction_check_ms"), f"{CHECK_S * 1000:.0f}")
        settings |= {"min_free_bytes": "-1", "journal_bytes": self.rng.choice(("0", "64KiB"))}
        self.cluster = WholeCluster(simulation, brokers=3, broker_settings=LISTENER | settings)
        self.bucket = SimBucket(simulation.rng("bucket"))
        self.cluster.broker_seams["open_bucket"] = self.bucket.open
        for host in self.servers:
            self.give_new_disk(host)

    @asynccontextmanager
    async def running(self):
        await self.cluster.start()
        async with self.cluster.client() as self.client, Admin(self.client) as self.admin:
            await self._create_topics()
            yield self
        assert not self.cluster.failures, self.cluster.failures

    async def _create_topics(self):
        channel = self.simulation.machine("operator").network.dial(self.cluster.coordinator_addresses[0])
        enabled = await channel.call(ENABLE_TIER, EnableTierRequest(url=self.bucket.url), timeout_s=10)
        await channel.close()
        raise_if_error(enabled.error)
        explicit = {"retention_ms": str(EXPLICIT_MS)} | self.rng.choice(({}, TIERED))
        await self.admin.create_topic(ORDERS, partitions=2, settings={"tier": "off"})
        for topic, settings in ((ARCHIVE, TIERED), (AUDIT, explicit), (TABLE, {"cleanup_policy": "compact"})):
            await self.admin.create_topic(topic, partitions=1, settings=settings)

    # --- looking ---

    @property
    def servers(self):
        return [*self.cluster.coordinators.values(), *self.cluster.brokers.values()]

    def brokers(self):
        return {number: it.machine.component for number, it in self.cluster.brokers.items() if it.machine}

    def logs(self):
        logs = (each.log for broker in self.brokers().values() for each in broker.partitions)
        return [each for each in logs if (each.topic, each.partition) in PARTITIONS]

    def start_offset(self, named):
        """Return where the partition starts on its leader, or 0 while it has none."""
        leading = (it for it in self.logs() if (it.topic, it.partition) == named and it.owner.leads)
        return max((each.start_offset for each in leading), default=0)

    def is_in_sync(self):
        for broker in self.brokers().values():
            image = broker.watch.image
            partitions = [each for topic in image.topics.values() for each in topic.partitions]
            if not partitions or any(len(each.isr) < len(each.replicas) for each in partitions):
                return False
        return True

    def check(self):
        require(not self.cluster.failures, "no server fails", repr(self.cluster.failures))
        for log in self.logs():
            self.judge.check_replica(log)

    async def health(self):
        return await check_health(Cluster(self.client, self.admin, warn=self.note))

    async def until(self, condition, promise, detail=str):
        deadline_s = self.simulation.loop.time() + PATIENCE_S
        while not condition():
            require(self.simulation.loop.time() < deadline_s, promise, str(detail()))
            await asyncio.sleep(0.05)

    # --- acting ---

    def give_new_disk(self, host):
        rng = self.simulation.rng(f"{host.name}/disk/{self.calendar.now_ms()}")
        host.disk = SimDisk(rng, now_ms=self.calendar.now_ms)

    async def let_pass(self, length_ms):
        """Let this time pass, and give retention a turn."""
        self.check()
        self.calendar.skip(int(length_ms))
        await asyncio.sleep(CHECK_S * 1.25)
        self.check()

    def producer(self):
        return Producer(self.client, compression="none", delivery_timeout_ms=PATIENCE_S * 1000)

    async def send(self, producer, named, value, *, key=None, age_ms=0, is_misdated=False):
        now_ms = self.calendar.now_ms()
        try:
            sent = await producer.send_and_wait(
                named[0], value, key=key, partition=named[1], timestamp_ms=now_ms - age_ms
            )
        except StreamkeepError as error:
            raise InvariantError(NOT_REFUSED, str(error)) from error
        self.judge.ledgers[named][sent.offset] = Written(now_ms - age_ms, now_ms, is_misdated)
