"""`make trial NAME=queues`: work queues on real processes, under kill -9.

    sharing    twenty workers share one partition while workers, the host and the leader are killed
    ordered    the same with key order
    long       one job runs through the death of its host while a million others pass it
    poison     a record that kills its worker becomes the only dead letter, and is redriven
    failing    a million jobs fail: the limit is reported, and nothing is lost
    counting   transactional workers copy a topic exactly once under kills

Workers append what they do to one file, a line at a time, so its order is the order of the events.
Usage: python -m tests.trials.queues [SCALE [NAME...]], where SCALE multiplies the numbers of jobs.
"""

import asyncio
import logging
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from streamkeep import Admin, Client, Consumer, Producer, QueueConsumer, Retry
from streamkeep.errors import LeaseLostError, TransactionAbortedError
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.support.processes.cluster import Cluster

KEYS = 200
PATIENCE_S = 1_800

# --- a worker's process ---


async def work(bootstrap, name, events_path, worker_id):
    events = os.open(events_path, os.O_WRONLY | os.O_APPEND)

    def note(event, job):
        os.write(events, b"%s %s %d\n" % (event, job.value, job.delivery_count))

    async def handle(job):
        note(b"start", job)
        if job.value == b"poison" and job.topic == name:
            os.kill(os.getpid(), signal.SIGKILL)
        await asyncio.sleep(PATIENCE_S if job.value == b"endless" else 0.05)
        if name != "poison" and job.delivery_count == 1 and job.offset % 50 == 0:
            raise Retry(after_ms=100)
        note(b"done", job)
        with suppress(LeaseLostError):
            await job.ack()
            note(b"acked", job)

    options = {"order": "key", "max_losses": None} if name == "ordered" else {}
    async with QueueConsumer(bootstrap, name, queue=name, **options) as queue:
        if name != "counting":
            await queue.run(handle, concurrency=10)
            return
        async with Producer(bootstrap, transactional_id=worker_id) as producer:
            while jobs := await queue.take(20):
                with suppress(TransactionAbortedError):
                    async with producer.transaction(jobs) as transaction:
                        await transaction.send_many("counted", jobs.values)
                        await asyncio.sleep(0.05)


# --- the trial ---


class Stage:
    """A topic of one partition and its queue, both called `name`."""

    def __init__(self, cluster, client, folder, name):
        self.cluster, self.client, self.admin, self.name = cluster, client, Admin(client), name
        self.workers = {}
        self._events = folder / f"{name}.events"
        self._events.touch()

    async def fill(self, values, *, keys=None, order=None):
        await self.admin.create_topic(self.name, partitions=1, replication_factor=3)
        await self.admin.create_queue(self.name, self.name, order=order)
        async with Producer(self.client) as producer:
            for first in range(0, len(values), 10_000):
                some = slice(first, first + 10_000)
                await (await producer.send_many(self.name, values[some], keys=keys and keys[some]))

    @asynccontextmanager
    async def working(self, count):
        """Keep this many worker processes running."""

        async def supervise(number):
            arguments = ("worker", self.cluster.bootstrap, self.name, self._events, f"worker-{number}")
            while True:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-m", __spec__.name, *arguments
                )
                self.workers[number] = process
                try:
                    await process.wait()
                finally:
                    with suppress(ProcessLookupError):
                        process.kill()
                    await process.wait()

        tasks = [asyncio.create_task(supervise(number)) for number in range(count)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def described(self, condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition(info := await self.admin.describe_queue(self.name)):
                await asyncio.sleep(0.2)
        return info

    async def drained(self):
        await asyncio.sleep(1)
        return await self.described(lambda info: not (unfinished(info) or info.problems))

    async def kill_leader(self, topic, partition):
        """Kill the partition's leader, start it again, and wait until it has caught up."""
        leader = self.cluster.brokers[(await self.admin.describe_topic(topic)).partitions[partition].leader]
        await leader.kill()
        await asyncio.sleep(1)
        await self.cluster.start(leader)
        await self.admin.wait_until_in_sync(topic, self.name, timeout_ms=PATIENCE_S * 1_000)

    async def kill_host(self):
        await self.kill_leader(OFFSETS_TOPIC, partition_of_group(self.name))

    async def drain_under_kills(self, workers):
        """Returns the number of rounds, each of which kills two workers, the host and the leader."""
        rounds = 0
        await self.admin.pause_queue(self.name)
        async with self.working(workers):
            await self.described(lambda info: len(info.members) == workers)
            await self.admin.resume_queue(self.name)
            while unfinished(await self.admin.describe_queue(self.name)) and rounds < 5:
                for kill in (self.kill_host, lambda: self.kill_leader(self.name, 0)):
                    with suppress(ProcessLookupError):
                        random.choice(list(self.workers.values())).kill()
                    await kill()
                rounds += 1
            await self.drained()
        return rounds

    def events(self):
        return [line.split()[:2] for line in self._events.read_bytes().splitlines()]

    async def read(self, topic):
        if topic not in [each.name for each in await self.admin.list_topics()]:
            return []
        async with Consumer(self.client) as consumer:
            await consumer.assign([(topic, 0)])
            return [
                each.value async for each in consumer.records(until=await consumer.end_offsets([(topic, 0)]))
            ]


def unfinished(info):
    return info.backlog + info.leased + info.waiting + info.blocked


def numbered(count):
    return [b"%d" % number for number in range(count)]


async def sharing(stage, scale, order=None):
    values = numbered(round(60_000 * scale))
    await stage.fill(values, keys=[b"%d" % (int(each) % KEYS) for each in values], order=order)
    rounds = await stage.drain_under_kills(20 if scale >= 1 else 4)
    done, acked, again, overtaken, newest = set(), set(), 0, 0, defaultdict(int)
    for event, value in stage.events():
        if event == b"start":
            again += value in acked
            previous = b"%d" % (int(value) - KEYS)
            overtaken += int(value) < newest[int(value) % KEYS] or (
                int(value) >= KEYS and previous not in done
            )
            newest[int(value) % KEYS] = int(value)
        else:
            (done if event == b"done" else acked).add(value)
    letters = await stage.read(f"{stage.name}.dead")
    missing = len(set(values) - done - set(letters))
    print(
        f"{len(values):,} jobs, {len(stage.workers)} workers, {rounds} rounds of kills: {missing} missing, ",
        end="",
    )
    print(f"{len(letters)} dead, {again} delivered after their acknowledgement", end="")
    print(f", {overtaken} out of order" if order else "")
    return rounds and not (missing or again or (order and overtaken))


async def ordered(stage, scale):
    return await sharing(stage, scale, order="key")


async def long(stage, scale):
    values, starts, passed = numbered(round(1_000_000 * scale) + 1), Counter(), asyncio.Event()
    await stage.fill(values)

    async def handle(job):
        starts[job.offset] += 1
        if job.offset == 0:
            await asyncio.gather(asyncio.sleep(60 * min(scale, 1)), passed.wait())

    async with QueueConsumer(stage.client, stage.name, queue=stage.name) as queue:
        running = asyncio.create_task(queue.run(handle, concurrency=50))
        await stage.described(lambda info: info.leased)
        await stage.kill_host()
        await stage.described(lambda info: unfinished(info) == 1 and not info.problems)
        passed.set()
        await stage.drained()
    await running
    print(f"the long job started {starts[0]} time(s) while {len(starts) - 1:,} others passed; ", end="")
    print(f"{starts.total() - len(starts)} jobs ran twice")
    return starts == Counter(range(len(values)))


async def poison(stage, _scale):
    values = [*numbered(100), b"poison", *numbered(200)[100:]]
    await stage.fill(values)
    async with stage.working(3):
        await stage.described(lambda info: info.dead and not unfinished(info))
        letters = await stage.read("poison.dead")
        redriven = await stage.admin.redrive_queue(stage.name)
        await stage.drained()
    missing = set(values) - {value for event, value in stage.events() if event == b"done"}
    duplicates = len(await stage.read(stage.name)) - len(values)
    print(
        f"dead letters: {letters}; {redriven} redriven, {len(missing)} missing, "
        f"{duplicates} duplicates in the topic"
    )
    return letters == [b"poison"] and not (missing or duplicates)


async def failing(stage, scale):
    count, done, is_broken = round(1_000_000 * scale), Counter(), True
    await stage.fill(numbered(count))

    async def handle(job):
        if is_broken:
            raise Retry
        done[job.offset] += 1

    # The limit is reached only if jobs fail faster than they return. The backoff doubles with each failure,
    # so that also happens on a slow machine.
    backoff_ms = round(max(5_000, 60_000 * scale))
    options = {"max_failures": None, "backoff_ms": backoff_ms, "max_backoff_ms": PATIENCE_S * 1_000}
    async with QueueConsumer(stage.client, stage.name, queue=stage.name, **options) as queue:
        running = asyncio.create_task(queue.run(handle, concurrency=50))
        stopped = await stage.described(lambda info: info.is_at_limit or info.waiting + info.leased == count)
        await stage.kill_host()
        is_broken = False
        await stage.drained()
    await running
    print(
        f"{count:,} failing jobs: at the limit: {stopped.is_at_limit}, with {stopped.waiting:,} waiting; ",
        end="",
    )
    print(f"then {len(done):,} done, {done.total() - len(done)} twice")
    return done == Counter(range(count)) and (stopped.is_at_limit or count <= 300_000)


async def counting(stage, scale):
    values = numbered(round(20_000 * scale))
    await stage.admin.create_topic("counted", partitions=1, replication_factor=3)
    await stage.fill(values)
    rounds = await stage.drain_under_kills(3)
    results = Counter(await stage.read("counted"))
    print(
        f"{len(values):,} inputs, {rounds} rounds of kills: "
        f"{len(results):,} results, {results.total() - len(results)} twice"
    )
    return results == Counter(values)


TRIALS = {each.__name__: each for each in (sharing, ordered, long, poison, failing, counting)}


async def main(scale, names):
    failed = []
    with tempfile.TemporaryDirectory() as folder:
        async with (
            Cluster(Path(folder), brokers=3) as cluster,
            Client(cluster.bootstrap, request_timeout_ms=120_000) as client,
        ):
            for name in names or TRIALS:
                print(f"{name}: ", end="", flush=True)
                began_s = time.perf_counter()
                if not await TRIALS[name](Stage(cluster, client, Path(folder), name), scale):
                    failed.append(name)
                print(
                    f"  {'FAILED' if name in failed else 'ok'} after {time.perf_counter() - began_s:.0f} s",
                    flush=True,
                )
    return 1 if failed else 0


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    if sys.argv[1:2] == ["worker"]:
        asyncio.run(work(*sys.argv[2:]))
    else:
        sys.exit(asyncio.run(main(float(sys.argv[1]) if sys.argv[1:] else 1.0, sys.argv[2:])))
