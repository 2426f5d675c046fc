"""Kills and deploys the cluster, the workers and the web servers, one fault at a time."""

import asyncio

from tests.support.waiting import eventually
from tests.trials.first_programs.witness import now_s

OUTAGES_S = (1, 25)
"""The longer one outlasts the delivery timeouts with which a web request sends."""


class Faults:
    """`kills` has the times at which each kill began and was mended. A deployment is no kill."""

    def __init__(self, cluster, admin, programs, rng):
        self.kills = []
        self._cluster, self._admin, self._programs, self._rng = cluster, admin, programs, rng
        self._webs = [each.web for each in programs if each.web]
        self._services = [service for each in programs for service in each.services]

    def endlessly(self):
        """Yield each kind in every round, in a random order."""
        kinds = [self.kill_a_broker, self.kill_workers, self.kill_web_servers, self.kill_the_cluster]
        kinds += [self.deploy_brokers, self.deploy_workers, self.deploy_web_servers, self.deploy_the_cluster]
        kinds += [self.kill_everything]
        while True:
            yield from self._rng.sample(kinds, len(kinds))

    async def apply(self, fault):
        began_s = now_s()
        await fault()
        await self._until_in_sync()
        if fault.__name__.startswith("kill"):
            self.kills.append((began_s, now_s()))

    async def kill_a_broker(self):
        await (broker := self._rng.choice(list(self._cluster.brokers.values()))).kill()
        await asyncio.sleep(self._rng.uniform(0, 5))
        await broker.start()

    async def kill_workers(self):
        workers = [self._rng.choice(each.workers) for each in self._programs if each.workers]
        await _all("kill", workers)
        await _all("start", workers)

    async def kill_web_servers(self):
        await _all("kill", self._webs)
        await _all("start", self._webs)

    async def kill_the_cluster(self):
        await _all("kill", self._cluster.servers)
        await asyncio.sleep(self._rng.choice(OUTAGES_S))
        await _all("start", self._cluster.servers)

    async def kill_everything(self):
        """The programs outlive the cluster for a moment, so that they die with unsent work."""
        await _all("kill", self._cluster.servers)
        await asyncio.sleep(2)
        await _all("kill", self._services)
        await _all("start", self._cluster.servers)
        await _all("start", self._services)

    async def deploy_brokers(self):
        for broker in self._cluster.brokers.values():
            assert await broker.stop() == 0, broker.name
            await broker.start()
            await self._until_in_sync()

    async def deploy_workers(self):
        for workers in zip(*(each.workers for each in self._programs if each.workers), strict=True):
            await _all("stop", workers)
            await _all("start", workers)

    async def deploy_web_servers(self):
        await _all("stop", self._webs)
        await _all("start", self._webs)

    async def deploy_the_cluster(self):
        """Stop all servers, and then start them, while the programs run."""
        for servers in (self._cluster.brokers.values(), self._cluster.coordinators.values()):
            assert not any(await _all("stop", servers))
        await asyncio.sleep(max(OUTAGES_S))
        await _all("start", self._cluster.servers)

    async def _until_in_sync(self):
        async def check():
            partitions = [each for topic in await self._admin.describe_topics() for each in topic.partitions]
            assert all(each.leader in each.isr and len(each.isr) == len(each.replicas) for each in partitions)

        await eventually(check)


async def _all(action, processes):
    return await asyncio.gather(*(getattr(each, action)() for each in processes))
