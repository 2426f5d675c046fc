"""How long members of a group wait for records when others come and go, with records flowing."""

import asyncio
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from streamkeep import Admin, Consumer, Producer

PARTITIONS = 12
FEED_S = 0.02
SETTLE_S = 1.0
STREAMCTL = Path(sys.executable).parent / "streamctl"


@asynccontextmanager
async def running(work):
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(work)
        yield
        task.cancel()


async def seconds_until(condition):
    began = time.perf_counter()
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.002)
    return time.perf_counter() - began


class Member:
    """Notes when it last read each partition, and the longest pause in a partition that it kept."""

    def __init__(self):
        self.read_at = {}
        self.longest_pause_s = 0.0

    async def read(self, bootstrap, topic):
        async with Consumer(bootstrap, group=topic) as consumer:
            await consumer.subscribe(topic, on_revoked=self._forget)
            async for batch in consumer.batches():
                now = time.perf_counter()
                pause_s = now - self.read_at.get(batch.topic_partition, now)
                self.longest_pause_s = max(self.longest_pause_s, pause_s)
                self.read_at[batch.topic_partition] = now

    def _forget(self, partitions):
        for each in partitions:
            self.read_at.pop(each, None)


async def feed(bootstrap, topic):
    async with Producer(bootstrap) as producer:
        while True:
            for partition in range(PARTITIONS):
                await producer.send(topic, b"x", partition=partition)
            await asyncio.sleep(FEED_S)


async def rebalance(bootstrap, topic):
    """Seconds, by what was waited for. The group is named after the topic."""
    members = []

    async def join(count):
        for _ in range(count):
            members.append(Member())
            await stack.enter_async_context(running(members[-1].read(bootstrap, topic)))
        took_s = await seconds_until(lambda: all(each.read_at for each in members))
        await asyncio.sleep(SETTLE_S)
        return took_s

    async with Admin(bootstrap) as admin, AsyncExitStack() as stack:
        await admin.create_topic(topic, partitions=PARTITIONS)
        await stack.enter_async_context(running(feed(bootstrap, topic)))
        await asyncio.sleep(SETTLE_S)
        figures = {"four": await join(4), "fifth": await join(1)}
        figures["killed"] = await kill_a_member(bootstrap, topic, members)
        return figures | {"pause": max(each.longest_pause_s for each in members)}


async def kill_a_member(bootstrap, topic, others):
    arguments = ("consume", topic, "-g", topic, "--bootstrap", bootstrap)
    victim = await asyncio.create_subprocess_exec(STREAMCTL, *arguments, stdout=asyncio.subprocess.PIPE)
    try:
        assert await victim.stdout.readline(), "the member ended before it read anything"
        await asyncio.sleep(SETTLE_S)
    finally:
        victim.kill()
    took_s = await seconds_until(lambda: sum(len(each.read_at) for each in others) == PARTITIONS)
    await victim.communicate()
    return took_s
