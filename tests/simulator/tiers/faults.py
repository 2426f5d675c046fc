"""What may go wrong with the servers of a `TiersWorld`. Each fault takes a broker's number, and ends."""

import asyncio

from tests.simulator.tiers.judge import NO_WAIT


class ServerFaults:
    def __init__(self, world):
        self.world, self.rng, self.note = world, world.rng, world.note
        self.cluster = world.cluster

    async def crash(self, number):
        host, is_killed = self.cluster.brokers[number], self.rng.random() < 0.5
        self.note("killed" if is_killed else "power cut")
        host.kill() if is_killed else host.cut_power()
        await asyncio.sleep(self.rng.uniform(0, 5))
        await self.cluster.start_broker(number)

    async def replace_disk(self, _leader):
        await self.world.until(self.world.is_in_sync, NO_WAIT, "replicas catch up")
        number = self.rng.choice(list(self.cluster.brokers))
        self.note("disk replaced")
        self.cluster.brokers[number].kill()
        self.world.replace_disk(number)
        await self.cluster.start_broker(number)
        await self.world.until(self.world.is_in_sync, NO_WAIT, "an empty broker catches up")

    async def pause(self, number):
        self.note("paused")
        process = self.cluster.brokers[number].machine.process
        process.pause()
        await asyncio.sleep(self.rng.uniform(1, 7))
        process.resume()

    async def cut_off(self, number):
        self.note("cut off")
        links = [(f"broker-{number}", "coordinator-1"), ("coordinator-1", f"broker-{number}")]
        links = self.rng.sample(links, self.rng.randint(1, 2))
        for link in links:
            self.cluster.fabric.cut(*link)
        await asyncio.sleep(self.rng.uniform(1, 7))
        for link in links:
            self.cluster.fabric.mend(*link)

    async def kill_coordinator(self, _leader):
        self.note("coordinator killed")
        self.cluster.coordinators[1].kill()
        await asyncio.sleep(self.rng.uniform(0, 4))
        await self.cluster.start_coordinator()
