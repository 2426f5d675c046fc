"""`make exactly-once`: examples/exactly_once.py on three replicas, while brokers and the loop are killed.

A month of flights is fed in during the whole run. A read-committed reader follows the output meanwhile, and
another reads it at the end. Both must find every flight exactly once, and the totals of the input.
"""

import asyncio
import json
import random
import sys
from collections import Counter
from pathlib import Path

from streamctl.commands.demo.flights import Tally, load_departures
from streamkeep import Consumer, Producer
from streamkeep.testing import Cluster

EXAMPLE = Path(__file__).parents[2] / "examples" / "exactly_once.py"
INPUT, OUTPUT = "flights", "carrier-delays"
BROKER_KILL_S = 3.0
FEED_S = 0.02
CATCH_UP_S = 90


class Effects:
    """What a reader of the output has found."""

    def __init__(self):
        self.inputs, self.flights, self.delay_minutes = Counter(), Counter(), Counter()

    def add(self, record):
        subtotal = json.loads(record.value)
        self.inputs.update(map(tuple, subtotal["inputs"]))
        self.flights[record.key.decode()] += subtotal["flights"]
        self.delay_minutes[record.key.decode()] += subtotal["delay_minutes"]

    def faults(self, sent, tally):
        return {
            "missing": len(sent - self.inputs.keys()),
            "repeated": (self.inputs - Counter(sent)).total(),
            "wrong totals": sum(
                (self.flights[name], self.delay_minutes[name]) != (each.departures, each.delay_minutes)
                for name, each in tally.carriers.items()
            ),
        }


class Loop:
    """The example's process."""

    def __init__(self, bootstrap):
        self._command = (sys.executable, EXAMPLE, bootstrap, "counter-1")

    async def start(self):
        self._process = await asyncio.create_subprocess_exec(*self._command)

    async def kill(self):
        assert self._process.returncode is None, "the loop has ended by itself"
        self._process.kill()
        await self._process.wait()

    async def restart_regularly(self, seconds, times):
        for _ in range(times):
            await asyncio.sleep(seconds / (times + 1))
            await self.kill()
            await self.start()


async def feed(bootstrap, departures, seconds):
    """Returns the partition and offset of each flight."""
    step, deliveries = max(1, round(len(departures.values) * FEED_S / seconds)), []
    async with Producer(bootstrap) as producer:
        for number, (key, value) in enumerate(zip(*departures, strict=True)):
            deliveries.append(await producer.send(INPUT, value, key=key))
            if number % step == 0:
                await asyncio.sleep(FEED_S)
    return {(each.result().partition, each.result().offset) for each in deliveries}


async def kill_brokers(cluster, seconds, rng):
    """Returns how many were killed. Each is started again before the next one's turn."""
    now = asyncio.get_running_loop().time
    began_s, kills = now(), 0
    while max(now() - began_s, (kills + 0.5) * BROKER_KILL_S) < seconds:
        await asyncio.sleep(began_s + (kills + 0.5) * BROKER_KILL_S - now())
        victim = rng.choice((1, 2, 3))
        await cluster.kill_broker(victim)
        await cluster.start_broker(victim)
        kills += 1
    return kills


async def follow(bootstrap, effects, count):
    async with Consumer(bootstrap) as consumer:
        await consumer.assign(await consumer.partitions_for(OUTPUT))
        while len(effects.inputs) < count:
            effects.add(await anext(consumer))


async def read_all(bootstrap, isolation):
    effects = Effects()
    async with Consumer(bootstrap, isolation=isolation) as consumer:
        await consumer.assign(partitions := await consumer.partitions_for(OUTPUT))
        async for record in consumer.records(until=await consumer.end_offsets(partitions)):
            effects.add(record)
    return effects


async def committed_count(bootstrap):
    async with Consumer(bootstrap, group="carrier-delays") as consumer:
        committed = await consumer.committed(await consumer.partitions_for(INPUT))
    return sum(each.offset for each in committed.values() if each)


async def run(seconds, loop_kills, seed):
    """Prints what happened, and returns the number of faults."""
    departures, tally, live = load_departures(), Tally(), Effects()
    tally.add(departures.values)
    async with Cluster(brokers=3, processes=True) as cluster:
        for topic in (INPUT, OUTPUT):
            await cluster.create_topic(topic, partitions=3, replication_factor=3)
        loop = Loop(cluster.bootstrap)
        await loop.start()
        try:
            async with asyncio.TaskGroup() as tasks:
                following = tasks.create_task(follow(cluster.bootstrap, live, tally.departures))
                feeding = tasks.create_task(feed(cluster.bootstrap, departures, seconds))
                tasks.create_task(loop.restart_regularly(seconds, loop_kills))
                broker_kills = await kill_brokers(cluster, seconds, random.Random(seed))
                await asyncio.wait([following], timeout=CATCH_UP_S)
                following.cancel()
        finally:
            await loop.kill()
        behind = tally.departures - await committed_count(cluster.bootstrap)
        final = await read_all(cluster.bootstrap, "read_committed")
        everything = await read_all(cluster.bootstrap, "read_uncommitted")
    print(f"{tally.departures} flights; kill -9 of a broker {broker_kills} times, of the loop {loop_kills}")
    print(f"{everything.inputs.total() - final.inputs.total()} results stand in aborted transactions")
    if behind:
        print(f"the loop has not got to {behind} flights in time; they count as missing")
    total = 0
    for name, effects in (("during the run", live), ("afterwards", final)):
        faults = effects.faults(feeding.result(), tally)
        print(f"read committed {name}: " + ", ".join(f"{count} {kind}" for kind, count in faults.items()))
        total += sum(faults.values())
    return total


if __name__ == "__main__":
    sys.exit(bool(asyncio.run(run(float(sys.argv[1]), loop_kills=5, seed=int(sys.argv[2])))))
